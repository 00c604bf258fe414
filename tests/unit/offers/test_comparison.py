"""What a site reads about its gain."""

import re

import numpy as np
import pytest
from sklearn.metrics import roc_auc_score

from metisfl.local_baseline import Criterion
from metisfl.metrics.validation import Outcomes
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.sites.comparison import Comparison, OwnEvaluation
from metisfl.sites.gains import keep_outcomes
from metisfl_learner.pooling import PooledMetrics
from metisfl_learner.privacy.own_metrics import OwnMetrics

EVALUATIONS = [
    OwnEvaluation(
        version=version, examples=examples, together={"auc": 0.88, "loss": 0.3}, alone={"auc": auc, "loss": loss}
    )
    for version, examples, auc, loss in [
        (1, 90, 0.99, 0.1),
        (5, 212, 0.79, 0.4),
        (9, 212, 0.8, 0.5),
        (14, 212, 0.7, 0.9),
    ]
]


@pytest.mark.parametrize(
    ("criterion", "alone"),
    [
        (Criterion(), "0.79 alone (round 5)"),
        (Criterion("auc", True), "0.8 alone (round 9)"),
        (Criterion("f1"), "0.7 alone (round 14)"),
    ],
)
def test_the_baseline_is_chosen_among_its_rounds_on_the_same_examples(criterion, alone):
    first, *_ = Comparison.of(EVALUATIONS, 14, criterion).lines()
    assert first == f"on your 212 held-out examples: auc 0.88 together (version 14), {alone}"


def test_a_last_version_that_is_better_at_the_site_is_shown_too():
    last = OwnEvaluation(version=20, examples=212, together={"auc": 0.9, "loss": 0.2})
    lines = Comparison.of([*EVALUATIONS, last], 5, Criterion()).lines()
    assert "the later version 20 has a better loss here than the result: auc 0.9, loss 0.2" in lines
    assert Comparison.of(EVALUATIONS, 5, Criterion()).better_later is None


def test_the_site_is_told_among_which_versions_the_result_is_the_best():
    remark = "best of the 6 versions that have metrics, and the last one may be better"
    first, *_ = Comparison.of(EVALUATIONS, 5, Criterion()).with_remark(f"{remark}\x1b[2J").lines()
    assert (first.startswith(f"the result is version 5: {remark}"), "\x1b" in first) == (True, False)


def test_a_result_that_the_site_has_missed_is_not_replaced_by_another_version():
    (line,) = Comparison.of(EVALUATIONS, 13, Criterion()).lines()
    assert "has not evaluated the result, version 13" in line


@pytest.mark.parametrize(
    "together", ['{"\\u001b[2J": 1}', '{"auc": NaN}', "[" * 100_000], ids=["escape", "NaN", "large"]
)
def test_an_invalid_file_is_not_shown(tmp_path, together):
    (tmp_path / "comparison.json").write_text(f'{{"version": 1, "together": {together}}}')
    assert Comparison.read(tmp_path) is None


@pytest.mark.parametrize("names", [["recall"], ["auc"], ["confusion_matrix", "recall"]])
@pytest.mark.parametrize(("events", "caveat"), [(0, "one class has no example"), (2, "has only 2 of these examples")])
def test_a_rare_outcome_is_counted(tmp_path, names, events, caveat):
    pooled = PooledMetrics(names)
    targets = [1] * events + [0] * (200 - events)
    pooled.add_logits(targets, [-1.0] * 200)
    pooled.add_classes(targets, [0] * 200, 2)
    sums = [{"name": name, "values": values.ravel()} for name, values in pooled.sums.items()]
    own = OwnMetrics(tmp_path)
    own.add("uid", pb.Evaluation(examples=200, metrics=[{"name": "loss", "value": 0.1}], sums=sums))
    own.report(["uid"], pb.RunResult(metric="loss"), tmp_path)
    text = "\n".join(Comparison.read(tmp_path).lines())
    assert caveat in text
    assert (names[-1] in text) == bool(events)


def test_the_gain_pairs_the_result_with_the_best_round_of_the_baseline(tmp_path):
    y = np.arange(200) % 2
    noise = np.random.default_rng(0).normal(size=(2, 200))
    own = OwnMetrics(tmp_path)
    for version, (signal, loss) in enumerate([(0.5, 0.6), (0.0, 0.7)], 1):
        scores = [3 * y + noise[0], signal * y + noise[1]]
        keep_outcomes(tmp_path, version, *(Outcomes(y, y, 2, each[:, None], are_risks=False) for each in scores))
        metrics = {"metrics": [{"name": "loss", "value": 0.2}], "local_baseline": [{"name": "loss", "value": loss}]}
        own.add("uid", pb.Evaluation(model_version=version, examples=200, **metrics))
    own.report(["uid"], pb.RunResult(version=2, metric="loss"), tmp_path)
    comparison = Comparison.read(tmp_path)
    gain = roc_auc_score(y, 3 * y + noise[0]) - roc_auc_score(y, 0.5 * y + noise[1])
    assert comparison.gains["auc"][0] == pytest.approx(gain, abs=1e-6)
    text = "\n".join(comparison.lines())
    assert re.search(r"auc together minus alone: 0\.\d+ \(0\.\d+ to 0\.\d+\), better", text)
    assert "which favours it" in text
