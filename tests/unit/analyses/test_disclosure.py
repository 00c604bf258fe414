"""The limits of the rules on disclosure, consent, and aggregators. tests/promises has readers who solve for secrets."""

import numpy as np
import pandas as pd
import pytest

from metisfl.api import ConfusionMatrix
from metisfl.disclosure import sites
from metisfl.disclosure.counts import hidden_cells
from metisfl.extensions.analysis import AnalysisError, Question
from metisfl.spec.analyses import AnalysisSpec
from metisfl.spec.table import TableSpec
from metisfl_analyses.sums import CensusOf, Sizes, Step
from metisfl_controller.conductor.pooled_figures import _without_small_cells
from tests.support.analyses_in_memory import patients, reasons, run
from tests.unit.analyses.totals import total_of

LINEAR = {"type": "Glm", "family": "Gaussian", "outcome": "pressure"}


def with_cells(*sizes):
    """The columns a and b, and their product. The sizes are those of the cells (1, 0) and (0, 1)."""
    frame = patients(600)
    cells = [(1, 0)] * sizes[0] + [(0, 1)] * sizes[1]
    frame[["a", "b"]] = cells + [(index % 2,) * 2 for index in range(600 - len(cells))]
    return frame.assign(both=frame.a * frame.b)


@pytest.mark.extended
@pytest.mark.parametrize(
    ("sizes", "is_fitted"), [((10, 99), 0), ((11, 11), 1), ((8, 8), 0), ((10, 11), 0), ((1, 12), 0)]
)
@pytest.mark.parametrize("others", [[], ["age", "stage"]])
def test_a_saturated_model_needs_min_count_rows_in_each_cell(sizes, is_fitted, others):
    result = run(with_cells(*sizes), restarts=True, **LINEAR, terms=["a", "b", "both", *others])
    assert (bool(result.terms), list(reasons(result))) == (is_fitted, [] if is_fitted else ["FewRowsDominate"])


def test_a_sparse_cell_of_an_additive_model_is_allowed():
    assert run(with_cells(1, 99), **LINEAR, terms=["a", "b"]).problems == []


def test_without_masks_a_site_refuses_a_model_that_would_show_a_few_of_its_rows():
    with pytest.raises(AnalysisError, match="fewer than 11 rows that dominate a combination of 'a' and 'both'"):
        run(with_cells(2, 99).assign(site=0), masked=False, **LINEAR, terms=["a", "b", "both"])


@pytest.mark.parametrize(("consenting", "is_fitted"), [((), 0), ((1, 2, 3), 0), ((0,), 1)])
def test_a_value_of_one_site_needs_the_consent_of_that_site(consenting, is_fitted):
    frame = patients()
    frame["own"] = 3.5 * ((frame.site == 0) & (frame.index % 2 == 0))
    result = run(frame, min_sites=3, consenting=consenting, **LINEAR, terms=["age", "own"])
    assert (bool(result.terms), reasons(result)) == (is_fitted, {} if is_fitted else {"FewSites": ["own"]})


def test_consent_does_not_show_another_site_by_subtraction():
    frame = patients(sites=3)
    frame["first"] = pd.Categorical(frame.site == 0)
    assert reasons(run(frame, min_sites=3, consenting=[0], **LINEAR, terms=["first"])) == {"FewSites": ["first"]}
    table = run(frame, min_sites=3, consenting=[0], type="Table", by="first", columns=["age"])
    assert (table.rows, [group.rows for group in table.groups]) == (None, [None, (frame.site == 0).sum()])


def test_cox_counts_only_the_sites_within_which_a_term_varies():
    frame = patients()
    frame["dose"] = frame.dose.where(frame.site == 0, frame.site)
    result = run(frame, min_sites=3, type="Cox", time="time", event="died", terms=["age", "dose"])
    assert reasons(result) == {"FewSites": ["dose"]}


@pytest.mark.parametrize("few", [1, 4, 10, 30])
@pytest.mark.parametrize("with_age", [0, 1], ids=["column", "combination"])
def test_cox_is_not_fitted_if_a_few_rows_differ_from_the_constant_of_their_site(few, with_age):
    frame = patients(300)
    frame["dose"] = 50.0 * frame.site + (frame.index < few) * (5 + frame.index % 3) + with_age * frame.age
    result = run(frame, type="Cox", time="time", event="died", terms=["age", "arm", "dose"])
    assert reasons(result) == ({"FewRowsDominate": ["age", "dose"][1 - with_age :]} if few < 11 else {})


def test_for_cox_the_rows_of_a_site_without_events_hide_no_others():
    frame = patients()
    frame["died"] *= frame.site > 0
    frame["dose"] = frame.dose.where((frame.site == 0) | (frame.index < 5), 1.0)
    result = run(frame, type="Cox", time="time", event="died", terms=["age", "dose"])
    assert reasons(result) == {"FewRowsDominate": ["dose"]}


