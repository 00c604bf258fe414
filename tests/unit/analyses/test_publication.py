"""The results for publication: what is rounded, and how it is printed. tests/promises checks that they are true."""

import csv
import re
from typing import get_args

import numpy as np
import pytest
from lifelines import KaplanMeierFitter
from pydantic import BaseModel

from metisfl.api.analyses import AnalysesDocument, Problem, Term
from metisfl.api.statistics import StatisticsDocument
from metisfl.spec.table import TableSpec
from metisfl_analyses.digits import Digits, EarlierPublishedDigits, PublishedDigits
from metisfl_driver.display.analyses import analyses_lines
from metisfl_driver.display.statistics import statistics_lines
from metisfl_driver.local.results.report import render
from metisfl_reports.publication import digits, publication_of
from metisfl_reports.publication.fields import kind_of, with_rounded_numbers
from metisfl_reports.result_files.publication import publication_files
from tests.support import analyses_in_memory
from tests.support.analyses_in_memory import patients, run
from tests.support.analysis_results import results, term
from tests.support.local_samples import record
from tests.support.table_statistics import NUMBER, statistics
from tests.support.true_numbers import is_rounding

pytestmark = pytest.mark.extended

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
    files = publication_files(publication_of(team))
    for name in ("hazards.csv", "hazards_heterogeneity.csv", "hazards_tests.csv"):
        assert {row.get("roundedForPublication") for row in csv.DictReader(files[name].splitlines())} == {mark}


def test_a_number_without_a_kind_does_not_pass():
    class Extended(Term):
        oldest: list[float]

    with pytest.raises(TypeError, match="oldest declares no kind"):
        with_rounded_numbers(Extended(name="age", oldest=[97]))


@pytest.mark.parametrize("weights", [{}, WEIGHTS], ids=["plain", "weighted"])
def test_counts_are_the_teams_and_no_long_number_is_left(weights):
    frame = patients(903)
    frame.loc[:22, "arm"] = np.nan
    team = {entry["type"]: run(frame, **entry, **weights) for entry in (CURVES, TABLE, COX, LINEAR)}
    public = published(**team)
    for name, value in numbers(AnalysesDocument(public).model_dump()):
        assert float(f"{value:.6g}") == value, name
    assert [each.rows for each in public.values()] == [880] * 4
    assert [group.rows for group in public["Table"].groups] == list(frame.arm.value_counts(sort=False))
    assert public["Cox"].events == frame.died[frame.arm.notna()].sum()
    assert {(point.at_risk, point.events) for curve in public["KaplanMeier"].curves for point in curve.points} == {
        (None, None)
    }
    assert all("left out 23 of the rows" in str(each.problems) for each in public.values())
    assert published(**public) == public
    for exact, curve in zip(team["KaplanMeier"].curves, public["KaplanMeier"].curves, strict=True):
        assert is_rounding(curve.at_times[0].survival, exact.at_times[0].survival, decimals=2)
        assert curve.at_times[1].survival is None


@pytest.mark.parametrize("rows", [140, 900])
def test_a_drawn_curve_stays_within_its_stated_error(rows):
    frame = patients(rows)
    for curve in published(it=run(frame, **CURVES))["it"].curves:
        own = frame[frame.arm == curve.name]
        fit = KaplanMeierFitter().fit(own.time, own.died)
        for point in curve.rounded_points:
            assert abs(point.survival - fit.predict(point.time)) <= curve.rounding_error < 30 / rows
            assert point.lower <= fit.predict(point.time) <= point.upper
        first, at_risk = curve.at_times[0], (own.time >= 30).sum()
        assert first.at_risk_before == (5 * round(at_risk / 5) if first.at_risk_rounded else at_risk)


@pytest.mark.parametrize(
    ("p", "text"),
    [
        (0.0451, "0.045"),
        (0.0496, "0.0496"),
        (0.04996, "0.04996"),
        (0.0503, "0.0503"),
        (0.298, "0.30"),
        (1e-9, "<0.001"),
    ],
)
def test_a_p_value_has_two_digits_and_more_near_the_usual_level(p, text):
    assert PublishedDigits().p(digits.p_value(p)) == text


@pytest.mark.parametrize(
    ("value", "text"),
    [(170.3, "170"), (0.6446, "0.645"), (-2.0, "-2.00"), (12345.6, "12346"), (1234567.0, "1.23e+06"), (0.0, "0")],
)
def test_an_estimate_is_printed_with_its_true_digits_only(value, text):
    assert PublishedDigits().estimate(digits.estimate(value)) == text


@pytest.mark.parametrize(("value", "shown"), [(0.6446, 0.64), (0.9963, 0.996), (0.0004, 0.0004), (1, 1), (0, 0)])
def test_survival_is_one_only_without_deaths(value, shown):
    assert digits.probability(value) == shown


