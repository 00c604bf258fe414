"""Creates a learner, calls its code, and checks the results. `steps` adds the site's gate to these calls."""

import math
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from pathlib import Path
from typing import Any, BinaryIO

import numpy as np
import threadpoolctl

from metisfl.logs import ContextLogger
from metisfl.metrics.private import PREDICTIONS, Predictions
from metisfl.metrics.validation import Outcomes
from metisfl.project import frozen_imports
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.wire.codecs import CodecError
from metisfl.wire.layout import Buffer, Layout, LayoutError, aligned_zeros
from metisfl.wire.rpc import AGGREGATOR
from metisfl.wire.tensor_files import mapped
from metisfl.wire.training import TrainingSettings
from metisfl.wire.transport import LOSSLESS, Transport
from metisfl.wire.unsent import FrozenSection
from metisfl.wire.values import decode_values
from metisfl_learner.checks.advice import advise
from metisfl_learner.checks.example_sets.comparison import compare_train_and_test
from metisfl_learner.checks.example_sets.description import ExampleSet, LearnerExamples
from metisfl_learner.checks.example_sets.records import TrainedExamples
from metisfl_learner.checks.ignored_settings import ParameterCheck
from metisfl_learner.checks.training_checks import observed_task
from metisfl_learner.context.fingerprints import Fingerprints
from metisfl_learner.context.parameters import Parameters
from metisfl_learner.context.persons import PersonIds
from metisfl_learner.context.sources import SourcePartitions
from metisfl_learner.context.timeline import Timeline
from metisfl_learner.context.usage import Usage
from metisfl_learner.exits import FaultError
from metisfl_learner.learner import (
    Evaluation,
    Learner,
    LearnerContext,
    ParameterError,
    Progress,
    Reusable,
    TaskCancelled,
    TrainingResult,
    TrainingTask,
    Weights,
)
from metisfl_learner.model_statistics import UNFITTED
from metisfl_learner.pooling import outcomes_of
from metisfl_learner.private_training import PrivateTraining
from metisfl_learner.script.job import ScriptRefusedError
from metisfl_learner.state.checkpoints import Checkpoints
from metisfl_learner.state.own_state import OwnState
from metisfl_learner.state.seeds import seed_task
from metisfl_learner.tables.access import TableAccess
from metisfl_learner.tasks import private_results
from metisfl_learner.tasks.local_baseline import LocalBaseline
from metisfl_learner.tasks.predictor_check import PredictorCheck, has_predictor
from metisfl_learner.terms import Terms
from metisfl_learner.updates.encoder import Content, Stores, UpdateEncoder
from metisfl_learner.updates.results import ReceivedModel, Result, Trained
from metisfl_learner.updates.share import NoisyGradients
from metisfl_learner.user_code import checks, frozen, unlisted_files
from metisfl_learner.user_code.checks import Description, LearnerError, RaisedError
from metisfl_learner.user_code.loading import EntrypointError, construct, explain
from metisfl_learner.warnings.lost_state import StateWarnings, ends_with_pod
from metisfl_learner.warnings.pending_warnings import PendingWarnings


