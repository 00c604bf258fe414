"""Recomputes the metrics in summary.json and in the history, as means over single learners, whatever the topology."""

import json
import math
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from itertools import product

import numpy as np

from tests.combinations import model
from tests.combinations.oracle.record import Record, assert_close
from tests.combinations.plan import EVALUATOR, Plan, member_of
from tests.support.clinical import calibration_error, concordant_and_comparable

Metrics = Mapping[str, float]


def check_evaluations(record: Record) -> None:
    for entry in record.summary["models"]:
        version, found = entry["version"], {metric["name"]: metric["value"] for metric in entry["metrics"]}
        learners = _learners_with(record, max((metric["examples"] for metric in entry["metrics"]), default=0))
        missing = _must_evaluate(record, version) - set(learners)
        # The mean may be complete before the replacement of a failed learner is asked.
        replaced = record.plan.row["selection"] != "All" and bool(record.journal.read("fault", round=version + 1))
        assert EVALUATOR not in learners, f"the learners' metrics of version {version} include the evaluator's"
        assert len(missing) <= replaced, f"the metrics of version {version} lack {sorted(missing)}"
        assert found or version < record.plan.rounds, "the last version has no metrics"
        if record.plan.is_study:
            _check_private(record, entry, learners)
        else:
            assert_same(found, _evaluation(record, version, learners, found), f"version {version}")


def _check_private(record: Record, entry: Mapping, learners: Sequence[str]) -> None:
    """Each learner adds noise of 0.0235 to four cells, which gives the accuracy the error of one cell."""
    for metric in entry["metrics"]:
        plan, version = record.plan, entry["version"]
        examples = sum(model.held_out_examples(plan, name) for name in learners)
        correct = [
            [np.equal(*model.decisions(plan, name, values)).sum() for values in record.evaluated(version, name)]
            for name in learners
        ]
        distance = min(abs(metric["value"] - sum(each) / examples) for each in product(*correct))
        error = 0.0235 * math.sqrt(len(learners)) / examples
        assert metric["name"] == "accuracy", f"the exact metric {metric['name']}"
        assert math.isclose(metric["error"], error, rel_tol=0.01), f"the error of {metric} is not {error}"
        assert distance < 6.5 * error, f"{metric} is wrong"


def check_member_evaluations(record: Record) -> None:
    rows = record.query("SELECT version, learner, examples, metrics FROM learner_evaluations")
    assert bool(rows) != record.plan.is_study, f"the history has {len(rows)} metrics of single members"
    for version, member, examples, stored in rows:
        learners = [name for name in _learners_with(record, examples) if member_of(name) == member]
        found = json.loads(stored)
        expected = _evaluation(record, version, learners, found)
        if version == 0 and record.plan.masks_first_losses and member != EVALUATOR:
            expected = _without("loss", expected)
        assert_same(found, expected, f"version {version} at {member}")


def check_evaluator(record: Record) -> None:
    """An evaluator may skip every version but the last."""
    for entry in record.summary["models"]:
        version, found = entry["version"], {metric["name"]: metric["value"] for metric in entry["evaluatorMetrics"]}
        if found or version == record.plan.rounds:
            expected = _evaluation(record, version, [EVALUATOR] if record.plan.has("evaluator") else [], found)
            assert_same(found, expected, f"version {version} at the evaluator")


def check_best_version(record: Record) -> None:
    """The values in the history are those that `check_evaluations` has checked."""
    best = record.summary["document"]["best"]
    assert bool(best) == (record.best is not None) == record.plan.has("best"), f"the best version is {best}"
    if best:
        rows = record.query(
            "SELECT version, value FROM evaluations WHERE name IN ('score', 'accuracy') "
            "AND source = 'Learners' AND conclusive ORDER BY version"
        )
        is_given = record.plan.has("initial_model")
        scores = {version: value for version, value in rows if version or is_given}
        # The score's own examples do not show the absence of a learner at which it is undefined.
        examples = dict(
            record.query(
                "SELECT version, max(examples) FROM evaluations WHERE source = 'Learners' AND conclusive "
                "GROUP BY version ORDER BY version"
            )
        )
        if record.plan.row["selection"] == "All" and len(set(examples.values())) > 1:
            # Learners were absent. The best version must beat those with its examples since the last learner's arrival.
            first = min(max(examples, key=examples.get), best["version"])
            rivals = [each for each in scores if each >= first and examples[each] == examples[best["version"]]]
            scores = {version: scores[version] for version in rivals}
        expected = max(scores, key=scores.get)
        assert (best["version"], best["value"]) == (expected, scores[expected]), f"{best} is not the best of {scores}"
        wrong = model.differing(record.best, model.complete(record.plan, record.versions[expected]))
        assert not wrong, f"best.safetensors has wrong tensors: {wrong}"
        if not record.summary["document"]["hasPersonalTensors"]:
            assert not model.differing(record.result, record.best), "model.safetensors is not the best version"


