"""Warnings: problems that do not end a federation, but may make its result worse or less private than expected."""

from __future__ import annotations

from enum import StrEnum


class WarningReason(StrEnum):
    """Reasons of the controller's warnings. Learners add their own with `LearnerContext.warn`."""

    NEVER_CONTRIBUTED = "NeverContributed"
    """No update of this learner is in the model."""
    TASK_FAILED = "TaskFailed"
    """A learner could not train, for example because its code raised an exception or its weights became NaN."""
    UPDATE_REFUSED = "UpdateRefused"
    """The controller could not use a learner's update."""
    EVALUATION_FAILED = "EvaluationFailed"
    """A learner could not evaluate a version, so the metrics do not cover its examples."""
    POOLED_METRICS_INCOMPLETE = "PooledMetricsIncomplete"
    """A pooled metric lacks the examples of a learner that has withheld its sums, or whose sums were not finite."""
    MODEL_UNCHANGED = "ModelUnchanged"
    """After a round, learners received exactly the same model as before it."""
    TARGET_REACHED_UNTRAINED = "TargetReachedUntrained"
    """Version 0 met termination.targetMetric before any training."""
    BEST_VERSION_MISSING = "BestVersionMissing"
    """No version has the metric of evaluation.best, or the best one was deleted before that field was set."""
    VALUES_CLIPPED = "ValuesClipped"
    """Secure aggregation: a learner's update exceeded clippingRange."""
    DOMINANT_WEIGHT = "DominantWeight"
    """Secure aggregation: one learner had at least 90 % of the weight of a sum, which therefore hardly hides it."""
    WRONG_SHARE = "WrongShare"
    """Secure aggregation: a learner sent a wrong share, which was left out."""
    SETTINGS_CHANGED = "SettingsChanged"
    """Fixed fields differ from those of the archive or claim that is continued, or changed before version 0."""
    TENSORS_SKIPPED = "TensorsSkipped"
    """The file of spec.initialModel has tensors that the learners' model does not have."""
    TIED_TENSORS_SENT_TWICE = "TiedTensorsSentTwice"
    """Tied tensors are sent under each of their names, which changes what clipNorm, TopK or a robust rule computes."""
    TRACKING_FAILED = "TrackingFailed"
    """A tracker of spec.tracking lacks metrics. The controller keeps trying, and then removes this warning."""
    TOO_MANY_WARNINGS = "TooManyWarnings"
    """Learners have reported more warnings than the list holds."""