@dataclass(frozen=True)
class PreparedLearner:
    """A learner that is ready for tasks."""

    learner: Learner
    context: LearnerContext
    description: Description
    own_state: OwnState
    encoder_for: Callable[[Layout], UpdateEncoder]
    create_baseline: Callable[[PreparedLearner], LocalBaseline]
    without_ties: bool = False
    """Whether this federation sends tied tensors only once."""
    untrained: Weights | None = None
    """A copy of the initial weights, kept if the federation uses masks, encryption or differential privacy.

    They are sent in the clear, and after training most learners' `initial_weights` returns the trained ones.
    """
    examples: LearnerExamples = field(default_factory=LearnerExamples)
    trained_examples: TrainedExamples | None = None
    """Set if the examples are compared across restarts."""
    predictor_check: PredictorCheck | None = None

    @cached_property
    def parameter_check(self) -> ParameterCheck:
        return ParameterCheck(self.context, evaluates=self.description.test_examples > 0)

    @cached_property
    def layout(self) -> Layout:
        """The tensors that this federation sends in every round."""
        layout, _ = self.description.unsent.agreed(self.description.layout, without_ties=self.without_ties)
        return layout

    @cached_property
    def encoder(self) -> UpdateEncoder:
        return self.encoder_for(self.layout)

    @cached_property
    def baseline(self) -> LocalBaseline:
        """The model that is trained on this site's data alone, for comparison, in tasks with `local_baseline`."""
        return self.create_baseline(self)

    @cached_property
    def _second_names(self) -> Mapping[str, str]:
        """A mapping from the names of tied tensors that are not sent to the names under which they are sent."""
        ties = self.description.unsent.tied_to(tensor.name for tensor in self.layout.tensors)
        return ties if self.without_ties else {}

    def pack(self, source: str, weights: Weights, into: Buffer | None = None) -> Buffer:
        """Return the weights that the method `source` returned, as a flat buffer. Raises LearnerError."""
        if isinstance(weights, Mapping):
            weights = frozen.without(self._second_names, weights)
        return checks.pack(self.layout, source, weights, into)

    def weights(self, model: Buffer) -> Weights:
        """Return a flat buffer as read-only arrays for the learner's code."""
        read_only = model.view()
        read_only.flags.writeable = False
        views: dict[str, Any] = self.layout.views(read_only)
        return views | {name: views[same_as] for name, same_as in self._second_names.items()}

    def method(self, name: str) -> str:
        """Return the name of a method in messages, such as "mine:Mine.train()"."""
        kind = type(self.learner)
        return f"{kind.__module__}:{kind.__qualname__}.{name}()"


def context_of(
    terms: Terms,
    logger: ContextLogger,
    tables: TableAccess,
    *,
    state_dir: Path | None,
    fixed_seeds: bool,
    parameters: Mapping[str, str],
    fingerprint_key: str = "",
    accept: frozenset[str] = frozenset(),
) -> LearnerContext:
    """Return the context that a learner's code gets for its terms.

    `parameters` override those of the federation, and the site's `accept` adds to its accepted faults.
    """
    splitting = replace(
        tables.splitting,
        by_position=not terms.stable_split,
        trained_on=terms.trained_on,
        site_parameters=tuple(parameters.values()),
        state_dir=state_dir,
        uids=(terms.federation_uid, *terms.earlier_uids),
    )

    # Code that divides common data must fail at a site that has no part of it, and not take the rows of others.
    partition = terms.partition
    if partition.index >= partition.count:
        partition = replace(partition, count=0)

    # Refusals and warnings that depend on values would be answers without noise.
    is_private = terms.private_statistics or terms.private_metrics
    context = LearnerContext(
        learner_id=terms.learner_id,
        federation=terms.federation,
        parameters=Parameters({**terms.parameters, **parameters}),
        partition=partition,
        sources=SourcePartitions(
            terms.source_partitions, tuple(parameters), terms.possibly_shared, Fingerprints(fingerprint_key)
        ),
        state_dir=state_dir,
        logger=logger,
        evaluator=terms.evaluator,
        federation_uid=terms.federation_uid,
        private_training=terms.differential_privacy is not None,
        learners_add_noise=terms.learners_add_noise or terms.differential_privacy is not None,
        shared_noise=terms.colluders > 0,
        protects_updates=terms.differential_privacy is not None or not terms.transport.scheme.facts.readable_updates,
        has_sites=terms.has_sites,
        masks_metrics=terms.masks_metrics,
        private_metrics=terms.private_metrics,
        warnings=PendingWarnings(private_study=is_private, accept=terms.accept | accept),
        fixed_seeds=fixed_seeds,
        # Only the site can allow the controller to know its random numbers.
        seed=terms.seed if fixed_seeds else None,
        all_trainable=terms.layout_flags.all_trainable,
        wrapped_name=terms.layout_flags.wrapped_name,
        frozen_scales=terms.layout_flags.frozen_scales,
        widens_16_bits=terms.layout_flags.widens_16_bits,
        earlier_layout=terms.layout_flags.earlier_layout,
        plain_mean=terms.layout_flags.plain_mean,
        timeline=Timeline(terms.earlier_uids),
        state_warnings=StateWarnings(terms.has_contributed, ends_with_pod(state_dir), terms.needs_storage),
        tables=replace(
            tables,
            splitting=splitting,
            analyses=terms.analyses,
            masked=terms.secure_aggregation is not None,
            clips=is_private,
            adds_noise=terms.differential_privacy is not None,
            by_person=terms.protects_persons,
        ),
        person_ids=PersonIds(required=terms.protects_persons),
    )

    if terms.seed is not None and not (fixed_seeds or terms.evaluator):
        context.logger.info("this site keeps its own seeds; to follow training.seed, use `metisfl join --fixed-seeds`")
    return context