def check_training_metrics(record: Record) -> None:
    """Of several updates of a member in one buffer, the last one counts."""
    plan = record.plan
    found = {entry["version"]: entry["trainMetrics"] for entry in record.summary["rounds"]}
    for version, parts in record.contributions.items():
        expected = means(
            (model.train_examples(plan, name), model.metrics(plan, name, np.array(start), "train_"))
            for part in {part.member: part for part in parts}.values()
            for name, start in ((training.learner, training.received) for training in part.trainings)
        )
        if version == 1 and plan.masks_first_losses:
            expected = _without("train_loss", expected)
        assert_same(found[version], {} if plan.has("noise") else expected, f"round {version}")


def means(reports: Iterable[tuple[int, Metrics]]) -> Metrics:
    """The mean of each metric over the reports in which it is defined, weighted by their examples."""
    values, weights = defaultdict(list), defaultdict(list)
    for examples, metrics in reports:
        for name, value in metrics.items():
            if not math.isnan(value):
                values[name].append(value)
                weights[name].append(examples)
    return {name: np.average(values[name], weights=weights[name]) for name in values}


def assert_same(found: Metrics, expected: Metrics, of: str) -> None:
    assert found.keys() == expected.keys(), f"{of} has the metrics {list(found)}, expected {list(expected)}"
    for name in expected:
        assert_close(found[name], expected[name], 1e-10, f"{name} of {of}")


def _without(name: str, metrics: Metrics) -> Metrics:
    return {other: value for other, value in metrics.items() if other != name}


def _evaluation(record: Record, version: int, learners: Sequence[str], found: Metrics) -> Metrics:
    """Of the possible results, the one that is nearest to what was `found`. Usually there is only one."""
    plan = record.plan

    def metrics(models: Sequence[np.ndarray]) -> Metrics:
        pairs = list(zip(learners, models, strict=True))
        mean = means((model.held_out_examples(plan, name), model.metrics(plan, name, each)) for name, each in pairs)
        return {**mean, **_pooled(plan, pairs)}

    possible = map(metrics, product(*(record.evaluated(version, name) for name in learners)))
    return min(possible, key=lambda each: sum(abs(each[name] - found[name]) for name in each.keys() & found.keys()))


def pooled(plan: Plan, learners: Sequence[str], values: np.ndarray) -> Metrics:
    """The metrics of all rows of these learners together."""
    return _pooled(plan, [(name, values) for name in learners])


def _pooled(plan: Plan, learners: Sequence[tuple[str, np.ndarray]]) -> Metrics:
    if not (learners and plan.has("pooled")):
        return {}
    sites = [model.predictions(plan, name, values) for name, values in learners]
    targets, predicted = np.hstack(sites)
    positives = np.sum(targets > 0) + np.sum(predicted > 0)
    clinical = {
        "calibration": calibration_error(predicted > 0, 1 / (1 + np.exp(-targets))),
        "c_index": np.divide(*np.sum([concordant_and_comparable(*model.survival(*each)) for each in sites], axis=0)),
    }
    return {
        **({} if plan.hides_small_counts else clinical),
        "f1": 2 * np.sum((targets > 0) & (predicted > 0)) / max(positives, 1),
        "r2": 1 - np.mean((targets - predicted) ** 2) / np.var(targets),
    }


def _learners_with(record: Record, examples: int) -> list[str]:
    return [
        name for name in [*record.plan.learners, EVALUATOR] if examples & model.held_out_examples(record.plan, name)
    ]


def _must_evaluate(record: Record, version: int) -> set[str]:
    plan = record.plan
    if plan.has_deadline or (plan.is_study and not version) or (plan.asynchronous and version < plan.rounds):
        return set()
    if version == plan.rounds:
        return set(plan.learners)
    return {training.learner for part in record.contributions[version + 1] for training in part.trainings}