def test_a_narrow_interval_keeps_the_digits_that_tell_its_ends_apart():
    public = with_rounded_numbers(Term(**term("age", 0.00329, 0.00099)))
    assert (public.ratio, public.ratio_lower, public.ratio_upper) == (1.0033, 1.0014, 1.0052)


def test_a_result_has_the_declared_labels_of_values(monkeypatch):
    table = analyses_in_memory.table_of(patients()).model_dump(by_alias=True, exclude_none=True)
    (arm,) = (column for column in table["columns"] if column["name"] == "arm")
    arm["valueLabels"] = {"drug": "Aspirin"}
    monkeypatch.setattr(analyses_in_memory, "table_of", lambda *_: TableSpec.model_validate(table))
    model = LINEAR | {"terms": ["arm", "age", "arm:age"], "heterogeneity": True}
    text = "\n".join(line for line in analyses_lines(published(it=run(patients(), **model))) if "warning" not in line)
    assert "arm=Aspirin:age" in text
    assert "drug" not in text


@pytest.mark.parametrize(
    ("interval", "text"),
    [
        ((1.03, 1.017, 1.042), "1.030 (1.017 to 1.042)"),
        ((1.0, 0.99, 1.012), "1.000 (0.990 to 1.012)"),
        ((9.12, -12.5, 30.7), "9.12 (-12.5 to 30.7)"),
        ((-0.7065, -1.06, -0.352), "-0.7065 (-1.06 to -0.352)"),
        ((20.0, 0.235, 1703.0), "20.0 (0.235 to 1703)"),
    ],
)
def test_only_zeros_that_are_known_digits_are_added_to_an_interval_of_an_earlier_publication(interval, text):
    assert EarlierPublishedDigits().interval(*interval) == text


def test_the_survival_of_an_earlier_publication_keeps_its_digits():
    assert EarlierPublishedDigits().survival(0.9, 0.85, 0.996) == "0.90 (0.85 to 0.996)"


@pytest.mark.parametrize(
    ("interval", "for_team", "public"),
    [
        ((0.64461, 0.41234, 1.00972), "0.64 (0.41 to 1.01)", "0.645 (0.412 to 1.010)"),
        ((0.12345, 0.04512, 0.31049), "0.12 (0.05 to 0.31)", "0.1235 (0.0451 to 0.3105)"),
        ((20.004, 2.3512, 170.312), "20.00 (2.35 to 170.31)", "20.00 (2.35 to 170.31)"),
        ((-0.5212, -1.04512, 0.00272), "-0.521 (-1.045 to 0.003)", "-0.52120 (-1.04512 to 0.00272)"),
        ((1.00329, 1.00136, 1.00523), "1.003 (1.001 to 1.005)", "1.0033 (1.0014 to 1.0052)"),
        ((1500.2, 900.4, 2500.7), "1500 (900 to 2501)", "1500 (900 to 2501)"),
    ],
)
def test_an_estimate_and_its_limits_have_the_same_decimals(interval, for_team, public):
    assert Digits().interval(*interval) == for_team
    assert PublishedDigits().interval(*digits.interval(*interval)) == public


def test_an_earlier_publication_still_says_that_all_its_counts_are_rounded():
    today = published(it=run(patients(203), **TABLE))["it"]
    earlier = today.model_copy(update={"team_counts": None})
    assert "need not add up" not in "".join(analyses_lines({"it": today}))
    assert "need not add up" in "".join(analyses_lines(published(it=earlier)))


def test_a_table_names_the_step_of_quartiles_whose_zeros_are_no_digits():
    frame = patients(600)
    frame["age"] = np.random.default_rng(0).uniform(0, 4000, len(frame))
    table = published(it=run(frame, type="Table", columns=["age"], medians=["age"]))
    (line,) = (line for line in analyses_lines(table) if "Q1" in line)
    step, *quartiles = map(float, re.search(r"rounded to (\d+) or finer +(\d+) \((\d+) to (\d+)", line).groups())
    true = np.quantile(frame["age"], [0.5, 0.25, 0.75], method="averaged_inverted_cdf")
    assert quartiles == pytest.approx(true, abs=step)


def test_the_quality_of_trees_is_published_but_not_the_trees():
    trees = results().root["risk"].model_copy(update={"metrics": {"auc": 0.88449}, "held_out_rows": 182})
    for min_count, auc, rows in ((11, 0.884, 182), (1, 0.88449, 182)):
        public = published(it=trees.model_copy(update={"min_count": min_count}))["it"]
        assert (public.metrics, public.held_out_rows, public.model, public.importance) == ({"auc": auc}, rows, None, {})


