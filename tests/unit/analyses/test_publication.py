"""The results for publication: what is rounded, by how much, and what a reader can still compute."""

import csv
from typing import get_args

import numpy as np
import pytest
from lifelines import KaplanMeierFitter
from pydantic import BaseModel
from scipy import stats

from metisfl.api.analyses import AnalysesDocument, LogRankTest, Term
from metisfl.api.statistics import StatisticsDocument
from metisfl.publication import estimates, publication_of, tables
from metisfl.publication.fields import kind_of, with_rounded_numbers
from metisfl.result_files.publication import publication_files
from tests.support.analyses_in_memory import patients, run
from tests.support.analysis_results import results, term
from tests.support.table_statistics import NUMBER, statistics

CURVES = {"type": "KaplanMeier", "time": "time", "event": "died", "by": "arm", "times": ["30", "33", "365"]}
TABLE = {"type": "Table", "by": "arm", "columns": ["age", "stage", "ill"]}
COX = {"type": "Cox", "time": "time", "event": "died", "terms": ["arm", "age"], "heterogeneity": True}
LINEAR = {"type": "Glm", "family": "Gaussian", "outcome": "pressure", "terms": ["arm"]}
WEIGHTS = {
    "weights": {"from": "propensity"},
    "propensity": LINEAR | {"family": "Binomial", "outcome": "arm", "terms": ["age"]},
}


def published(**team):
    """As it is read from results.json."""
    return AnalysesDocument.model_validate_json(publication_of(AnalysesDocument(team)).analyses.to_json()).root


def numbers(value, name=""):
    if isinstance(value, dict | list):
        for key, each in value.items() if isinstance(value, dict) else ((name, each) for each in value):
            yield from numbers(each, key)
    elif type(value) in (int, float):
        yield name, value


def numeric_fields(annotation, field=None):
    if annotation in (int, float):
        yield field
    elif get_args(annotation):
        for each in get_args(annotation):
            yield from numeric_fields(each, field)
    elif isinstance(annotation, type) and issubclass(annotation, BaseModel):
        for name, each in annotation.model_fields.items():
            yield from numeric_fields(each.annotation, (annotation, name))


def test_each_numeric_field_declares_its_kind():
    fields = {*numeric_fields(AnalysesDocument), *numeric_fields(StatisticsDocument)}
    assert (Term, "ratio") in fields
    assert [field for field in fields if kind_of(*field) is None] == []


@pytest.mark.parametrize(("min_count", "mark"), [(11, "True"), (1, None)])
def test_each_row_of_a_csv_file_says_if_it_is_rounded(min_count, mark):
    team = AnalysesDocument({"hazards": run(patients(), min_count=min_count, **COX)})
    columns = statistics(NUMBER, *np.arange(300.0).reshape(3, -1)).model_copy(update={"min_count": min_count})
    files = publication_files(publication_of(team, columns))
    for name in ("hazards.csv", "hazards_heterogeneity.csv", "hazards_tests.csv", "statistics.csv"):
        assert {row.get("roundedForPublication") for row in csv.DictReader(files[name].splitlines())} == {mark}


def test_a_number_without_a_kind_does_not_pass():
    class Extended(Term):
        oldest: list[float]

    with pytest.raises(TypeError, match="oldest declares no kind"):
        with_rounded_numbers(Extended(name="age", oldest=[97]))


@pytest.mark.parametrize("weights", [{}, WEIGHTS], ids=["plain", "weighted"])
def test_no_exact_count_and_no_long_number_is_left(weights):
    frame = patients(903)
    frame.loc[:22, "arm"] = np.nan
    team = {entry["type"]: run(frame, **entry, **weights) for entry in (CURVES, TABLE, COX, LINEAR)}
    public = published(**team)
    for name, value in numbers(AnalysesDocument(public).model_dump()):
        assert float(f"{value:.5g}") == value, name
        if name != "min_count" and any(word in name for word in ("rows", "events", "count", "at_risk")):
            assert value % 5 == 0, name
    assert all("left out about 25 of the rows" in str(each.problems) for each in public.values())
    assert published(**public) == public
    for exact, curve in zip(team["KaplanMeier"].curves, public["KaplanMeier"].curves, strict=True):
        assert abs(exact.at_times[0].survival - curve.at_times[0].survival) <= curve.rounding_error < 0.05


def test_shares_and_totals_come_from_the_rounded_counts():
    frame = patients(403)
    table = published(it=run(frame, **TABLE))["it"]
    age, *stages, ill = table.characteristics
    for at, (_, rows) in enumerate(frame.groupby("arm", observed=True)):
        size = table.groups[at].rows
        assert abs(age.cells[at].mean - rows.age.mean()) < rows.age.sem() / 3
        assert ill.cells[at].mean * size == pytest.approx(5 * round(rows.ill.sum() / 5), abs=0.2)
        for line in stages:
            count = 5 * round((rows.stage == line.value).sum() / 5)
            assert (line.cells[at].count, line.cells[at].percent) == (count, round(100 * count / size, 1))
            assert line.total.count == sum(cell.count for cell in line.cells)


@pytest.mark.parametrize("rows", [140, 900])
def test_a_curve_stays_within_its_stated_error(rows):
    frame = patients(rows)
    for curve in published(it=run(frame, **CURVES))["it"].curves:
        own = frame[frame.arm == curve.name]
        fit = KaplanMeierFitter().fit(own.time, own.died)
        for point in (*curve.points, *curve.at_times[:2]):
            assert abs(point.survival - fit.predict(point.time)) <= curve.rounding_error < 30 / rows
            assert point.lower <= fit.predict(point.time) <= point.upper
        assert curve.at_times[0].at_risk_before == 5 * round((own.time >= 30).sum() / 5)


