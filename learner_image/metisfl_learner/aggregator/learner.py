"""A learner whose training is a round of its own controller, with a group of learners below it."""

import os
import time
import weakref
from pathlib import Path

from metisfl.api.requests import RequestedRoundDocument
from metisfl.api.transport import http_client
from metisfl.display.rows import total_usable_rows
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.variables import LearnerVariable as Variable
from metisfl.wire.input_names import InputNames
from metisfl.wire.rpc import AGGREGATOR
from metisfl_learner.aggregator.group import Group, GroupError, is_complete
from metisfl_learner.aggregator.group_controller import TIMEOUT_SECONDS, as_file, group_client
from metisfl_learner.aggregator.requests import evaluation_request, training_request
from metisfl_learner.aggregator.sums import GroupAnalyses, pass_statistics
from metisfl_learner.learner import (
    Capability,
    Evaluation,
    Learner,
    LearnerContext,
    Progress,
    TrainingResult,
    TrainingTask,
    Weights,
)
from metisfl_learner.privacy.budgets import is_behind
from metisfl_learner.tables.contribution import StatisticsNeeded


class Aggregator(Learner):
    """The learner that represents a group of learners in a parent federation (see `metisfl.federation.groups`).

    In each round, the parent gets one model from it, with the total number of the group's examples.
    """

    framework = AGGREGATOR
    supports = (Capability.PROXIMAL_TERM, Capability.PRIVATE_TRAINING)

    def __init__(self, context: LearnerContext) -> None:
        super().__init__(context)
        connections = http_client(TIMEOUT_SECONDS)
        self._controller = group_client(connections, *self._controller_files())
        # The client outlives this object if the constructor ends in order to wait for statistics.
        weakref.finalize(self._controller, connections.close)
        self._group = Group(self._controller, context)
        self._begun_task: Progress | None = None
        """Identifies the task whose round `evaluate_before_training` has started."""
        self._result: TrainingResult | None = None
        """The result of the round that `evaluate_before_training` has started.

        It is kept if another request has replaced that round in the group's controller.
        """
        self._is_record_checked = False

        if context.tables.analyses:
            raise StatisticsNeeded(GroupAnalyses(self._group))
        pass_statistics(self._group)
        status = self._group.wait_until_ready()
        self.train_examples = sum(learner.train_examples for learner in status.learners)
        # Report at least 1 while learners are missing. With 0, the parent would never ask the group to evaluate.
        self.test_examples = sum(learner.test_examples for learner in status.learners) or int(not is_complete(status))
        if is_complete(status):
            context.row_tally.of_group = total_usable_rows(status.learners)

        self._tensors = tensors = self._group.call(self._controller.tensors)
        self.ties = {**tensors.ties, **tensors.declared_ties}
        self.input_names = InputNames.from_json(tensors.input_names).lists

        # Declare the tensors as a FlowerLearner would if it were connected to the parent directly.
        all_trainable = context.earlier_layout or (context.all_trainable and "flower" in tensors.frameworks)
        untrained = set() if all_trainable else set(tensors.not_trainable)
        # A script with arrays declares no statistics if it is connected to such a parent itself.
        context.layouts.differ = context.all_trainable and "script" in tensors.frameworks and bool(untrained)
        self.not_trainable = {name for name, sent_as in tensors.sent_as.items() if sent_as in untrained}

        # Earlier releases removed a group's version 0 like any other old version.
        self.has_untrained_weights = any(model.version == 0 for model in self._group.call(self._controller.models))

    def _controller_files(self) -> tuple[Path, Path]:
        """Return the paths of the files with the address of the group's controller and with its API token."""
        return Path(os.environ[Variable.ENDPOINT_FILE]), Path(os.environ[Variable.API_TOKEN_FILE])

    # ---- the model

    def initial_weights(self) -> Weights:
        return self._weights(0 if self.has_untrained_weights else None)

    def frozen_weights(self) -> Weights:
        return self._frozen_tensors(self._group.model(sent_only=False)) if self._tensors.frozen else {}

    def load_frozen_weights(self, weights: Weights) -> None:
        """Give the frozen tensors to the group's controller, from which its learners fetch them with their next
        task."""
        self._group.call(lambda: self._controller.replace_frozen(as_file(self._frozen_tensors(weights))))

    def _weights(self, version: int | None) -> Weights:
        """Download a version of the group's model, or the newest for None. Tied tensors appear under all names."""
        arrays = self._group.model(version)
        return {name: arrays[sent_as] for name, sent_as in self._tensors.sent_as.items()}

    def _sent_tensors(self, weights: Weights) -> Weights:
        return {name: weights[name] for name in self._tensors.sent}

    def _frozen_tensors(self, weights: Weights) -> Weights:
        return {name: weights[name] for name in self._tensors.frozen}

    # ---- rounds

    def evaluate(self, weights: Weights) -> Evaluation:
        return self.evaluate_without_training(weights, Progress())

    def evaluate_without_training(self, weights: Weights, progress: Progress) -> Evaluation:
        request = evaluation_request(weights, progress.deadline, time.monotonic())
        return self._evaluation(self._group.run(request, self._sent_tensors(weights), progress))

    def evaluate_before_training(self, weights: Weights, task: TrainingTask) -> Evaluation:
        """Start the group's round. Its learners continue with their training after this has returned."""
        self._check_budget_record(task)
        self._begun_task = task.progress
        self._result = None
        request = training_request(self.context.federation_uid, weights, task, time.monotonic(), evaluate=True)
        group_round = self._group.run(request, self._sent_tensors(weights), task.progress, until_evaluated=True)
        if group_round.evaluate or group_round.evaluation is not None:
            return self._evaluation(group_round)
        # The round began without an evaluation, and the parent asks for one after a restart.
        self._result = self.train(weights, task)
        return self.evaluate_without_training(weights, task.progress)

    def train(self, weights: Weights, task: TrainingTask) -> TrainingResult:
        self._check_budget_record(task)
        request = training_request(self.context.federation_uid, weights, task, time.monotonic(), evaluate=False)

        is_new_task = task.progress is not self._begun_task
        earlier_result = self._result
        self._result = None
        if earlier_result is not None and not is_new_task:
            return earlier_result

        result = self._group.run(request, self._sent_tensors(weights), task.progress, repeat_failed=is_new_task).result
        if result is None:
            raise GroupError("the group's controller has evaluated the model and not trained it")
        self.context.logger.info(
            "round %d: %d learners trained on %d examples", task.round, result.contributors, result.examples
        )

        privacy_spent = None
        if result.epsilon is not None:
            privacy_spent = pb.PrivacySpent(
                epsilon=result.epsilon, divergences=result.divergences, noise_multipliers=result.noise_multipliers
            )
        return TrainingResult(
            self._weights(result.version),
            examples=result.examples,
            batches=result.batches,
            metrics=result.metrics,
            epochs=float(task.epochs),
            metric_examples=result.metric_examples,
            used_examples=result.used_examples,
            privacy_spent=privacy_spent,
        )

    def _check_budget_record(self, task: TrainingTask) -> None:
        """Warn if the group's record of its privacy budget is behind what the parent knows. This is checked only once.

        A learner without any record starts from the parent's figure. That does not help a learner with an outdated copy
        of its record, and the parent's figure does not cover held-out rows.
        """
        if self._is_record_checked:
            return
        self._is_record_checked = True

        plan = task.privacy_plan
        if plan is None or not (plan.reported_epsilon or plan.has_unreported):
            return
        privacy = self._group.call(self._controller.federation).privacy
        if not privacy:
            return

        if plan.has_unreported and not privacy.epsilon:
            self.context.warn("BudgetRecordLost", "the group has lost track of a training that it may have begun")
        elif is_behind(privacy.epsilon, plan.reported_epsilon) and (privacy.epsilon or "metrics" in privacy.covers):
            self.context.warn("BudgetRecordLost", "the group has counted less ε than this aggregator has reported")

    def federation_ended(self, reason: str) -> None:
        self._group.end(reason)

    def _evaluation(self, group_round: RequestedRoundDocument) -> Evaluation:
        """Return the metrics of the group's round as an Evaluation, which has no metrics if the round has none."""
        if (means := group_round.evaluation) is None:
            return Evaluation(max(1, self.test_examples), {})
        return Evaluation(
            means.examples,
            means.metrics,
            metric_examples=means.metric_examples,
            metric_tokens=means.metric_tokens,
            sums=means.sums,
        )