def prepare(
    entrypoint: str,
    learner_class: type[Learner],
    context: LearnerContext,
    transport: Transport = LOSSLESS,
    *,
    first: bool = True,
    kept: Learner | None = None,
    checksums: bool = True,
    known_layout: Layout | None = None,
    checks_predictor: bool = False,
) -> PreparedLearner:
    """Create a learner, check it, and return it ready for tasks. Raises EntrypointError.

    `first` is False if this thread has already prepared a learner with the same parameters, as in a simulation.
    Limiting threads, trying a batch and describing the examples are then skipped, because they can take longer than a
    task. `kept` is an instance to use instead of a new one. It must have loaded the client of this context.
    `checksums` is passed to the UpdateEncoder. `known_layout` is that of these initial weights, if they have been
    checked before.
    With `checks_predictor`, the first evaluation of a trained version is compared with the learner's predictor.
    """
    predictor_check = PredictorCheck(context) if checks_predictor and has_predictor(learner_class) else None
    with context.row_tally.counting((context.partition.index, context.partition.count)):
        learner = construct(entrypoint, learner_class, context) if kept is None else kept
    try:
        # By default, libraries use one thread per core. OpenMP has a separate limit for each thread, so this must run
        # in the learner's thread.
        if first:
            threadpoolctl.threadpool_limits(limits=context.threads)
        own_state = _with_state("the constructor", lambda: OwnState(context))

        # See `PreparedLearner.untrained`.
        keeps_untrained = (transport.scheme.facts.masked or context.private_training) and not context.evaluator
        # An evaluator loads the decrypted versions, and the controller could make it a learner that trains.
        keeps_untrained |= transport.scheme.facts.encrypted
        weights: Weights = {}
        layout = known_layout
        if layout is None or first or keeps_untrained or learner._initial_weights_run_user_code:
            weights = _call("initial_weights()", learner._initial_views, learner)
            layout = checks.layout_of(learner, weights, known_finite=known_layout is not None)

        # An aggregator has no rows. Its learners report their persons.
        person_ids = None if learner.framework == AGGREGATOR else context.person_ids
        description = checks.describe(learner, layout, context.evaluator, person_ids)
        examples = description.train_examples + description.test_examples
        data_size = context.row_tally.size(examples, context.tables.taken, evaluator=context.evaluator)
        description = replace(description, data_size=data_size)

        untrained = checks.copy_of("initial_weights()", weights) if keeps_untrained else None
        if first:
            _call("a first try with a few examples", learner.check_one_batch, learner)

        prepared = PreparedLearner(
            learner=learner,
            context=context,
            description=description,
            own_state=own_state,
            encoder_for=lambda layout: UpdateEncoder(
                transport, layout, _encoder_stores(context, layout), checksums=checksums
            ),
            create_baseline=lambda prepared: _create_baseline(prepared, entrypoint, learner_class, context),
            untrained=untrained,
            predictor_check=predictor_check,
            examples=_describe_examples(learner, context) if first else LearnerExamples(),
        )
        if first:
            compare_train_and_test(prepared.examples, context)
        context.state_warnings.check_storage(context.stop_unless_accepted)

        # Reading these properties raises now if a setting is invalid.
        _ = prepared.encoder, context.threads, context.cancel_seconds

        evaluates_own_rows = description.test_examples > 0 and learner.framework != AGGREGATOR
        if first and context.private_metrics and evaluates_own_rows:
            # Try an evaluation now. A model without classes would otherwise fail after training has spent the budget.
            initial_model = prepared.pack("initial_weights()", untrained or weights)
            histogram(prepared, pb.Task(), initial_model, Progress())
        return prepared
    except (LearnerError, ParameterError, CodecError, LayoutError) as error:
        raise EntrypointError(f"entrypoint {entrypoint}: {error}", error) from error
    except FaultError as error:
        raise EntrypointError(str(error), error) from error


