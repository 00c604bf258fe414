"""The steps of a task: begin, evaluate, charge and train.

The session, the simulator and `metisfl check` all run these steps, and none calls the learner's code in its own way.
A simulation or a check therefore trains exactly as a site does, and whatever a task sends has passed the site's gate.
For the same reason, the steps know nothing of connections: they get a model, and return messages.

The order has reasons. `begin` comes before the download, so that a task which the policy refuses costs no transfer.
The received version is evaluated before the training, because that is the model which all sites share, and its metrics
then count even if the update comes too late. Privacy is charged before the training, so that a repeated or cancelled
task cannot be had for free.

The steps block, and the user's code may run for hours. So the session calls them in a thread of their own, and keeps
sending heartbeats. A thread cannot be killed, so a task ends early only when its code next reports to `Progress`.
"""

from collections.abc import Callable, Iterable
from dataclasses import dataclass, field, replace
from functools import cache, partial

from metisfl.logs import ContextLogger
from metisfl.metrics.pooled import CONFUSION_MATRIX
from metisfl.metrics.private import NOISY_COUNTS
from metisfl.metrics.validation import Outcomes
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.schemes import Scheme
from metisfl.shared_noise import SharedStep
from metisfl.sites.gains import keep_outcomes
from metisfl.wire.layout import Buffer, aligned_zeros
from metisfl.wire.rpc import AGGREGATOR
from metisfl_learner.context.usage import Usage
from metisfl_learner.exits import ExitCode, FatalError
from metisfl_learner.learner import Progress, TaskCancelled
from metisfl_learner.privacy.budgets import ChargedSteps
from metisfl_learner.privacy.gate import Gate
from metisfl_learner.privacy.protection import model_digest
from metisfl_learner.private_training import PrivateTraining
from metisfl_learner.script.learner import ScriptLearner
from metisfl_learner.tasks import execution
from metisfl_learner.tasks.execution import PreparedLearner
from metisfl_learner.tasks.second_attempt import with_second_attempt
from metisfl_learner.updates.results import ReceivedModel, Result, Trained
from metisfl_learner.user_code.checks import own_metrics


def admit(prepared: PreparedLearner, gate: Gate) -> PreparedLearner:
    """Check a new learner against the site's policy, and return it ready to take part.

    If it keeps a copy of its initial weights, that is replaced by the copy of this process's first instance, which
    cannot have been trained. Raises PolicyError if the policy does not let it take part with its data.
    """
    if not prepared.context.evaluator:
        gate.accept_examples(prepared.description.train_examples, prepared.description.training_persons)
        if isinstance(prepared.learner, ScriptLearner):
            gate.accept_script(prepared.learner.smallest_batch)
    if prepared.untrained is None:
        return prepared
    first_weights = gate.safeguards.first_weights(prepared.description.layout, prepared.untrained)
    return replace(prepared, untrained=first_weights)


@dataclass(frozen=True)
class PaidTraining:
    """A training whose privacy cost has been charged: its DP-SGD steps, and the total that the learner has spent."""

    privacy: PrivateTraining
    spent: pb.PrivacySpent
    used_examples: int
    """The number of rows that the steps count as."""


