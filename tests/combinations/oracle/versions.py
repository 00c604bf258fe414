"""Recomputes each version from the stored one before it, so that rounding errors do not add up."""

import ml_dtypes
import numpy as np

from tests.combinations import model
from tests.combinations.oracle import overlap
from tests.combinations.oracle.record import Contribution, Record, assert_close
from tests.combinations.plan import LEARNING_RATE, Plan
from tests.support import formulas


def check_inputs(record: Record) -> None:
    """Learners got the right model and settings."""
    wrong = record.journal.read("wrong-tensors")
    assert not wrong, f"learners had wrong tensors: {wrong}"
    for parts in record.contributions.values():
        for part in parts:
            for training in part.trainings:
                where = f"of {training.learner} in round {training.round}"
                starts = overlap.starts(record, training, part.base)
                start = min(starts, key=lambda each: np.abs(each - training.received).max())
                assert_close(training.received, start, 0, f"the model {where}")
                assert_close(training.learning_rate, LEARNING_RATE, 0, f"the learning rate {where}")


def check_versions(record: Record) -> None:
    plan = record.plan
    initial = model.initial(plan, from_file=plan.has("initial_model"))
    assert_close(record.versions[0], model.flat(initial), 0, "version 0")
    aggregation, residuals = formulas.Aggregation(plan.spec), {}
    for version, parts in record.contributions.items():
        if version == record.first_continued and plan.asynchronous:
            # Nobody repeats these tasks, so their residuals remain.
            for part in record.lost_in_interruption():
                _uploaded(plan, part.member, _change(record, part), residuals)
        if version == record.first_restored:
            # An archive has the moments of the server optimiser, but nothing of single learners.
            aggregation.last_models.clear()
            residuals = {member: values for member, values in residuals.items() if record.keeps_state(member)}
        updates = [
            formulas.Update(
                learner=part.member,
                base=record.versions[part.base],
                change=_uploaded(plan, part.member, _change(record, part), residuals) * _share_of_plan(record, version),
                examples=part.examples,
                batches=sum(training.batches for training in part.trainings),
                staleness=version - 1 - part.base,
                scale=record.scales.get(part.task),
            )
            for part in parts
        ]
        expected = aggregation.next_model(record.versions[version - 1], updates)
        what = f"version {version}, of {[part.member for part in parts]},"
        assert_close(record.versions[version], expected, _tolerance(plan) * max(1, np.abs(expected).max()), what)


def check_published_model(record: Record) -> None:
    wrong = model.differing(record.published, model.complete(record.plan, record.versions[record.plan.rounds]))
    assert not wrong, f"the published model has wrong tensors: {wrong}"


def _share_of_plan(record: Record, version: int) -> float:
    """With shared noise, a sum is divided by the examples of all learners that were asked."""
    if not record.plan.shares_noise:
        return 1.0
    parts = record.contributions[version]
    asked = record.plan.learners
    if record.plan.row["selection"] != "All":
        # A round that is repeated after an interruption can select other learners.
        entries = record.journal.read("asked", round=version, continued=parts[0].continued)
        asked = list({entry.learner for entry in entries})
    return sum(part.examples for part in parts) / sum(model.train_examples(record.plan, name) for name in asked)


def _change(record: Record, part: Contribution) -> np.ndarray:
    """What a learner has changed, or the mean of a group."""
    plan, base = record.plan, record.received(part.base)
    changes = [overlap.result(record, training) - base for training in part.trainings]
    if not plan.is_aggregator(part.member):
        return changes[0]
    examples = [model.train_examples(plan, training.learner) for training in part.trainings]
    mean = np.average([base + formulas.clipped(change, plan.spec) for change in changes], axis=0, weights=examples)
    return formulas.rounded(mean, plan.row["dtype"]) - base


def _uploaded(plan: Plan, member: str, change: np.ndarray, residuals: dict[str, np.ndarray]) -> np.ndarray:
    """A change as the controller decodes it. Updates the member's residual of TopK."""
    match codec := "Float32" if plan.packs else plan.row["codec"]:
        case "Float32":
            return change
        case "TopK":
            total = change.astype(np.float32) + residuals.get(member, 0)
            sent = formulas.top_k(total, float(plan.spec["transport"]["topK"]["fraction"]))
            residuals[member] = total - sent
            return sent.astype(np.float64)
    return formulas.encoded(change, codec, plan.row["dtype"])


def _tolerance(plan: Plan) -> float:
    """Relative to the largest value: four roundings to the dtype, and the arithmetic of codecs and masks."""
    arithmetic = 1e-6 if plan.has("masks") or plan.row["codec"] != "Float32" else 1e-12
    if plan.packs:
        # Four members round by less than 2⁻¹⁰ of the previous sum each. Server optimisers multiply that.
        arithmetic = 4 * 2**-10 * {"no": 1, "Momentum": 2, "Nesterov": 2}.get(plan.row["optimizer"], 8)
    if plan.shares_noise:
        # Seven deviations of the noise in a mean. Shares are never rounded to fewer bits.
        deviations = 0.03 * float(plan.spec["privacy"]["differentialPrivacy"]["noiseMultiplier"])
        arithmetic = deviations * {"no": 1, "Momentum": 2, "Nesterov": 2}.get(plan.row["optimizer"], 8)
    return 2 * float(ml_dtypes.finfo(plan.row["dtype"]).eps) + arithmetic