def pool_examples(learner: Learner, parts: Sequence[Any]) -> None:
    """Give a learner the training sets of several learners in place of its own. Raises LearnerError."""
    try:
        learner._pool_examples(parts)
    except (TypeError, ValueError, RuntimeError) as error:
        raise LearnerError(f"the sites' examples cannot be given to one learner: {error}") from error


def _describe_examples(learner: Learner, context: LearnerContext) -> LearnerExamples:
    """Describe the learner's training and held-out examples, for the checks that compare sets of examples."""
    try:
        train, test = learner.example_sets()
    except Exception as error:  # noqa: BLE001 - a subclass with its own loops may have replaced the adapter's data
        context.logger.warning("the examples are not compared, because example_sets() raised %s", explain(error))
        train = test = None
    train_count = 0 if context.evaluator else learner.train_examples
    return LearnerExamples(ExampleSet.of(train, train_count), ExampleSet.of(test, learner.test_examples))


def changes_only_head(prepared: PreparedLearner, received: Buffer, trained: Buffer) -> bool:
    """Return whether a training has changed nothing but a linear head for the target of the table."""
    before, after = prepared.layout.views(received), prepared.layout.views(trained)
    changed = [array.shape for name, array in after.items() if not np.array_equal(array, before[name])]
    return checks.is_head(changed, prepared.context.tables.outputs)


def _encoder_stores(context: LearnerContext, layout: Layout) -> Stores:
    return Stores(
        residual=lambda: Checkpoints(context, "residual", np.float32, layout.digest),
        # Archives do not contain the global variate, so all variates of a restored federation start at zero.
        control=lambda: Checkpoints(context, "variate", np.uint8, layout.digest, inherited=False),
    )


def _create_baseline(
    prepared: PreparedLearner, entrypoint: str, learner_class: type[Learner], context: LearnerContext
) -> LocalBaseline:
    """Return the local baseline, which has its own state folder and creates its own learner when it needs one."""
    folder = None if context.state_dir is None else context.state_dir / "local-baseline"
    # Its optimiser's state is not held in memory, where it would need room beside that of the federation's model.
    context = replace(context, state_dir=folder, state={}, pending_writes=None)

    def create() -> tuple[Learner, OwnState]:
        learner = construct(entrypoint, learner_class, context)
        if prepared.description.unsent.frozen is not None:
            learner.load_frozen_weights(prepared.learner.frozen_weights())
        return learner, OwnState(context)

    return LocalBaseline(
        create=create,
        pack=prepared.pack,
        unpack=prepared.weights,
        store=Checkpoints(context, "model", kind=prepared.layout.digest, essential=True),
        warn=context.warn,
    )


def initialise(prepared: PreparedLearner, task: pb.Task, unfitted: Sequence[str] = ()) -> Result:
    """Return the learner's own initial weights as version 0, without the values of the tensors that are named in
    `unfitted`. Raises LearnerError."""
    is_for_controller = task.kind == pb.TASK_KIND_INITIALISE  # `metisfl check` may try the code with any weights.
    if prepared.learner.needs_initial_model and is_for_controller:
        raise checks.LearnerError("this learner needs pretrained weights; name their file in spec.initialModel")
    if not prepared.learner.has_untrained_weights:
        raise checks.DivergedError("this learner only has trained weights, which it does not send as an initial model")
    weights = prepared.untrained or _call("initial_weights()", prepared.learner.initial_weights)
    placeholders = {name: np.full_like(weights[name], UNFITTED) for name in unfitted}
    model = prepared.pack("initial_weights()", {**weights, **placeholders} if unfitted else weights)

    _, unsent = prepared.description.unsent.agreed(prepared.description.layout, without_ties=prepared.without_ties)
    frozen_content = None
    if unsent.frozen is not None:
        # Described again, because the frozen tensors may have been replaced by those of another federation.
        arrays = _call("frozen_weights()", lambda: checks.frozen_arrays(prepared.learner))
        unsent = replace(unsent, frozen=frozen.describe(arrays))
        file = frozen.file_of(arrays, prepared.context.state_dir)
        frozen_content = Content.of(pb.UPLOAD_KIND_FROZEN, FrozenSection(file.size), file)

    return Result(
        task_id=task.task_id,
        base_version=task.model_version,
        produces=0,
        content=prepared.encoder.whole(model),
        report=pb.TrainingReport(),
        frozen=frozen_content,
        unsent=unsent,
    )