@dataclass(frozen=True)
class TaskSteps:
    """Performs the steps of one task, each checked by the site's gate.

    The methods are listed in the order in which they are called. They block, and raise LearnerError, FatalError and
    TaskCancelled. `initialise`, `evaluate`, `train` and `fit` run the learner's code, so they belong in its thread.
    """

    task: pb.Task
    prepared: PreparedLearner
    gate: Gate
    log: ContextLogger
    progress: Progress = field(default_factory=Progress)

    def run[T](self, step: Callable[[], T]) -> T:
        """Call a step in the learner's thread, and pass what the learner reports to its context on to `progress`."""
        with self.prepared.context.reporter.to(self.progress, hides_fraction=self.gate.hides_fractions):
            return step()

    def begin(self) -> None:
        """Check and record the task, before anything is downloaded for it. `evaluate` does that for evaluations."""
        match self.task.kind:
            case pb.TASK_KIND_INITIALISE:
                self.gate.begin_initialising()
            case pb.TASK_KIND_TRAIN:
                self.gate.begin_training(self.task, self.log)
            case pb.TASK_KIND_MERGE:
                self.gate.begin_merging(self.task)

    def initialise(self) -> Result:
        """Return the learner's own initial weights, as version 0."""
        self.log.info("creating the initial model")
        statistics = self.prepared.learner._model_statistics
        # A learner that must leave version 0 to another one needs no consent.
        is_sent = self.prepared.learner.has_untrained_weights
        unfitted = self.gate.release_model_statistics(statistics) if statistics and is_sent else ()
        return execution.initialise(self.prepared, self.task, unfitted)

    def evaluate(self, model: Buffer) -> pb.Evaluation:
        """Evaluate a version of the model, and return those of its metrics that may be sent."""
        context = self.prepared.context
        transport = self.prepared.encoder.transport
        self.gate.begin_evaluation(self.task)

        outcomes: list[Outcomes] = []
        parts = 2 if self.task.local_baseline else 1
        self.progress.begin(0, parts)
        if self.gate.private_metrics and self.prepared.learner.framework != AGGREGATOR:
            evaluation = self._private_evaluation(model)
        elif not self.prepared.description.test_examples:
            # The learner's code is not called, so the checksum for a second attempt is not needed.
            evaluation = execution.evaluate(self.prepared, self.task, model)
        else:
            evaluate = partial(execution.evaluate, self.prepared, self.task, model, self.progress, outcomes.append)
            evaluation = with_second_attempt(evaluate, self.prepared, model, self.progress)
        if evaluation.examples and self._has_baseline():
            self.progress.begin(1, parts)
            evaluation.local_baseline.extend(self.prepared.baseline.evaluate())
            if outcomes and (alone := self.prepared.baseline.outcomes) and context.state_dir:
                keep_outcomes(context.state_dir, self.task.model_version, outcomes[-1], alone)

        self.log.info("version %d: %s", self.task.model_version, _describe_metrics(evaluation))
        self.gate.own_metrics.add(context.federation_uid, evaluation)
        self._warn_of_undefined("evaluate()", evaluation.undefined_metrics)

        # With sites, the histograms that arrive are the coordinator's own, or a steward has permitted them.
        protected = context.private_training or not (transport.scheme.facts.readable_updates or context.has_sites)
        description = self.prepared.description
        digest = cache(partial(model_digest, self.task.frozen_sha256, model, self.prepared.layout))
        self.gate.release_evaluation(
            evaluation,
            context.warn,
            protected=protected,
            persons=description.held_out_persons,
            rows=description.persons.test.rows if description.persons else 0,
            model_digest=digest,
            masks_losses=self.task.masks_losses,
            count_events=self.prepared.learner._count_events if context.has_sites and evaluation.examples else None,
        )
        if outcomes:
            self.gate.release_validation(evaluation, outcomes[-1], digest)
        sent = evaluation.held.sizes if self.gate.masks_metrics else [sums.name for sums in evaluation.sums]
        if context.tables.persons_not_counted and CONFUSION_MATRIX in sent:
            context.warn(
                "PersonsNotCounted",
                "held-out persons have several rows, and are not in the federation's exact statistics, so a cell of "
                "the confusion matrix can be that of fewer than table.minCount persons; review it before publishing",
            )
        evaluation.model = self.task.instruction.model
        return evaluation

    def charge(self) -> PaidTraining | None:
        """Charge the privacy budget for the training that begins now, and return its steps.

        Returns None without differential privacy, and for an aggregator, whose learners are charged instead. Raises
        OutOfBudgetError.
        """
        prepared = self.prepared
        budget = self.gate.budget
        if budget is None or prepared.learner.framework == AGGREGATOR:
            return None

        examples = prepared.description.train_examples
        persons = prepared.description.persons
        assert budget.persons == (persons is not None)
        rate, count = execution.private_steps(prepared, self.task)
        steps = ChargedSteps.of(self.task, rate, count)
        if budget.colluders:
            steps = steps.of_shared(_shared_step(self.task))

        used_examples = self.gate.begin_private_steps(steps, examples)
        charge = self.gate.charge(self.task, steps, prepared.context)

        privacy = PrivateTraining(
            examples=examples,
            sampling_rate=steps.rate,
            steps=count,
            clip_norm=budget.clip_norm,
            noise_multiplier=charge.noise_multiplier,
            persons=persons.train if persons else None,
            shared=steps.shared,
        )
        return PaidTraining(privacy, charge.spent, used_examples)

    def train(
        self, received: ReceivedModel, paid: PaidTraining | None, allocate: Callable[[int], Buffer] = aligned_zeros
    ) -> Result:
        """Train the model, and return its upload."""
        return self.encode(self.fit(received, paid, allocate), received)

    @property
    def may_overwrite_received(self) -> bool:
        """Whether nothing needs the received model after the training, so that the trained one can take its memory."""
        prepared = self.prepared
        transport = prepared.encoder.transport
        is_sent_whole = transport.scheme is Scheme.CLEAR and not transport.updates and not transport.control
        is_compared = prepared.context.private_training or not self.gate.allows_fine_tuning
        # Other learners may have kept the received arrays, or may return them.
        return is_sent_whole and not is_compared and prepared.learner._only_reads_weights

    def fit(
        self, received: ReceivedModel, paid: PaidTraining | None, allocate: Callable[[int], Buffer] = aligned_zeros
    ) -> Trained:
        """Train, and return the model with as much of its report as may be sent. `allocate` provides the model's
        buffer."""
        task = self.task
        prepared = self.prepared
        progress = self.progress
        release_rows = partial(self.gate.release_rows, task, warn=prepared.context.warn)

        if self._has_baseline():
            progress.begin(0, parts=2)
            baseline_usage = self.gate.usage()
            execution.train_baseline(
                prepared, task, received, progress, usage=baseline_usage, check=lambda: release_rows(baseline_usage)
            )
            progress.begin(1, parts=2)
        if progress.cancelled:
            raise TaskCancelled

        if paid is None:
            fit = partial(self._fit_and_count_rows, received, allocate)
            # A learner may load the weights only in `evaluate_before_training`. The repeated metrics are not sent.
            evaluate = partial(execution.evaluate, prepared, task, received.model, progress) if task.evaluate else None
            trained, usage = with_second_attempt(fit, prepared, received.model, progress, preceding=evaluate)
        else:
            # The charge covers one attempt. Its samples are secret, so their rows are not counted.
            trained = execution.fit(prepared, task, received, progress, privacy=paid.privacy, allocate=allocate)
            usage = None

        if not (self.gate.allows_fine_tuning or execution.changes_only_head(prepared, received.model, trained.model)):
            self.gate.check_fine_tuning()

        report = trained.report
        if paid is not None:
            report.privacy.CopyFrom(paid.spent)
        self.log.info("trained %d batches of %d examples in %.2f s", report.batches, report.examples, report.seconds)
        self._warn_of_undefined("train()", report.undefined_metrics)

        if prepared.learner.framework == AGGREGATOR:
            self.gate.release_group_rows(task, report.used_examples, prepared.context.warn)
        else:
            report.used_examples = release_rows(usage) if paid is None else paid.used_examples
        self.gate.release_update(report, prepared.context.warn, prepared.description.training_persons)
        return trained

    def encode(self, trained: Trained, received: ReceivedModel) -> Result:
        """Return the upload for a model of `fit`, which this may overwrite."""
        return execution.encode(self.prepared, self.task, trained, received)

    def _fit_and_count_rows(
        self, received: ReceivedModel, allocate: Callable[[int], Buffer]
    ) -> tuple[Trained, Usage | None]:
        """Make one attempt at training, and return the model with a new count of the rows that it has used."""
        usage = self.gate.usage()
        return execution.fit(self.prepared, self.task, received, self.progress, allocate=allocate, usage=usage), usage

    def _private_evaluation(self, model: Buffer) -> pb.Evaluation:
        """Return an evaluation that has only a noisy histogram, or no sums if the gate withholds it."""
        task = self.task
        prepared = self.prepared
        examples = prepared.description.test_examples
        histogram = partial(execution.histogram, prepared, task, model, self.progress)
        limit = prepared.context.tables.error_limit
        sums = self.gate.release_histogram(model, examples, histogram, prepared.context.warn, limit) if examples else []
        return pb.Evaluation(task_id=task.task_id, model_version=task.model_version, examples=examples, sums=sums)

    def _has_baseline(self) -> bool:
        """Return whether the task asks for a local baseline and this learner can train one. Warns if it cannot."""
        if self.task.local_baseline and not self.gate.allows_baseline:
            message = "a local baseline has no noise, so with differential privacy this learner trains none"
            self.prepared.context.warn("BaselineWithheld", message)
            return False
        if self.task.local_baseline and isinstance(self.prepared.learner, ScriptLearner):
            message = "a local baseline would start the script twice, so this learner trains none"
            self.prepared.context.warn("BaselineWithheld", message)
            return False
        if self.task.local_baseline and self.task.instruction.values:
            message = "the rule's values can carry what other sites have learnt, so this learner trains no baseline"
            self.prepared.context.warn("BaselineWithheld", message)
            return False
        return self.task.local_baseline

    def _warn_of_undefined(self, source: str, names: Iterable[str]) -> None:
        for name in names:
            self.log.warning(
                "%s returned metric '%s' as nan or infinity: it is omitted from the federation's mean. Some metrics "
                "are not defined on some data, such as an AUC where all examples are of one class. A loss can be nan "
                "because the model has no output for one of the labels",
                source,
                name,
            )


def _shared_step(task: pb.Task) -> SharedStep:
    """Return the step with shared noise that the task asks for. Raises FatalError if it is invalid."""
    try:
        if task.training.steps != 1:
            raise ValueError("a task with shared noise has one step")
        return SharedStep.of(task.privacy.shared)
    except ValueError as error:
        raise FatalError(ExitCode.REFUSED, f"the controller's task is invalid: {error}") from error


def _describe_metrics(evaluation: pb.Evaluation) -> str:
    values = ", ".join(f"{name} {value:.4f}" for name, value in own_metrics(evaluation).items())
    if any(sums.name == NOISY_COUNTS for sums in evaluation.sums):
        values = "a histogram with noise"
    return f"{values or 'no metrics'} on {evaluation.examples} held-out examples"
