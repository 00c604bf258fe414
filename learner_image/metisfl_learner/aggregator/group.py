"""An aggregator's group: waits for its learners, has its controller run rounds, and fetches their models."""

import itertools
import time
from collections.abc import Callable
from dataclasses import dataclass
from http import HTTPStatus

from metisfl.api import FederationDocument, FederationState
from metisfl.api.client import ControllerClient
from metisfl.api.requests import EndRequest, RequestedRoundDocument, RoundRequest
from metisfl.api.transport import ControllerApiError, Response, StatusError
from metisfl.backoff import Backoff
from metisfl.time_limits import LONG_WORK_SECONDS, RECONNECT_SECONDS
from metisfl_learner.aggregator.group_controller import as_file, read_model
from metisfl_learner.aggregator.warnings import forward_warnings
from metisfl_learner.learner import LearnerContext, Progress, TaskCancelled, Weights
from metisfl_learner.user_code.checks import DivergedError, OutOfBudgetError

POLLING = Backoff(0.01, 0.25, factor=1.2)
"""The intervals between requests. They are short at first, so that short rounds are not prolonged."""

SILENT_SECONDS = RECONNECT_SECONDS
"""How long the group's controller may not respond before a task fails."""

GATHER_SECONDS = 15.0
"""How long to wait for the other learners after the first has returned to a restarted controller."""

LOG_SECONDS = 30.0
"""Interval of log lines while the group is not ready."""


class GroupError(DivergedError):
    """The group has no result for this task. It may have one for the next."""


@dataclass(frozen=True)
class Group:
    """The group of learners below an aggregator. All methods block, continue after a restart of its controller, and
    raise GroupError."""

    controller: ControllerClient[Response]
    context: LearnerContext

    def wait_until_ready(self) -> FederationDocument:
        """Wait until the group has a model and knows the sizes of its learners' data, and return its status.

        A restarted controller knows these sizes only when the learners have joined again. This method has no time limit
        of its own: the parent's limits for learners to become ready apply.
        """
        logged_at = last_empty_at = time.monotonic()
        while True:
            status = self.call(self.controller.federation)
            now = time.monotonic()
            if status.state is FederationState.FAILED and status.global_model is None:
                raise GroupError(f"the group has failed before it had a model: {status.message}")

            has_examples = any(learner.train_examples for learner in status.learners)
            has_waited_enough = now - last_empty_at >= GATHER_SECONDS
            # A new controller has already waited for late learners before it created version 0.
            is_new_controller = status.incarnation == 1
            if status.global_model is None or not has_examples:
                last_empty_at = now
            elif is_complete(status) or is_new_controller or has_waited_enough:
                forward_warnings(status.warnings, self.context.warnings)
                return status

            if now - logged_at > LOG_SECONDS:
                logged_at = now
                self.context.logger.info("waiting for the group's learners: %s", status.message)
            time.sleep(POLLING.longest / 2)

    def model(self, version: int | None = None, *, sent_only: bool = True) -> Weights:
        """Download a version of the group's model, by default the newest.

        With `sent_only`, frozen tensors and the second names of tied tensors may be left out.
        """
        folder = self.context.state_dir
        return self.call(lambda: read_model(self.controller.open_model(version, sent_only=sent_only), folder))

    def run(
        self,
        request: RoundRequest,
        weights: Weights,
        progress: Progress,
        *,
        until_evaluated: bool = False,
        repeat_failed: bool = True,
    ) -> RequestedRoundDocument:
        """Start a round of the group unless its controller already has it, and return the round when it has ended.

        With `until_evaluated`, return as soon as the metrics of `weights` are known. With `repeat_failed`, start the
        round again if it failed before this call. Raises GroupError, TaskCancelled and OutOfBudgetError.
        """

        def poll() -> RequestedRoundDocument:
            current = self.controller.requested_round()
            # Only a failed round has a message.
            if current is None or current.id != request.id or (current.message and repeat_failed):
                return self.controller.request_round(request, as_file(weights))
            return current

        polls = itertools.count()
        began_at = time.monotonic()
        while True:
            group_round = self.call(poll, progress)
            repeat_failed = False
            if group_round.ended or group_round.working or group_round.warnings:
                forward_warnings(group_round.warnings, self.context.warnings)

            if until_evaluated and group_round.evaluation is not None:
                return group_round
            if group_round.budget_spent:
                raise OutOfBudgetError(group_round.message)
            if group_round.message:
                raise GroupError(f"the group's round has failed: {group_round.message}")
            if group_round.ended:
                return group_round

            progress.fraction = _fraction(group_round, time.monotonic() - began_at)
            if group_round.working:
                progress.advance()
            time.sleep(POLLING.delay(next(polls)))

    def end(self, reason: str) -> None:
        """End the group's federation, because that of its parent has ended for this reason."""
        _, _, message = reason.partition(": ")
        request = EndRequest(complete=reason.startswith(FederationState.COMPLETE), message=message)
        self.call(lambda: self.controller.end(request))

    def call[T](self, request: Callable[[], T], progress: Progress | None = None) -> T:
        """Repeat a request to the controller until it responds. Raises TaskCancelled if `progress` is cancelled."""
        deadline = time.monotonic() + SILENT_SECONDS
        retries = itertools.count()
        while progress is None or not progress.cancelled:
            try:
                return request()
            except ControllerApiError as error:
                # The token may have been replaced during the request.
                if isinstance(error, StatusError) and error.status != HTTPStatus.UNAUTHORIZED:
                    raise GroupError(f"the group's controller has refused a request: {error}") from error
                if time.monotonic() > deadline:
                    raise GroupError(f"the group's controller does not respond: {error}") from error
            time.sleep(POLLING.delay(next(retries)))
        raise TaskCancelled


def _fraction(group_round: RequestedRoundDocument, seconds: float) -> float:
    """Return how far a round is after so many seconds. In a long one, that depends only on the slowest learner."""
    if group_round.seconds_left is not None:
        return seconds / (seconds + group_round.seconds_left)
    if seconds > LONG_WORK_SECONDS / 2:  # The parent is about to estimate the remaining time from the fraction.
        return 0.0
    return group_round.contributions / max(1, group_round.participants)


def is_complete(status: FederationDocument) -> bool:
    """Return whether all expected learners have reported the sizes of their data."""
    return sum(learner.train_examples > 0 for learner in status.learners) >= status.desired_learners
