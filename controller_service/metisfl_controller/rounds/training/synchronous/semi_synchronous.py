"""The SemiSynchronous protocol: all learners train for about as long as the slowest one.

    t_max = λ · max_k (time of one epoch of learner k)    batches_k = max(1, ⌊t_max / time per batch of learner k⌋)

(Stripelis, Thompson and Ambite 2022, arXiv 2102.02849). t_max and the number of batches for each learner are recomputed
every `recomputeEveryRounds` rounds from the latest timings. t_max never exceeds the spec's deadline, or else a day,
whatever speed a learner reports. A learner without timings trains for one epoch to measure them. This applies to all
learners in the first round, and again after a restart of the controller.
"""

import math
from collections.abc import Set

from metisfl.time_limits import HANG_SECONDS
from metisfl_controller.rounds.bookkeeping.participation import OpenRound
from metisfl_controller.rounds.plan import Plan
from metisfl_controller.rounds.policies.parameters import Pacing
from metisfl_controller.rounds.training.synchronous.quorum import Synchronous
from metisfl_controller.rounds.values.training_report import TrainingReport

_MAX_STEPS = 1_000_000_000
"""Maximum of `spec.training.steps`."""

_CLOCK_SECONDS = 1e-6
"""Lower limit for the time of a batch, whatever a learner reports."""


class SemiSynchronous(Synchronous):
    """Closes rounds as Synchronous does, and chooses the number of batches for each learner."""

    def __init__(self, plan: Plan) -> None:
        super().__init__(plan)
        self._batch_seconds: dict[str, float] = {}
        """Time per batch in each learner's last training."""
        self._epoch_batches: dict[str, int] = {}
        self._training_seconds: float | None = None
        """The time for which each learner should train: t_max in the module's docstring."""
        self._steps: dict[str, int] = {}
        self._computed_in_round = 0
        """The round in which the numbers of batches were computed."""

    def open(self, version: int, ready: Set[str], now: float) -> OpenRound:
        """Open a round, and compute the learners' numbers of batches from their timings if that is due."""
        opened = super().open(version, ready, now)
        timed_learners = ready & self._batch_seconds.keys()
        is_recomputation_due = opened.number - self._computed_in_round >= self._pacing.recompute_every
        if timed_learners and (self._training_seconds is None or is_recomputation_due):
            longest_epoch_seconds = max(map(self._epoch_seconds, timed_learners))
            self._training_seconds = min(self._pacing.lambda_ * longest_epoch_seconds, self._most_seconds)
            self._steps = {}
            self._computed_in_round = opened.number

        if self._training_seconds is not None:
            for learner in timed_learners - self._steps.keys():
                self._steps[learner] = self._steps_within(self._training_seconds, learner)
        return opened

    def steps(self, learner: str) -> int | None:
        return self._steps.get(learner)

    def delivered(self, learner: str, report: TrainingReport) -> None:
        self._batch_seconds[learner] = max(report.seconds / max(1, report.batches), _CLOCK_SECONDS)
        self._epoch_batches[learner] = math.ceil(report.examples / self._pacing.batch_size)

    @property
    def _pacing(self) -> Pacing:
        assert self.plan.pacing is not None
        return self.plan.pacing

    @property
    def _most_seconds(self) -> float:
        return HANG_SECONDS if self.plan.waits_for_work else self.plan.round_deadline

    def _epoch_seconds(self, learner: str) -> float:
        return self._batch_seconds[learner] * self._epoch_batches[learner]

    def _steps_within(self, seconds: float, learner: str) -> int:
        """Return how many batches a learner can train in `seconds`, from 1 to _MAX_STEPS."""
        # The tiny margin keeps the slowest learner's own epoch from being rounded down to one batch less.
        batches = math.floor(seconds / self._batch_seconds[learner] * (1 + 1e-9))
        return max(1, min(_MAX_STEPS, batches))
