"""Checks what learners keep between tasks: it survives an interruption, and no repeated round counts twice in it."""

import json
from collections.abc import Sequence

import numpy as np

from tests.combinations import model
from tests.combinations.journal import Entry
from tests.combinations.oracle import overlap
from tests.combinations.oracle.metrics import Metrics, means, pooled
from tests.combinations.oracle.record import Record, assert_close
from tests.combinations.plan import LEARNING_RATE


def check_control_variates(record: Record) -> None:
    """SCAFFOLD (docs/training/aggregation.md): a learner gets c − c_k, with c the weighted mean of all c_k."""
    plan = record.plan
    if plan.row["rule"] != "Scaffold":
        return
    variates: dict[str, np.ndarray] = {}
    # A learner may have saved the variate of an accepted update that is in no version. Unless it repeats that round,
    # it continues from this variate, and the controller must reset all variates and warn.
    warned = any(warning["reason"] == "ControlVariatesReset" for warning in record.summary["warnings"])
    lost = {part.member: part for part in record.lost_in_interruption() if warned and record.first_restored is None}
    for version, parts in record.contributions.items():
        if version == record.first_restored:
            variates.clear()
        by_examples = plan.row["weighting"] == "TrainingExamples"
        weights = [model.train_examples(plan, learner) if by_examples else 1 for learner in variates]
        c = np.average(list(variates.values()), axis=0, weights=weights) if variates else 0.0
        reset = False
        for part in parts:
            (training,) = part.trainings
            own = variates.get(part.member, 0.0)
            if part.continued and (ahead := lost.pop(part.member, None)) and ahead.base < part.base:
                own, reset = _variate_after(ahead.trainings[0]), True
            assert_close(training.correction, c - own, 1e-5, f"the correction of {part.member} in round {version}")
            variates[part.member] = _variate_after(training)
        if reset:
            variates.clear()


def _variate_after(training: Entry) -> np.ndarray:
    return np.subtract(training.received, training.trained) / (training.batches * LEARNING_RATE) - training.correction


def check_personal_tensors(record: Record) -> None:
    if not record.plan.has("personal"):
        return
    for position, training in enumerate(record.trainings):
        expected = sorted(earlier.round for earlier in _predecessors(record, record.trainings[:position], training))
        found = [round_ for round_, count in enumerate(training.personal) for _ in range(int(count))]
        assert found == expected, (
            f"in round {training.round}, the personal tensor of {training.learner} was trained in rounds {found}, "
            f"expected {expected}"
        )


def check_baselines(record: Record) -> None:
    """A baseline continues from its own last result, and its metrics are those of such a result."""
    plan = record.plan
    trainings = [entry for entry in record.journal.read("baseline") if not overlap.was_taken_back(record, entry)]
    reports = record.query("SELECT version, learner, baseline FROM learner_evaluations WHERE baseline != '{}'")
    assert bool(reports) == plan.has("baseline"), f"{len(reports)} evaluations have metrics of a local baseline"
    for position, training in enumerate(trainings):
        if earlier := _predecessors(record, trainings[:position], training):
            expected = earlier[-1].trained
        else:
            expected = record.received(0) if training.round == 1 else model.flat(model.initial(plan, from_file=False))
        assert_close(training.received, expected, 0, f"the baseline of {training.learner} in round {training.round}")
    for version, learner, found in reports:
        own = [entry for entry in trainings if entry.learner == learner]
        # Without rounds, a learner may have trained further when it evaluates a version.
        candidates = own if plan.asynchronous else [entry for entry in own if entry.round <= version][-1:]
        models = [np.array(entry.trained) for entry in candidates]
        expected = [
            {**means([(1, model.metrics(plan, learner, each))]), **pooled(plan, [learner], each)} for each in models
        ]
        assert any(_same(json.loads(found), each) for each in expected), (
            f"the baseline of {learner} has wrong metrics with version {version}"
        )


def _same(found: Metrics, expected: Metrics) -> bool:
    return found.keys() == expected.keys() and all(abs(found[name] - expected[name]) < 1e-10 for name in found)


def _predecessors(record: Record, earlier: Sequence[Entry], training: Entry) -> list[Entry]:
    """The trainings that must be in a learner's state before `training`. A task that is repeated has the same seed."""
    kept = {
        entry.seed: entry
        for entry in earlier
        if entry.learner == training.learner
        and (entry.continued == training.continued or record.keeps_state(training.learner))
    }
    if record.plan.overlaps:
        # When a round is repeated, the next one may have been trained, too.
        return [entry for entry in kept.values() if entry.seed < training.seed]
    return [entry for entry in kept.values() if entry.seed != training.seed]
