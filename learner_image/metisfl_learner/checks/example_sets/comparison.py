"""The rules that compare descriptions of examples. Counts and names of classes stay in the learner's log.

A comparison stops the learner by raising FaultError.
"""

import math

import numpy as np

from metisfl.faults import Fault
from metisfl_learner.checks.example_sets.description import ExampleSet, LearnerExamples
from metisfl_learner.checks.example_sets.fingerprints import Fingerprints
from metisfl_learner.learner import LearnerContext

_TOLERATED_SHARE = 0.05
"""Real data sets have a few duplicates and corrections, which hardly change a metric."""

_RECOGNISED_SHARE = 0.75
"""Sets that share more than this are taken for the same set. Two random splits share the fraction that is held out."""

_MIN_DISTINCT = 4
"""Sets with fewer different examples can be equal by chance."""


def compare_train_and_test(examples: LearnerExamples, context: LearnerContext) -> None:
    """Stop if a learner evaluates on its training examples, or with other labels."""
    compare_classes(examples.train, examples.test, "the held-out examples", context)
    if count := shared_examples(examples.test, examples.train):
        context.stop_unless_accepted(
            Fault.HELD_OUT_EXAMPLES_TRAINED,
            "held-out examples are also training examples, so the metrics are too good; divide the data into two "
            "separate sets",
            private=f"{count} of {examples.test.count}",
        )


def compare_with_earlier(examples: LearnerExamples, earlier: LearnerExamples, context: LearnerContext) -> None:
    """Warn if a learner may now hold out examples that it trained on before a restart, and stop if it has divided the
    same examples anew.

    Examples that were only added, removed or scaled anew cause no warning.
    """
    compare_classes(examples.train, earlier.train, "those before the restart", context)
    possibly_moved = _max_moved_to_test(examples, earlier)
    if possibly_moved > _TOLERATED_SHARE * examples.test.count and _is_another_split(examples, earlier):
        context.warn(
            "SplitChanged",
            "the held-out examples have changed since the last start, so the model may have been trained on them, and "
            "metrics can be too good; divide the data with a fixed seed, and start a new run",
            private=f"up to {possibly_moved} of {examples.test.count}",
        )
        if _are_same_examples(examples, earlier):
            context.stop_unless_accepted(
                Fault.HELD_OUT_EXAMPLES_TRAINED,
                "the same examples were divided differently before the last start, so the model was trained on some "
                "that are now held out; divide the data as before, or start a new run with a fixed seed",
                private=f"{possibly_moved} of {examples.test.count}",
            )


def compare_with_peer(examples: LearnerExamples, peer: LearnerExamples, name: str, context: LearnerContext) -> None:
    """Stop if two learners have the same examples. They may share held-out examples that neither trains on."""
    remedy = "give each learner its own data, or divide it by context.partition_of() with a fixed seed"
    if shared_examples(examples.train, peer.train) or shared_examples(peer.train, examples.train):
        context.stop_unless_accepted(
            Fault.EXAMPLES_SHARED,
            f"this learner and {name} train on the same examples, which therefore count several times; {remedy}",
        )
    if shared_examples(examples.test, peer.train) or shared_examples(peer.test, examples.train):
        if not (examples.train.count and peer.train.count):
            remedy = "give the evaluator other examples, or for a table, set its parameter table.evaluateOn to heldOut"
        context.stop_unless_accepted(
            Fault.HELD_OUT_EXAMPLES_TRAINED,
            f"of this learner and {name}, one trains on examples that the other holds out, so the metrics are too "
            f"good; {remedy}",
        )


def compare_classes(train: ExampleSet, other: ExampleSet, other_name: str, context: LearnerContext) -> None:
    """Stop if a label means different classes in two sets. Classes that are missing at the end shift no label."""
    for label, (own, theirs) in enumerate(zip(train.classes, other.classes, strict=False)):
        if own != theirs:
            context.stop_unless_accepted(
                Fault.CLASSES_DIFFER,
                f"the training examples and {other_name} number their classes differently, so the metrics are wrong; "
                "give all data sets the same list of classes, including those of which they have no example",
                private=f"label {label} is '{own}' and '{theirs}'",
            )
            return


def shared_examples(part: ExampleSet, whole: ExampleSet) -> int:
    """Return how many examples of `part` are in `whole`; 0 if chance explains them.

    Different patients can have equal rows, for example if all columns are categories. The share of a set's examples
    that have a duplicate within it estimates how often that happens (the Good-Turing estimate). The observed share must
    exceed it by three standard errors and the tolerance.
    """
    in_part = part.fingerprints
    in_whole = whole.fingerprints
    count = int(np.isin(in_part, in_whole).sum())
    if not count:
        return 0
    if np.array_equal(in_part, in_whole) and len(np.unique(in_part)) >= _MIN_DISTINCT:
        return count

    observed = count / len(in_part)
    by_chance = max(_duplicated_share(in_part), _duplicated_share(in_whole))
    mean_share = (observed + by_chance) / 2
    # Duplicates come in pairs, which doubles the variance of their share.
    standard_error = math.sqrt(mean_share * (1 - mean_share) * (1 / len(in_part) + 2 / len(in_whole)))
    return count if observed > by_chance + 3 * standard_error + _TOLERATED_SHARE else 0