def load_frozen(prepared: PreparedLearner, file: BinaryIO) -> None:
    """Give the learner the federation's frozen tensors. Raises LearnerError."""
    _load_frozen(prepared, mapped(file))


def copy_frozen(source: PreparedLearner, target: PreparedLearner) -> None:
    """Give a learner the frozen tensors of another one, if it was created with different ones. Raises LearnerError."""
    if source.description.unsent.frozen != target.description.unsent.frozen:
        _load_frozen(target, _call("frozen_weights()", lambda: checks.frozen_arrays(source.learner)))


def _load_frozen(prepared: PreparedLearner, untied: Weights) -> None:
    """Pass frozen tensors to the learner, after adding the further names of those that are tied."""
    ties = prepared.description.unsent.tied_to(untied)
    weights = {**untied, **{name: untied[same_as] for name, same_as in ties.items()}}
    _call("load_frozen_weights()", lambda: prepared.learner.load_frozen_weights(weights))


def personal_weights(prepared: PreparedLearner) -> Weights:
    """Return the learner's personal tensors, as the task in progress would start with them. Raises LearnerError."""
    if not prepared.learner.has_personal_weights:
        return {}
    prepared.own_state.restore()
    weights = _call("personal_weights()", prepared.learner.personal_weights)
    return checks.copy_of("personal_weights()", weights)


def export(prepared: PreparedLearner, weights: Weights, frozen_weights: Weights, folder: Path, *, merge: bool) -> None:
    """Let the learner write a trained model. As in a federation, it only gets frozen tensors that differ from its own.
    Raises LearnerError."""
    if frozen.describe(dict(frozen_weights)) != prepared.description.unsent.frozen:
        _load_frozen(prepared, frozen_weights)
    _call("export_model()", lambda: prepared.learner.export_model(weights, folder, merge=merge))


def evaluate(
    prepared: PreparedLearner,
    task: pb.Task,
    model: Buffer,
    progress: Progress | None = None,
    on_outcomes: Callable[[Outcomes], object] = lambda outcomes: None,
) -> pb.Evaluation:
    """Return the metrics of a downloaded model. Raises LearnerError, and TaskCancelled if `progress` was cancelled.

    `on_outcomes` gets the single predictions, if intervals can be computed from them.
    """
    if prepared.description.test_examples == 0:
        return pb.Evaluation(task_id=task.task_id, model_version=task.model_version)
    result = _call_evaluate(prepared, task, model, progress)
    evaluation = checks.evaluation(result, task.task_id, task.model_version)
    if outcomes := prepared.context.held_out_rows.described(outcomes_of(result.sums), result.examples):
        on_outcomes(outcomes)
    if (check := prepared.predictor_check) and check.is_pending and task.model_version > 0:
        check.run(prepared.learner, prepared.description, prepared.weights(model), checks.own_metrics(evaluation))
    if (persons := prepared.description.persons) is not None:
        private_results.count_persons(evaluation, len(persons.test))
    return evaluation


def histogram(prepared: PreparedLearner, task: pb.Task, model: Buffer, progress: Progress) -> list[int]:
    """Return the exact counts behind private metrics. Raises as `evaluate` does."""
    sums = _call_evaluate(prepared, task, model, progress).sums
    try:
        predictions = sums.get(PREDICTIONS)
        if not isinstance(predictions, Predictions):
            raise ValueError(f'evaluate() must return the sums of PooledMetrics(["{PREDICTIONS}"])')
        limit = prepared.context.tables.error_limit
        if (persons := prepared.description.persons) is not None:
            return predictions.histogram(persons.test.rows, persons.test.of_rows, limit)
        return predictions.histogram(prepared.description.test_examples, limit=limit)
    except ValueError as error:
        raise LearnerError(f"privacy.differentialPrivacy.metrics is Private, so {error}") from error