@pytest.mark.parametrize("min_sites", [1, 3])
def test_cox_keeps_its_other_terms_beside_one_that_is_constant_at_each_site(min_sites):
    frame = patients().assign(beds=lambda each: 100.1 + 37.3 * each.site)
    result = run(frame, min_sites=min_sites, type="Cox", time="time", event="died", terms=["age", "beds"])
    assert reasons(result) == {"Collinear": ["beds"]}
    assert result.terms[0].estimate == pytest.approx(0.03, abs=0.01)


def test_a_group_is_one_site():
    def parts(rows):
        return {"sites:values": sites.presence(rows.any(axis=1)), "sites:directions": sites.directions(rows)}

    members = [np.array([[1.0, 1], [0, 0], [0, 0]]), np.array([[1.0, 1], [1, -1], [0, 0]])]
    step = Step.of("x", 1, Question(min_sites=3), parts(members[0]))
    total = total_of([step.answer(parts(each), Sizes(2, 2)) for each in members])
    for name, part in step.totals(step.with_sites(total, sites.as_one_site)).items():
        np.testing.assert_allclose(part, parts(np.hstack(members))[name], atol=1e-12)
    census = CensusOf([AnalysisSpec(name="x", type="Table")], TableSpec(columns=[{"name": "age"}]))
    site = census.answer({"age": np.arange(5.0)}, [True], masked=True)
    group = census.as_one_site(total_of([site, site]))
    assert (Sizes.of(site), Sizes.of(group)) == ((5, 5), (10, 10))


@pytest.mark.parametrize("seed", range(20))
def test_no_small_cell_of_a_confusion_matrix_follows_from_its_row_or_column(seed):
    counts = np.random.default_rng(seed).choice([0, 1, 10, 11, 90, 500], (2 + seed % 4,) * 2)
    hidden, small = hidden_cells(counts, 11), (counts > 0) & (counts < 11)
    assert (hidden[small].all(), hidden.any()) == (True, small.any())
    assert 1 not in (*hidden.sum(axis=0), *hidden.sum(axis=1))


def test_no_hidden_cell_of_a_confusion_matrix_follows_from_all_totals_together():
    for random in map(np.random.default_rng, range(150)):
        shape = (random.integers(3, 7),) * 2
        rows, columns = np.nonzero(hidden_cells(random.integers(60, size=shape) * (random.random(shape) < 0.8), 11))
        totals = np.array([each == index for each in (rows, columns) for index in range(shape[0])], float)
        assert (np.diag(np.linalg.pinv(totals, 1e-10) @ totals) < 0.999).all()


def test_a_confusion_matrix_with_a_small_cell_is_only_published_without_it():
    matrix = ConfusionMatrix(version=1, source="Learners", counts=[[90, 3, 0], [20, 80, 0], [0, 0, 70]])
    whole, (partial,) = _without_small_cells([matrix], 11)
    assert (whole, partial.counts) == ([], [[None, None, 0], [None, None, 0], [0, 0, 70]])
    assert _without_small_cells([matrix], 3) == ([matrix], [])


def test_many_rows_of_a_few_persons_give_no_model_and_no_count():
    frame = patients().assign(person=np.arange(900) % 8, site=0)
    result = run(frame, **LINEAR, terms=["age"], errors="Clustered")
    assert "TooFewRows" in reasons(result)
    assert (result.terms, result.persons, result.rows) == ([], None, None)


def test_a_piece_of_the_baseline_needs_events_at_enough_sites():
    frame = patients()
    entry = {"type": "Cox", "time": "time", "event": "died", "terms": ["age"], "baseline": {"cuts": ["200"]}}
    assert run(frame, min_sites=3, **entry).terms
    frame.loc[(frame.time > 200) & (frame.site > 1), "died"] = 0
    result = run(frame, min_sites=3, **entry)
    assert (result.terms, list(reasons(result))) == ([], ["FewSites"])


def test_trees_have_no_metrics_if_few_sites_hold_out_rows():
    frame = patients()
    frame["held_out"] = (frame.index % 2 == 0) & (frame.site < 2)
    result = run(frame, min_sites=3, type="BoostedTrees", outcome="ill", terms=["age"], trees=1)
    assert result.metrics == {}
    assert "FewSites" in reasons(result)


def test_a_model_of_one_column_with_a_rare_value_has_no_totals_that_would_give_its_events():
    frame = patients()
    frame["kind"] = pd.Categorical(np.where(frame.index < 6, "rare", np.where(frame.index % 2, "a", "b")))
    result = run(frame, min_sites=3, type="Glm", family="Binomial", outcome="ill", terms=["kind"])
    assert any(term.estimate is not None for term in result.terms)
    assert (result.events, result.deviance, result.log_likelihood) == (None, None, None)
    assert "subtracted from the totals of another result" in result.problems[0].message
