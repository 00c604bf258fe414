"""A learner whose training is a round of its own controller, with a group of learners below it."""

from __future__ import annotations

import os
import time
from collections.abc import Callable
from pathlib import Path

import xxhash

from metisfl.api import FederationState
from metisfl.api.requests import EndRequest, RequestedRoundDocument, RoundRequest
from metisfl.api.transport import ControllerApiError, StatusError, http_client
from metisfl.variables import LearnerVariable as Variable
from metisfl.wire.rpc import AGGREGATOR
from metisfl.wire.training import TrainingSettings
from metisfl_learner.aggregator.group_controller import TIMEOUT_SECONDS, as_file, group_client, read_model
from metisfl_learner.learner import (
    Capability,
    Evaluation,
    Learner,
    LearnerContext,
    Progress,
    TaskCancelled,
    TrainingResult,
    TrainingTask,
    Weights,
)
from metisfl_learner.user_code.checks import DivergedError

LONGEST_PAUSE = 0.5
"""Seconds between two looks at the group's round. They are shorter at first, so that short rounds are not prolonged."""

SILENT_SECONDS = 300.0
"""How long the group's controller may not answer before its round is given up."""

TOLD_EVERY = 30.0
"""Seconds between two lines in the log about what is waited for."""


class RoundFailedError(DivergedError):
    """The group's round has no result; another one may have."""


class Aggregator(Learner):
    """See `metisfl.federation.groups`. The parent gets one model for each round, with the sum of the examples."""

    framework = AGGREGATOR
    supports = (Capability.PROXIMAL_TERM,)

    def __init__(self, context: LearnerContext) -> None:
        super().__init__(context)
        endpoints, token = (Path(os.environ[name]) for name in (Variable.ENDPOINT_FILE, Variable.API_TOKEN_FILE))
        self._controller = group_client(http_client(TIMEOUT_SECONDS), endpoints, token)
        self._wait("the group's first model", self._has_model)
        document, tensors = self._controller.federation(), self._controller.tensors()
        self.train_examples = sum(learner.train_examples for learner in document.learners)
        self.test_examples = sum(learner.test_examples for learner in document.learners)
        self.ties = tensors.ties
        self._sent, self._frozen = tensors.sent, tensors.frozen
        second = {name: first for name, first in tensors.ties.items() if first in tensors.sent}
        self._names = [*self._sent, *second]
        """Of the tensors that rounds change, tied ones under both names."""
        unchanged = set(tensors.not_trainable)
        self.not_trainable = {name for name in self._names if second.get(name, name) in unchanged}

    def _has_model(self) -> bool:
        return self._controller.federation().global_model is not None

    def _wait(self, what: str, condition: Callable[[], bool]) -> None:
        """The session goes on meanwhile, and the process can be ended."""
        told = time.monotonic()
        while True:
            try:
                if condition():
                    return
                state = self._controller.federation().message
            except ControllerApiError as error:
                state = f"its controller does not answer yet ({type(error).__name__})"
            if time.monotonic() - told > TOLD_EVERY:
                told = time.monotonic()
                self.context.logger.info("waiting for %s: %s", what, state)
            time.sleep(LONGEST_PAUSE / 5)

    # ---- the model

    def _model(self, version: int | None = None) -> Weights:
        return read_model(self._controller.open_model(version), self.context.state_dir)

    def initial_weights(self) -> Weights:
        arrays = self._model()
        return {name: arrays[name] for name in self._names}

    def frozen_weights(self) -> Weights:
        if not self._frozen:
            return {}
        arrays = self._model()
        return {name: arrays[name] for name in self._frozen}

    def load_frozen_weights(self, weights: Weights) -> None:
        raise RuntimeError(
            "the frozen tensors of this group's learners have other values than the federation's: have all learners "
            "load the same pretrained model"
        )

    # ---- rounds

    def evaluate(self, weights: Weights) -> Evaluation:
        asked = RoundRequest(id=f"evaluate/{_digest(weights)}", train=False)
        return self._evaluation(self._follow(asked, weights, Progress(), lambda found: found.ended))

    def evaluate_before_training(self, weights: Weights, task: TrainingTask) -> Evaluation:
        """The round begins, and the learners go on with their training."""
        asked = self._request(weights, task, evaluate=True)
        return self._evaluation(
            self._follow(asked, weights, task.progress, lambda found: found.ended or found.evaluation is not None)
        )

    def train(self, weights: Weights, task: TrainingTask) -> TrainingResult:
        asked = self._request(weights, task, evaluate=False)
        found = self._follow(asked, weights, task.progress, lambda found: found.ended).result
        if found is None:
            raise RoundFailedError("the group's controller has evaluated the model and not trained it")
        self.context.logger.info(
            "round %d: %d learners trained on %d examples", task.round, found.contributors, found.examples
        )
        arrays = self._model(found.version)
        return TrainingResult(
            {name: arrays[name] for name in self._names},
            examples=found.examples,
            batches=found.batches,
            metrics=found.metrics,
            epochs=float(task.epochs),
        )

    def federation_ended(self, reason: str) -> None:
        self._controller.end(
            EndRequest(complete=reason.startswith(FederationState.COMPLETE), message=reason.partition(": ")[2])
        )

    def _request(self, weights: Weights, task: TrainingTask, *, evaluate: bool) -> RoundRequest:
        # The id is the same for both calls, and after a restart of this process.
        return training_request(
            f"{self.context.federation_uid}/{task.round}/{_digest(weights)}", task, evaluate=evaluate
        )

    def _evaluation(self, found: RequestedRoundDocument) -> Evaluation:
        if found.evaluation is None:
            return Evaluation(max(1, self.test_examples), {})
        return Evaluation(found.evaluation.examples, found.evaluation.metrics)

    def _follow(
        self,
        asked: RoundRequest,
        weights: Weights,
        progress: Progress,
        done: Callable[[RequestedRoundDocument], bool],
    ) -> RequestedRoundDocument:
        """Have the round made, unless it is under way, and wait until it is `done`. Raises RoundFailedError and
        TaskCancelled."""
        pause, heard, again = 0.01, time.monotonic(), True
        while True:
            try:
                found = self._controller.requested_round()
                # One that has failed is made again once the parent asks again.
                if found is None or found.id != asked.id or (found.message and again):
                    found = self._controller.request_round(asked, as_file({name: weights[name] for name in self._sent}))
            except StatusError as error:
                raise RoundFailedError(f"the group's controller has refused the round: {error}") from error
            except ControllerApiError as error:
                # It starts again, and goes on with the round.
                if time.monotonic() - heard > SILENT_SECONDS:
                    raise RoundFailedError(f"the group's controller does not answer: {error}") from error
            else:
                heard, again = time.monotonic(), False
                if found.message:
                    raise RoundFailedError(f"the group's round has failed: {found.message}")
                if done(found):
                    return found
                progress.fraction = found.contributions / max(1, found.participants)
            if progress.cancelled:
                raise TaskCancelled
            time.sleep(pause)
            pause = min(1.2 * pause, LONGEST_PAUSE)


def training_request(request_id: str, task: TrainingTask, *, evaluate: bool) -> RoundRequest:
    """The request that passes a task of the parent on to the group."""
    return RoundRequest(
        id=request_id,
        evaluate=evaluate,
        deadline_seconds=None if task.deadline is None else max(task.deadline - time.monotonic(), 1.0),
        round=task.round,
        **TrainingSettings.of(task).arguments(),
    )


def _digest(weights: Weights) -> str:
    digest = xxhash.xxh3_128()
    for name, array in weights.items():
        digest.update(name.encode())
        digest.update(array.data)
    return digest.hexdigest()