def _call_evaluate(prepared: PreparedLearner, task: pb.Task, model: Buffer, progress: Progress | None) -> Evaluation:
    """Call the learner's method for evaluating the model, and return its result after checking the type."""
    prepared.context.timeline.enter(task)
    _seed(prepared, task)
    learner = prepared.learner
    weights = prepared.weights(model)
    restored_state = prepared.own_state.restore()

    if progress is None or task.kind != pb.TASK_KIND_TRAIN:
        outcome = _call(
            "evaluate()", lambda: learner.evaluate_without_training(weights, progress or Progress()), learner
        )
    else:
        training = _training(prepared, task, progress)
        outcome = _call("evaluate()", lambda: learner.evaluate_before_training(weights, training), prepared.learner)

    checks.require_type("evaluate()", outcome, Evaluation)
    _with_state("evaluate()", lambda: prepared.own_state.warn_if_changed(restored_state))
    _call("evaluate()", prepared.parameter_check.after_evaluation)
    return outcome


def fit(
    prepared: PreparedLearner,
    task: pb.Task,
    received: ReceivedModel,
    progress: Progress,
    clock: Callable[[], float] = time.monotonic,
    privacy: PrivateTraining | None = None,
    allocate: Callable[[int], Buffer] = aligned_zeros,
    usage: Usage | None = None,
) -> Trained:
    """Train a downloaded model. Raises LearnerError, or TaskCancelled if `progress` was cancelled.

    `privacy` has the steps that were charged to the budget. `allocate` provides the buffer for the trained model, and
    `usage` counts the rows of the steps. The time in the report only includes `Learner.train`, because protocols use it
    as the time per batch.
    """
    prepared.context.timeline.enter(task)
    control = prepared.encoder.control
    model = received.model
    training = _training(prepared, task, progress, privacy, usage)
    if control is not None:
        training = replace(training, correction=control.correction(received.variate))

    _seed(prepared, task)
    learner = prepared.learner
    prepared.own_state.restore()

    def observed_training() -> TrainingResult:
        with observed_task(prepared.context, training) as observed:
            return learner.train_without_copy(prepared.weights(model), observed)

    started_at = clock()
    outcome = _call("train()", observed_training, learner)

    checks.require_type("train()", outcome, TrainingResult)
    unlisted_files.warn_if_imported(prepared.context)
    report = checks.training_report(outcome, training, clock() - started_at)
    if task.HasField("instruction"):
        report.model = task.instruction.model
        report.values.extend(checks.sent_values(outcome))
    if prepared.learner.framework != AGGREGATOR:  # Its parameters are for the learners behind it.
        _call("train()", prepared.parameter_check.after_training)
    if prepared.trained_examples is not None:
        prepared.trained_examples.save()

    trained = prepared.pack("train()", outcome.weights, allocate(prepared.layout.nbytes))
    if prepared.context.private_training:
        private_results.check(prepared.layout, privacy, outcome, prepared.weights(model), prepared.weights(trained))
        private_results.check_values(report)
        private_results.restrict(report, training, outcome)
    # Only now is it known that the training has not diverged, which would spoil the state of all later rounds.
    _with_state("train()", prepared.own_state.save)
    _check_storage(prepared.context)
    if privacy is None or privacy.shared is None:
        return Trained(trained, report)

    # With shared noise, the update is this learner's share of one step.
    share = NoisyGradients.of(privacy, prepared.layout, prepared.description.unsent.ties)
    report.step_size = privacy.shared.step_size(privacy.clip_norm)
    # The mean of such models, weighted by the examples, is the step of all learners.
    share.apply(prepared.layout, trained, -report.step_size / privacy.examples)
    return Trained(trained, report, share)