def test_what_release_0_5_0_computed_from_rounded_counts_becomes_a_range():
    stored = AnalysesDocument.model_validate(
        {
            "table": {
                "type": "Table",
                "rows": 200,
                "minCount": 11,
                "groups": [{"name": "a", "rows": 100}, {"name": "b", "rows": 100}],
                "characteristics": [
                    {
                        "column": "smokes",
                        "kind": "Value",
                        "cells": [{"count": 50, "percent": 50, "rounded": True}, {"count": 31, "percent": 31}],
                        "total": {"count": 80, "percent": 40, "rounded": True},
                        "standardisedDifference": 0.394,
                    },
                    {"column": "smokes", "kind": "Value", "cells": [{"count": 46}, {"count": 69}], "total": {}},
                    {"column": "smokes", "kind": "Missing", "cells": [{}, {"count": 0}], "total": {}},
                ],
            },
            "curves": {
                **CURVES,
                "timeStep": 1,
                "minCount": 11,
                "curves": [
                    {"name": "a", "roundingError": 0.025, "atTimes": [{"time": 30, "survival": 1, "rounded": True}]}
                ],
            },
        }
    )
    text = " ".join(" ".join(analyses_lines(published(**stored.root))).split())
    assert "44 to 53 (44.0 to 53.0) 31 (31.0) 75 to 84 (37.5 to 42.0) 0.26 to 0.46" in text
    assert "a 30 between 0.97 and 1.00" in text
    for_team = " ".join(" ".join(analyses_lines(stored.root)).split())
    assert "44 to 53 (44.0 to 53.0) 31 (31.0) 75 to 84 (37.5 to 42.0) 0.26 to 0.46" in for_team
    page = render(record().model_copy(update={"analyses": stored}))
    assert '"survivalLeast":0.975' in page
    assert '"percentLeast":44' in page


@pytest.mark.parametrize(("outcome", "is_kept"), [("died", False), ("falls", True)])
def test_a_stored_warning_of_overdispersion_is_kept_only_for_counts(outcome, is_kept):
    rates = run(patients(), type="Glm", family="Poisson", outcome=outcome, exposure="time", terms=["arm"])
    stored = rates.model_copy(update={"problems": [Problem(reason="Overdispersion", message="too narrow")]})
    assert bool(published(it=stored)["it"].problems) == is_kept


def test_a_min_count_of_one_turns_the_rounding_off():
    exact = run(patients(203), 1, **TABLE)
    assert published(it=exact) == {"it": exact}


def test_the_notes_name_what_is_left_out_and_what_has_similar_rows():
    frame = patients()
    team = results().root | {"all": run(frame, **LINEAR), "most": run(frame[1:], **LINEAR)}
    publication = publication_of(AnalysesDocument(team), expected=["failed"])
    assert team.keys() - publication.analyses.root.keys() == {"mine"}
    for text in ("rounded: mine.", "no estimates: empty, failed.", "those of the team's results"):
        assert text in " ".join(publication.notes)
    assert "all on one side, and most on the other" in publication.similar_rows[0]
    earlier = publication.analyses.root["curves"].curves[0]
    assert (earlier.events, earlier.points[0].survival) == (33, 0.8)


def test_statistics_are_rounded_except_for_their_counts():
    values = np.random.default_rng(0).normal(60, 10, 403)
    (column,) = publication_of(None, statistics(NUMBER, *np.array_split(values, 3))).statistics.columns
    assert (column.count, column.mean, column.deviation) == (403, round(values.mean(), 1), round(values.std(), 2))
    assert sum(each.count for each in column.histogram) == 403
    assert column.quantiles["50"] == round(column.quantiles["50"], 1) == pytest.approx(np.median(values), abs=0.5)


def test_a_mean_that_the_statistics_have_blurred_is_not_published():
    values = np.append(np.random.default_rng(0).normal(60, 1, 400), 1e6)
    team = statistics(NUMBER, *np.array_split(values, 3))
    (column,) = publication_of(None, team).statistics.columns
    assert (team.columns[0].rounded, column.mean, column.deviation) == (True, None, None)


def test_the_publication_names_its_checks_and_asks_for_a_review():
    frame = patients()
    frame.loc[:2, "stage"] = np.nan
    publication = publication_of(
        AnalysesDocument({each["type"].lower(): run(frame, **each) for each in (TABLE, CURVES, COX)})
    )
    page = publication_files(publication)["index.html"]
    assert (len(publication.checks), "A person must review" in page, "no small count" in page) == (4, True, False)


def test_private_statistics_are_published_as_noisy_with_their_budget():
    column = {"name": "ill", "learners": 1, "count": 90, "missing": 0, "categories": [{"values": ["no"], "count": 7}]}
    private = StatisticsDocument(
        learners=1, rows=90, min_count=0, columns=[column], count_error=9, epsilon=3, delta=1e-6
    )
    publication = publication_of(None, private)
    (note,) = publication.notes
    assert "random noise for differential privacy (ε 3 and δ 1e-06" in note
    assert (publication.checks, publication.statistics.columns[0].missing) == ([], None)
    files = publication_files(publication)
    assert "true value" not in files["index.html"]
    for name in ("statistics.csv", "statistics_categories.csv"):
        (row,) = csv.DictReader(files[name].splitlines())
        assert (row["noisy"], float(row["countError"]), float(row["epsilon"])) == ("True", 9, 3)
    assert "ill (missing: unknown)" in statistics_lines(private)
