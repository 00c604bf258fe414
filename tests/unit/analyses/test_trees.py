"""Boosted trees, against XGBoost on the pooled rows."""

import numpy as np
import pandas as pd
import pytest
import xgboost
from sklearn import metrics

from metisfl.api.analyses import TreesResult
from metisfl.extensions.analysis import AnalysisError
from metisfl_analyses.trees import histograms
from metisfl_driver.display.analyses import analyses_lines
from tests.support.analyses_in_memory import analysis_of, patients, reasons, rows_of, run
from tests.unit.analyses.boosted_trees import TREES, examples, loaded, matrix

pytestmark = pytest.mark.extended

FAMILIES = pytest.mark.parametrize("family", ["Binomial", "Gaussian"])


def trees_of(result):
    return result.model["learner"]["gradient_booster"]["model"]["trees"]


@FAMILIES
def test_trees_are_as_good_as_those_of_xgboost_and_it_gives_the_same_scores(family):
    frame = examples(family, 20_000)
    training, test = frame[~frame.held_out], frame[frame.held_out]
    result = run(frame, **TREES, trees=30)
    objective = "binary:logistic" if family == "Binomial" else "reg:squarederror"
    theirs = xgboost.train({"objective": objective, "max_depth": 4, "nthread": 1}, matrix(training), 30)
    expected, exported = theirs.predict(matrix(test)), loaded(result).predict(matrix(test)).astype(float)
    assert (result.family, result.rows, result.held_out_rows, result.problems) == (family, 10_000, 10_000, [])
    if family == "Binomial":
        assert result.metrics["auc"] == pytest.approx(metrics.roc_auc_score(test.y, expected), abs=0.005)
        assert result.metrics["auc"] == pytest.approx(metrics.roc_auc_score(test.y, exported), abs=1e-4)
        assert result.metrics["log_loss"] == pytest.approx(metrics.log_loss(test.y, exported), rel=1e-6)
    else:
        assert result.metrics["rmse"] == pytest.approx(metrics.root_mean_squared_error(test.y, expected), rel=0.02)
        scorers = {"rmse": metrics.root_mean_squared_error, "mae": metrics.mean_absolute_error, "r2": metrics.r2_score}
        assert result.metrics == pytest.approx({name: score(test.y, exported) for name, score in scorers.items()})
    gains = loaded(result).get_score(importance_type="total_gain")
    shares = {name: gains.get(name, 0) / sum(gains.values()) for name in result.features}
    assert result.importance == pytest.approx(shares, abs=1e-5)


@FAMILIES
def test_with_the_same_bins_the_scores_are_those_of_xgboost(family):
    frame = examples(family, 3000).assign(held_out=False)
    frame[["a", "b", "d"]], frame["c"] = frame[["a", "b", "d"]].round(), np.log(frame.c).round()
    result = run(frame, 1, **TREES, trees=5, max_depth=3, learning_rate="0.5")
    objective = "binary:logistic" if family == "Binomial" else "reg:squarederror"
    settings = {"objective": objective, "max_depth": 3, "eta": 0.5, "base_score": frame.y.mean(), "nthread": 1}
    expected = xgboost.train(settings, matrix(frame), 5).predict(matrix(frame))
    np.testing.assert_allclose(loaded(result).predict(matrix(frame)), expected, atol=1e-4 * frame.y.std())
    assert (reasons(result), result.metrics) == ({"NoHeldOutRows": []}, {})


@FAMILIES
def test_neither_the_division_nor_restarts_nor_blocks_change_the_trees(family, monkeypatch):
    frame = examples(family)
    frame["y"] = frame.y.round()
    usual = run(frame, **TREES, trees=3)
    assert run(frame.assign(site=0), **TREES, trees=3).model == usual.model
    monkeypatch.setattr(histograms, "_BLOCK_ROWS", 100)
    assert run(frame, restarts=True, **TREES, trees=3) == usual


