"""`spec.evaluation.allLearners`: the settings with which unselected learners cannot evaluate between rounds."""

from metisfl.spec.conditions import equals
from metisfl.spec.constraint import Constraint, Setting
from metisfl.spec.overlap import OVERLAP
from metisfl.spec.privacy import DIFFERENTIAL_PRIVACY, MASKED_METRICS
from metisfl.spec.protocol import LATE_UPDATES

_ALL_LEARNERS = Setting("evaluation.allLearners", equals("evaluation.allLearners", True))
_STILL_TRAINING = "learners would still be training between the rounds"

CONSTRAINTS: tuple[Constraint, ...] = (
    _ALL_LEARNERS.excludes("lateUpdates NextRound", _STILL_TRAINING, LATE_UPDATES),
    _ALL_LEARNERS.excludes("protocol.synchronous.overlap", _STILL_TRAINING, OVERLAP),
    _ALL_LEARNERS.excludes(
        "privacy.secureAggregation.metrics Masked", "a total is made with the masks of a round", MASKED_METRICS
    ),
    _ALL_LEARNERS.excludes(
        "privacy.differentialPrivacy", "its budget does not cover these further evaluations", DIFFERENTIAL_PRIVACY
    ),
)
