"""Reasons that the controller reports in its documents and in the conditions Progressing, Complete and Failed."""

from __future__ import annotations

from enum import StrEnum


class RunReason(StrEnum):
    """Why a run waits or has ended."""

    LEARNERS_MISSING = "LearnersMissing"
    """Fewer learners are ready than a round needs."""
    PAUSED = "Paused"
    """A user has paused the run; the next round begins when it is resumed."""
    DELIVERING_MODEL = "DeliveringModel"
    """Training has ended, and the published model is being copied to spec.output."""
    STOPPED = "Stopped"
    """A user has stopped the run before its end."""
    PARENT_ENDED = "ParentEnded"
    """The federation that this one is a group of has ended (spec.parent)."""
    MAX_ROUNDS_REACHED = "MaxRoundsReached"
    """termination.maxRounds rounds have been committed."""
    MAX_DURATION_REACHED = "MaxDurationReached"
    """termination.maxDurationSeconds have passed since the first round began."""
    TARGET_METRIC_REACHED = "TargetMetricReached"
    """Model versions have met termination.targetMetric."""
    PLATEAU = "Plateau"
    """termination.plateau: the metric has not improved for the given number of versions."""
    QUORUM_NOT_REACHED = "QuorumNotReached"
    """Too few learners of a round delivered an update, in all attempts that the protocol allows."""
    NO_UPDATES = "NoUpdates"
    """With protocol Asynchronous, no learner delivered an update within the allowed number of deadlines."""
    LEARNERS_FAILED = "LearnersFailed"
    """Every learner's code failed before any update had arrived."""
    TOO_FEW_LEARNERS = "TooFewLearners"
    """termination.tooFewLearnersSeconds have passed with fewer learners than a round needs."""
    INITIAL_MODEL_FAILED = "InitialModelFailed"
    """No learner could provide the initial model, or the one in spec.initialModel cannot be used."""
    AGGREGATION_FAILED = "AggregationFailed"
    """The updates of a round could not be aggregated."""
    SELECTION_FAILED = "SelectionFailed"
    """The class in selection.custom raised an exception, or returned an unusable result."""
    SECURE_AGGREGATION_FAILED = "SecureAggregationFailed"
    """The sum of a round's masked updates could not be opened."""