@FAMILIES
def test_sites_send_one_of_two_siblings_and_the_model_is_that_of_all_nodes(family, monkeypatch):
    frame, halves, whole = examples(family), [], []
    result = run(frame, log=halves, **TREES, trees=2)
    monkeypatch.setattr("metisfl_analyses.trees.stages.HALVES", "never asked")
    assert result.model == run(frame, log=whole, **TREES, trees=2).model
    nodes = [[len(totals["rows"]) for _, totals in log if "rows" in totals] for log in (halves, whole)]
    assert nodes[1][:3] == [1, 2, 4]
    assert nodes[0] == [max(1, count // 2) for count in nodes[1]]


@pytest.mark.parametrize("column", ["a", "b", "y"])
def test_no_sibling_is_computed_from_a_table_that_has_changed(column):
    frame, log = examples("Gaussian"), []
    run(frame, log=log, **TREES, trees=1)
    (first, totals), (second, _) = [each for each in log if "rows" in each[1]][:2]
    analysis = analysis_of(frame, **TREES, trees=1)
    analysis.step(first, totals)
    frame.loc[frame.index < 100, column] *= 3
    with pytest.raises(AnalysisError, match="table has changed"):
        analysis.step(second, analysis.contribute(rows_of(frame, analysis.columns), second))


def test_a_site_answers_repeated_and_changed_questions_as_a_new_one_does():
    frame, log, other = examples("Binomial"), [], []
    run(frame, log=log, **TREES, trees=2)
    run(frame, log=other, **TREES, trees=2, learning_rate="1")
    analysis = analysis_of(frame, **TREES, trees=2)
    rows = rows_of(frame, analysis.columns)
    for question, totals in (log[3], log[3], log[5], log[4], log[7], other[8], log[9], log[10], log[2]):
        found, new = (analysis.contribute(each, question) for each in (rows, rows_of(frame, analysis.columns)))
        assert all(np.array_equal(found[name], new[name]) for name in totals)


@FAMILIES
def test_every_leaf_has_min_count_rows_and_no_threshold_is_a_value(family):
    frame = examples(family, 600)
    result, training = run(frame, **TREES, trees=10, max_depth=6), frame[~frame.held_out]
    for leaves, tree in zip(loaded(result).predict(matrix(training), pred_leaf=True).T, trees_of(result), strict=True):
        counts = np.unique(leaves, return_counts=True)[1]
        assert len(counts) == tree["left_children"].count(-1)
        assert counts.min() >= 11
        assert not set(tree["split_conditions"]) & set(training[["a", "c", "d"]].astype("f4").to_numpy().flat)
        assert family == "Binomial" or not np.remainder(tree["sum_hessian"], 11).any()


@FAMILIES
def test_the_export_does_not_tell_small_numbers_of_events_in_a_leaf_apart(family):
    def tree(rows, events):
        frame = pd.DataFrame({"a": 1.0 * (np.arange(600) < rows), "y": 0.0})
        frame.loc[[*range(events), *range(300 + events, 600)], "y"] = 1.0
        (found,) = trees_of(run(frame, **TREES, family=family, trees=1, max_depth=1))
        return str([found[name] for name in ("base_weights", "split_conditions", "loss_changes", "sum_hessian")])

    trees = {(rows, events): tree(rows, events) for rows in range(36, 43) for events in range(4)}
    assert {events for (_, events), found in trees.items() if found == trees[41, 1]} > {1}


def test_a_question_shows_nothing_of_a_rare_value():
    frame, log = examples("Binomial"), []
    frame["rare"] = np.where(frame.index < 6, 83.5, 0)
    frame["sparse"] = np.where(frame.index < 6, 83.5 + frame.index, np.nan)
    result = run(frame, log=log, **TREES, terms=["a", "rare", "sparse"], trees=2)
    assert log[-1][0]["grids"][1:].tolist() == [[0, 1], [0, 1]]
    assert result.importance == {"a": 1, "rare": 0, "sparse": 0}


def test_rare_events_are_learned_from_many_rows():
    random = np.random.default_rng(0)
    a = random.normal(size=300_000)
    frame = pd.DataFrame({"a": a, "y": 1.0 * (random.logistic(size=len(a)) < a - 8)})
    result = run(frame, **TREES, trees=10, max_depth=1)
    predicted = loaded(result).predict(xgboost.DMatrix(frame[["a"]], nthread=1))
    settings = {"objective": "binary:logistic", "max_depth": 1, "nthread": 1}
    data = xgboost.DMatrix(frame[["a"]], frame.y, nthread=1)
    assert predicted.mean() == pytest.approx(xgboost.train(settings, data, 10).predict(data).mean(), rel=0.02)


@pytest.mark.parametrize(
    ("change", "reason"),
    [
        (lambda frame: frame[:30], "TooFewRows"),
        (lambda frame: frame.assign(y=0.0), "TooFewEvents"),
        (lambda frame: frame.assign(y=1.0 * (frame.index < 8)), "TooFewEvents"),
    ],
)
def test_no_trees_are_grown_from_too_little(change, reason):
    result = run(change(examples("Binomial")), **TREES)
    assert (reasons(result), result.model) == ({reason: []}, None)


@pytest.mark.parametrize("rows", [15, 900])
def test_the_event_is_named_with_and_without_trees(rows):
    result = run(patients(rows), type="BoostedTrees", outcome="arm", terms=["age"], trees=1)
    assert (result.event_value, result.event_reference, result.trees) == ("drug", "placebo", rows > 15)


def test_trees_without_splits_and_few_held_out_rows_are_named():
    frame = examples("Binomial").assign(a=1.5, held_out=np.arange(1500) < 5)
    frame.loc[100:119, "y"] = np.nan
    result = run(frame, **TREES, terms=["a"], trees=2)
    assert list(reasons(result)) == ["NoHeldOutRows", "TooFewRows", "RowsLeftOut"]
    assert (result.held_out_rows, result.metrics, result.rows_left_out) == (None, {}, 20)
    with pytest.raises(AnalysisError, match="fewer than 11 training rows, or held-out rows"):
        run(frame, masked=False, **TREES)


def test_names_that_xgboost_refuses_are_left_out_of_the_model():
    frame = patients().rename(columns={"age": "age [years]"})
    result = run(frame, type="BoostedTrees", outcome="arm", terms=["age [years]"], trees=1)
    assert (result.family, result.features) == ("Binomial", ["age [years]"])
    assert loaded(result).predict(xgboost.DMatrix(np.zeros((2, 1)))).shape == (2,)


@pytest.mark.parametrize(
    "wrong",
    [
        {"level": 5},
        {"feature": np.full((1, 31), 7)},
        {"feature": np.zeros((2, 31), int)},
        {"feature": 0},
        {"value": np.full((1, 31), np.nan)},
        {"cuts": np.zeros((7, 255), int)},
        {"cuts": 0},
        {"grids": np.zeros((6, 2))},
        {"rounding": (1, 2**40)},
        {"outcome": (1, 1)},
    ],
)
def test_a_site_validates_the_question(wrong):
    frame, log = examples("Binomial", 200), []
    run(frame, log=log, **TREES, trees=1)
    analysis = analysis_of(frame, **TREES, trees=1)
    with pytest.raises(AnalysisError, match="the question"):
        analysis.contribute(rows_of(frame, analysis.columns), log[2][0].replace(**wrong))


def test_the_terminal_labels_features_and_says_how_many_it_leaves_out():
    shares = {"age": 0.5, "arm=a=b": 0.3, "ages": 0.2} | {f"x{index}": 0 for index in range(9)}
    labels = {"age": {"label": "Age", "unit": "years"}, "arm": {"label": "Treatment"}}
    lines = list(analyses_lines({"risk": TreesResult(outcome="ill", importance=shares, labels=labels)}))
    assert [line.split("  ")[1] for line in lines[2:5]] == ["Age (years)", "Treatment=a=b", "ages"]
    assert "the 10 most important of 12 features" in lines[-2]