def encode(prepared: PreparedLearner, task: pb.Task, outcome: Trained, received: ReceivedModel) -> Result:
    """Return the upload for a trained model, whose buffer may be overwritten. Raises DivergedError."""
    control = prepared.encoder.control
    variate_change = None
    if control is not None:
        variate_change = control.change(
            task.task_id,
            outcome.model,
            received.model,
            received.variate,
            version=task.model_version,
            steps=outcome.report.batches,
            rate=task.training.learning_rate,
        )
    content = prepared.encoder.trained(task.task_id, outcome.model, received.model, variate_change)
    return Result(
        task_id=task.task_id,
        base_version=task.model_version,
        produces=task.model_version + 1,
        content=content,
        report=outcome.report,
        share=outcome.share,
    )


def train_baseline(
    prepared: PreparedLearner,
    task: pb.Task,
    received: ReceivedModel,
    progress: Progress,
    usage: Usage | None = None,
    check: Callable[[], object] = lambda: None,
) -> None:
    """Run the task's training for the local baseline, the model that only uses this learner's data. `check` is called
    before that model is kept. Raises what `check` raises, and TaskCancelled."""
    prepared.context.timeline.enter(task)
    training = _training(prepared, task, progress, usage=usage)
    prepared.baseline.train(received.model, task.model_version, training, check)


def private_steps(prepared: PreparedLearner, task: pb.Task) -> tuple[float, int]:
    """Return the sampling rate and the number of steps of a training with differential privacy."""
    training = _training(prepared, task, Progress())
    examples = prepared.description.train_examples
    return min(1.0, training.batch_size / examples), training.batch_count(examples)


def _seed(prepared: PreparedLearner, task: pb.Task) -> None:
    """Seed the random generators for a task, if the learner is seeded or reusable. Such a learner begins with the same
    random numbers whenever it is created, so each task needs new ones."""
    if prepared.context.seed is not None or isinstance(prepared.learner, Reusable):
        seed_task(prepared.context, task.training.seed)


def _training(
    prepared: PreparedLearner,
    task: pb.Task,
    progress: Progress,
    privacy: PrivateTraining | None = None,
    usage: Usage | None = None,
) -> TrainingTask:
    """Convert the controller's task to the argument of `Learner.train`. Raises LearnerError if its batch size is 0."""
    settings = TrainingSettings.of(task.training)
    if not settings.batch_size:
        raise LearnerError("the controller asks for training with batchSize 0; it must be at least 1")
    batches_per_epoch = math.ceil(prepared.description.train_examples / settings.batch_size)
    epochs = math.ceil(settings.steps / batches_per_epoch) if settings.steps else settings.epochs
    return TrainingTask(
        round=task.round,
        progress=progress,
        privacy=privacy,
        usage=usage,
        max_rounds=task.max_rounds,
        gradient_step=task.gradient_step,
        explicit_settings=tuple(task.explicit_settings),
        uncertain_settings=tuple(task.uncertain_settings),
        values=decode_values(task.instruction.values),
        privacy_plan=task.privacy if task.HasField("privacy") else None,
        **settings.arguments(epochs=epochs, steps=settings.steps or None),
    )


def _check_storage(context: LearnerContext) -> None:
    """Raise LearnerError before the first update is sent, if its training has left state that needs a volume."""
    state = context.state_warnings
    if state.needs_storage:
        _call("train()", lambda: state.check_storage(context.stop_unless_accepted))
        state.needs_storage = False


def _with_state[T](source: str, call: Callable[[], T]) -> T:
    """Call a method of OwnState. Raises LearnerError if `source` has left a state that cannot be stored."""
    try:
        return call()
    except ValueError as error:
        raise LearnerError(f"{source} has {error}") from error


def _call[T](source: str, call: Callable[[], T], learner: Learner | None = None) -> T:
    """Call the learner's code, and raise its errors as LearnerError. `source` names the call in messages."""
    try:
        return call()
    except TaskCancelled, LearnerError:
        raise
    except (ScriptRefusedError, FaultError) as error:
        raise LearnerError(str(error)) from error
    except BaseException as error:
        advise(error, learner)
        raise RaisedError(f"{source} raised {explain(error)}") from error
    finally:
        try:
            sys.audit(frozen_imports.CHECK)  # Nothing is sent or stored that an edited file may have changed.
        except RuntimeError as edited:
            raise LearnerError(str(edited)) from None