def _duplicated_share(fingerprints: Fingerprints) -> float:
    """Return the fraction of the fingerprints that occur more than once."""
    _, counts = np.unique(fingerprints, return_counts=True)
    return float(counts[counts > 1].sum() / len(fingerprints))


def _max_moved_to_test(examples: LearnerExamples, earlier: LearnerExamples) -> int:
    """Return an upper bound on the number of examples that have moved from the training set to the held-out set.

    A moved example is both new in the held-out set and missing from the training set.
    """
    new_in_test = _count_only_in(examples.test, earlier.test)
    missing_from_train = _count_only_in(earlier.train, examples.train)
    train_lacks_fingerprints = examples.train.count > 0 and not examples.train.fingerprints.size
    if train_lacks_fingerprints and examples.test.fingerprints.size:
        # Each example that has left the held-out set may have been swapped with a training example.
        missing_from_test = earlier.test.count + new_in_test - examples.test.count
        missing_from_train = max(missing_from_train, missing_from_test)
    return min(new_in_test, missing_from_train)


def _is_another_split(examples: LearnerExamples, earlier: LearnerExamples) -> bool:
    """Return whether the data seem to have been split differently into training and held-out examples.

    The best available evidence decides: first fingerprints, then the numbers of examples, then trends (see `trends`).
    """
    new_in_test = _only_in(examples.test.fingerprints, earlier.test.fingerprints)
    missing_from_train = _only_in(earlier.train.fingerprints, examples.train.fingerprints)
    moved = len(new_in_test) - len(_only_in(new_in_test, missing_from_train))  # the size of their intersection
    if moved > _TOLERATED_SHARE * examples.test.count:
        return True
    if _common_share(examples.test.fingerprints, earlier.test.fingerprints) > _RECOGNISED_SHARE:
        return False

    # The fingerprints do not decide, so compare the numbers of examples.
    test_growth = examples.test.count - earlier.test.count
    has_same_total = test_growth == earlier.train.count - examples.train.count
    is_train_recognised = _common_share(examples.train.fingerprints, earlier.train.fingerprints) > _RECOGNISED_SHARE
    if has_same_total and test_growth > 0 and not is_train_recognised:
        return True

    # The numbers do not decide either, so compare the trends.
    if not (examples.test.trends.size and earlier.test.trends.size):
        return False
    if _common_share(examples.test.trends, earlier.test.trends) > _TOLERATED_SHARE:
        return False
    if has_same_total and not test_growth:
        return True
    # A split by date moves on when examples are added, so all held-out examples can be new.
    return _common_share(examples.train.trends, earlier.train.trends) <= _TOLERATED_SHARE


def _are_same_examples(one: LearnerExamples, other: LearnerExamples) -> bool:
    """Return whether fingerprints show that both have the same examples, however these are divided."""
    if not all(len(each.fingerprints) == each.count for each in (one.train, one.test, other.train, other.test)):
        return False
    of_one, of_other = (np.concatenate([each.train.fingerprints, each.test.fingerprints]) for each in (one, other))
    return np.array_equal(np.sort(of_one), np.sort(of_other))


def _count_only_in(one: ExampleSet, other: ExampleSet) -> int:
    """Return how many examples of `one` are not in `other`, counting duplicates.

    If either set has no fingerprints, the result is a lower bound: the difference of their sizes.
    """
    if not (one.fingerprints.size and other.fingerprints.size):
        return max(0, one.count - other.count)
    return len(_only_in(one.fingerprints, other.fingerprints))


def _common_share(one: Fingerprints, other: Fingerprints) -> float:
    """Return the share of the shorter list that the longer one also has; 0 if one is empty."""
    shorter, longer = sorted((one, other), key=len)
    return 1 - len(_only_in(shorter, longer)) / len(shorter) if len(shorter) else 0.0


def _only_in(one: Fingerprints, other: Fingerprints) -> Fingerprints:
    """Return the values of `one` that `other` lacks, counting duplicates."""
    values, value_indices = np.unique(np.concatenate([one, other]), return_inverse=True)
    # Count each value with +1 for an occurrence in `one`, and -1 for an occurrence in `other`.
    signs = np.repeat([1, -1], [len(one), len(other)])
    surplus = np.bincount(value_indices, weights=signs, minlength=len(values)).clip(min=0)
    return np.repeat(values, surplus.astype(np.int64))
