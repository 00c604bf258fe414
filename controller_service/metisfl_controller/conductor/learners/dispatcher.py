"""Completes the state machine's tasks with what the other parts know, and sends them to learners."""

from dataclasses import dataclass

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl_controller.clock import Clock
from metisfl_controller.conductor.instructions import Instructions
from metisfl_controller.conductor.learners.connections import Connections
from metisfl_controller.conductor.learners.member_examples import member_examples
from metisfl_controller.conductor.learners.task_messages import task_message, uncertain_settings
from metisfl_controller.conductor.privacy.spending import PrivacyAccount
from metisfl_controller.conductor.requests.round_requests import RoundRequests
from metisfl_controller.conductor.specs import Specs
from metisfl_controller.conductor.versions.upload_validation import UploadValidator
from metisfl_controller.rounds import messages as m
from metisfl_controller.rounds.machine import Machine
from metisfl_controller.rounds.values.tasks import Kind, TaskId
from metisfl_controller.state.parts.membership import Membership
from metisfl_controller.state.parts.model_format import ModelFormat


@dataclass(eq=False, kw_only=True)
class Dispatcher:
    """Executes the commands that tell a learner to work, to discard a result, or to wait."""

    specs: Specs
    machine: Machine
    model_format: ModelFormat
    membership: Membership
    connections: Connections
    validator: UploadValidator
    privacy: PrivacyAccount
    requests: RoundRequests
    instructions: Instructions
    clock: Clock

    def send_task(self, command: m.Dispatch) -> None:
        """Send a task to initialise, train or evaluate."""
        task = command.task
        message = task_message(command, self.specs.in_effect(), self.clock())
        message.uncommitted.extend(self.validator.uncommitted(task.learner))
        if task.kind is Kind.TRAIN:
            message.uncertain_settings.extend(uncertain_settings(self.specs.configuration.federation))
            message.gradient_step = self.machine.stages.step_rate is not None
            self._add_privacy_plan(message, task)
        if command.evaluate:
            message.masks_losses = self.machine.loss_masking.covers(task.base_version, self.machine.plan)
            self.privacy.evaluates(task.base_version, task.learner)
        self.requests.fill(message, task.kind)
        if task.kind is Kind.INITIALISE:
            message.without_ties = True
        else:
            self.model_format.tell(message)
        if self.instructions.add_to(message, task.learner):
            self.connections.send(task.learner, message)

    def send_discard(self, learner: str, task_id: str, reason: str) -> None:
        self.connections.send(learner, pb.Task(task_id=task_id, kind=pb.TASK_KIND_DISCARD, reason=reason))

    def send_wait(self, learner: str, reason: str) -> None:
        self.connections.send(learner, pb.Task(kind=pb.TASK_KIND_WAIT, reason=reason))

    def _add_privacy_plan(self, message: pb.Task, task: TaskId) -> None:
        spec = self.specs.in_effect()
        self.privacy.fill(message, task.learner, spec.termination.max_rounds, self.connections.has_stream)
        if self.privacy.shared is not None:
            step = self.privacy.shared.of(task, spec, self.privacy.spent, self._planned_examples)
            message.privacy.shared.CopyFrom(step.message())

    def _planned_examples(self) -> int:
        """Count the examples that a step with shared noise samples. A member that is away still counts, because the
        others would otherwise be sampled at a higher rate, which needs more noise."""
        registry = self.connections.registry
        if self.machine.plan.selects_all:
            return sum(member_examples(self.machine.plan, registry, self.membership).values())
        learners = registry.learners
        return sum(learners[name].train_examples for name in self.machine.participants if name in learners)