def test_rounding_keeps_each_conclusion():
    random = np.random.default_rng(0)
    for z, error in zip(
        random.choice([-1, 1], 500) * random.normal(1.96, 0.2, 500), 10 ** random.uniform(-6, 0.5, 500), strict=True
    ):
        exact = Term(**term("age", z * error, error))
        public, has_effect = with_rounded_numbers(exact), exact.p < 0.05
        assert (public.lower * public.upper > 0) == (public.p < 0.05) == has_effect
        assert (public.ratio_lower <= 1 <= public.ratio_upper) != has_effect
        assert abs(public.estimate - exact.estimate) < 0.35 * error
        assert public.p == pytest.approx(2 * stats.norm.sf(abs(public.estimate) / public.standard_error), rel=0.05)
        test = with_rounded_numbers(LogRankTest(chi_square=z * z, degrees_of_freedom=1, p=exact.p))
        assert (test.p < 0.05) == has_effect


def test_a_borderline_result_stays_borderline():
    public = with_rounded_numbers(Term(**term("arm", np.log(1.55), np.log(1.55) / stats.norm.isf(0.045 / 2))))
    assert (public.ratio, public.p) == (1.58, 0.037)


@pytest.mark.parametrize("error", [0.11, 0.19, 0.22, 0.24, 0.33, 0.45, 0.77])
def test_each_published_coefficient_stands_for_at_least_half_a_step(error):
    sizes = np.arange(error, 3 * error, estimates.step_for(error) / 40)
    public = [with_rounded_numbers(Term(**term("age", size, error))).estimate for size in sizes.tolist()]
    assert public == sorted(public)
    assert np.unique(public, return_counts=True)[1][1:-1].min() >= 19


def test_close_estimates_are_published_alike():
    assert with_rounded_numbers(Term(**term("age", 0.412, 0.121))) == with_rounded_numbers(
        Term(**term("age", 0.397, 0.118))
    )


def test_a_min_count_of_one_turns_the_rounding_off():
    exact = run(patients(203), 1, **TABLE)
    assert published(it=exact) == {"it": exact}


def test_the_notes_name_what_is_left_out_and_what_has_similar_rows():
    frame = patients()
    team = results().root | {"all": run(frame, **LINEAR), "most": run(frame[1:], **LINEAR)}
    publication = publication_of(AnalysesDocument(team), expected=["failed"])
    assert team.keys() - publication.analyses.root.keys() == {"risk", "mine"}
    for text in ("rounded: risk, mine.", "no estimates: empty, failed.", "all on one side, and most on the other"):
        assert text in " ".join(publication.notes)
    earlier = publication.analyses.root["curves"].curves[0]
    assert (earlier.events, earlier.points[0].survival) == (35, round(70 / 90, 4))


def test_statistics_are_rounded():
    values = np.random.default_rng(0).normal(60, 10, 403)
    (column,) = publication_of(None, statistics(NUMBER, *np.array_split(values, 3))).statistics.columns
    assert (column.count, column.mean, column.deviation) == (405, round(5 * values.mean()) / 5, round(values.std(), 1))
    assert {each.count % 5 for each in column.histogram} == {0}
    assert column.quantiles["50"] == round(column.quantiles["50"], 1) == pytest.approx(np.median(values), abs=0.5)


@pytest.fixture(scope="module")
def planted():
    """Studies of 1,500 patients. The stage of one is missing, so a table and a model leave that patient out."""
    studies = []
    for seed in range(60):
        frame = patients(1500, seed, sites=1)[["arm", "stage", "pressure"]].copy()
        frame.loc[0, "stage"] = np.nan
        team = {}
        for by in ("arm", "stage"):
            team[f"table-{by}"] = run(frame, type="Table", by=by, columns=["pressure"])
            team[f"model-{by}"] = run(frame, **LINEAR | {"terms": [by]})
        studies.append((frame, team))
    return studies


def explained(studies, release):
    """The share of the variance of the patient's pressure that the best linear combination of all results explains.
    The reader even knows the exact size of each group."""

    def sums(frame, found, by):
        sizes, (line,) = frame[by].value_counts(sort=False).to_numpy(), found[f"table-{by}"].characteristics
        estimates = [(each.estimate, (each.lower + each.upper) / 2) for each in found[f"model-{by}"].terms]
        of_model = np.array([sizes.sum(), *sizes[1:]]) @ estimates
        return np.array([sizes @ [cell.mean for cell in line.cells], sizes.sum() * line.total.mean, *of_model])

    clues = []
    for frame, team in studies:
        found = release(**team)
        clues.append([1, *sums(frame, found, "arm") - sums(frame, found, "stage")])
    secrets = np.array([frame.pressure[0] for frame, _ in studies])
    return 1 - np.var(secrets - clues @ np.linalg.lstsq(clues, secrets, rcond=None)[0]) / secrets.var()


def test_all_results_of_a_publication_together_do_not_give_a_planted_person(planted):
    assert explained(planted, dict) > 0.999
    assert explained(planted, published) < 0.3


@pytest.mark.parametrize("module", [tables, estimates], ids=["means", "coefficients"])
def test_without_either_rounding_they_do(planted, monkeypatch, module):
    monkeypatch.setattr(module, "step_for", lambda _: 1e-9)
    assert explained(planted, published) > 0.999
