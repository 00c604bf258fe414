"""Does the jobs of one worker, with a new instance of the user's learner class for each, unless it is `Reusable`."""

import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np

from metisfl import logs
from metisfl.federation.terms import training_of, transport_of
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.wire.capabilities import announced
from metisfl.wire.layout import Buffer, Layout, aligned_zeros
from metisfl.wire.limits import ALIGNMENT
from metisfl.wire.reused_memory import REUSED_RESULT_BYTES, ReusedMemory
from metisfl_learner.context.devices import free_memory_of, step_deviation
from metisfl_learner.exits import FatalError
from metisfl_learner.learner import Learner, LearnerContext, Progress, Reusable, TaskCancelled
from metisfl_learner.state.snapshots import GlobalGenerator
from metisfl_learner.tables.access import KeptRows
from metisfl_learner.tables.contribution import StatisticsNeeded
from metisfl_learner.tables.file_memory import FileMemory
from metisfl_learner.tasks import execution
from metisfl_learner.tasks.execution import PreparedLearner
from metisfl_learner.tasks.failures import failure_of
from metisfl_learner.tasks.local import LocalTerms, local_answer, local_context, local_steps, without_codec
from metisfl_learner.tasks.steps import TaskSteps
from metisfl_learner.tasks.warnings import WarningSender
from metisfl_learner.terms import Terms
from metisfl_learner.updates.encoder import Content
from metisfl_learner.updates.results import ReceivedModel, Result
from metisfl_learner.user_code import checks
from metisfl_learner.user_code.checks import Description, LearnerError
from metisfl_learner.user_code.loading import construct, load_class, load_client
from metisfl_simulation.baselines import is_baseline, pooling_client, site_names
from metisfl_simulation.states import StateDirectories, read_state
from metisfl_simulation.workers import jobs
from metisfl_simulation.workers.gpu_memory import MemoryWatch, measure_footprint
from metisfl_simulation.workers.kept import KeptLearner, NotKeptError, borrowed_generators, generator_states
from metisfl_simulation.workers.same_training import require_same_training

_GPU_ROUNDING = 0.01
"""Kernels of GPUs add in a varying order, so two equal trainings may differ by this fraction of their step."""


class Runner:
    """Runs the jobs of simulated learners in a worker.

    `scratch` is a folder for the state directories of the learners that exist at the moment. `allocate_answer` provides
    memory from which an answer is sent without a copy.
    """

    def __init__(
        self, setup: jobs.Setup, scratch: Path, allocate_answer: Callable[[int], Buffer] | None = None
    ) -> None:
        self._setup = setup
        self._spec = setup.federation.spec
        self._terms = LocalTerms(
            setup.federation,
            setup.partitions,
            setup.uid,
            stable_split=setup.stable_split,
            layout_flags=setup.layout_flags,
        )
        self._directories = StateDirectories(scratch)
        self._threads: str | None = None
        self._tried: set[tuple[str, bool]] = set()
        """The groups whose learner has passed the trial with a few examples, each with whether it trained privately."""
        self._kept: dict[str, KeptLearner | str] = {}
        """The kept instance of each group, or the reason why it has none."""
        self._states_after_import: dict[GlobalGenerator, object] = {}
        """The states of the global generators after the import of a `Reusable` class."""
        self._layout: Layout | None = None
        """The layout of a learner without a state. `Measure` requires that it is the same for all of them."""
        self._model: ReceivedModel | None = None
        self._model_memory = ReusedMemory(REUSED_RESULT_BYTES)
        self._allocate_result: Callable[[int], Buffer] = ReusedMemory(REUSED_RESULT_BYTES).allocate
        # The trained model is only part of the answer if no update is computed from it.
        if allocate_answer is not None and not transport_of(self._spec).updates:
            self._allocate_result = allocate_answer
        self._learner = ""
        self._statistics = ""
        self._counting: dict[str, StatisticsNeeded] = {}
        """The tables of the clients that have answered a question, until the statistics are known."""
        self._rows: KeptRows = {}
        """The files that were read for the statistics, so that tasks need not read them again."""
        self._files = FileMemory()
        self._trials: dict[str, dict[object, Any]] = {}
        """How each client has found that its private gradients can be computed."""
        self._features: dict[str, dict[tuple[str, int], Any]] = {}
        """The features that clients have computed with a pretrained network."""
        self._pooling_client = pooling_client(self._spec)
        self._examples_of_sites: list[Any] = []
        self._memory_watch: MemoryWatch | None = None

    def run(self, job: jobs.Job, model: ReceivedModel | None = None) -> jobs.Answer:
        """Do a job. `model` is the job's model, unless it is that of an earlier call."""
        if model is not None:
            control = None if model.control is None else _aligned(model.control)
            self._model = ReceivedModel(_aligned(model.model), control)
        try:
            match job:
                case jobs.Count():
                    return self._count(job)
                case jobs.Introduce():
                    return self._introduce(job)
                case jobs.Measure():
                    return self._measure(job)
                case jobs.Execute():
                    return self._execute(job)
                case jobs.Several():
                    return self._run_several(job)
        except (FatalError, LearnerError) as error:
            logs.logger(__name__, learner=self._learner).error("%s", error, exc_info=error.__cause__)
            return jobs.Fatal(f"{self._learner}: {error}")

    def _run_several(self, several: jobs.Several) -> jobs.Answers:
        began = time.perf_counter()
        if several.statistics:
            self._statistics = several.statistics
            self._counting.clear()
        watch = None
        if several.shares_gpu:
            watch = self._memory_watch = self._memory_watch or MemoryWatch()

        answers: list[jobs.Answer] = []
        for job in several.jobs:
            answer = self.run(job)
            if watch is not None and watch.has_run_out:
                return jobs.Answers(answers, time.perf_counter() - began, out_of_memory=True)
            answers.append(answer)
            if time.perf_counter() - began >= several.seconds:
                break
        return jobs.Answers(answers, time.perf_counter() - began)

    def _count(self, job: jobs.Count) -> jobs.Counted:
        """Answer a question with the table at which the client's constructor stops."""
        self._learner = job.learner
        entrypoint = self._spec.learner.entrypoint
        terms = self._terms_of(job.learner)
        with self._directories.containing(job.state) as folder:
            try:
                if job.learner not in self._counting:
                    context = local_context(terms, {}, folder)
                    context.tables.alone = False
                    context.tables.kept = self._rows
                    construct(entrypoint, load_class(entrypoint), context)
                    raise LearnerError("spec.table has statistics, so the constructor must call context.table()")
            except StatisticsNeeded as stopped:
                self._counting[job.learner] = stopped
            needed = self._counting[job.learner]
            try:
                words = local_answer(job.question, needed, terms, folder)
            except ValueError as error:
                raise LearnerError(f"no statistics: {error}") from error
            message = WarningSender(needed.warnings, share_text=True).attach(pb.LearnerMessage())
            return jobs.Counted(words, read_state(folder), list(message.warnings))

    def _introduce(self, job: jobs.Introduce) -> jobs.Introduction:
        """Describe the first learner. With training, also take its initial weights and test if it is repeatable."""
        with self._prepared_learner(job.learner, {}, noise=job.trains) as first:
            if is_baseline(self._spec) and first.learner.has_personal_weights:
                raise LearnerError("no baseline: the other sites would evaluate it with untrained personal tensors")
            learner_class = type(first.learner)
            introduction = jobs.Introduction(
                first.description,
                learner_class.framework,
                announced(learner_class.supports),
                learner_class._evaluator_needs_own_process,
                needs_initial_model=first.learner.needs_initial_model,
            )
            if not job.trains:
                return introduction
            # With differential privacy, these must be the weights from before the learner has seen any example.
            weights = first.untrained or checks.copy_of("initial_weights()", first.learner.initial_weights())
        del first  # Free its model, which may be large.
        if self._pooling_client is not None:
            require_same_training(self._spec, lambda site: self._prepared_learner(site, {}, pools=True))

        with self._prepared_learner(job.learner, {}, noise=False) as second:
            introduction = replace(introduction, initial_weights=weights, repeatable=self._is_repeatable(second))
            if not _uses_gpu(second):
                return introduction
            footprint = measure_footprint(second.context.placement.observed())
            return replace(introduction, uses_gpu=True, footprint=footprint)

    def _is_repeatable(self, kept: PreparedLearner) -> bool:
        """Return whether a second training has the same result in the instance `kept` as in a new one."""
        (model,) = local_steps(pb.Task(), kept).initialise().content.buffers
        control = kept.encoder.downloads.control
        received = ReceivedModel(model, None if control is None else control.layout.allocate())

        def train(prepared: PreparedLearner, round: int) -> Buffer:
            prepared = without_codec(prepared) if _uses_gpu(kept) else prepared
            settings = replace(training_of(self._spec.training, seed=round), steps=2).message()
            task = pb.Task(task_id=str(round), round=round, model_version=round - 1, training=settings)
            result = local_steps(task, prepared).train(self._model_for(prepared.learner, received), None)
            prepared.encoder.accepted(task.task_id)
            return result.content.buffers[0]

        try:
            train(kept, 1)
            state = read_state(_state_dir(kept))
            expected = train(kept, 2)
            with self._prepared_learner(kept.context.learner_id, state, noise=False) as new_instance:
                execution.copy_frozen(kept, new_instance)  # Real tasks also replace those that begin at random.
                actual = train(new_instance, 2)
            if not _uses_gpu(kept):
                return np.array_equal(actual, expected)
            return step_deviation(*map(kept.layout.views, (model, expected, actual))) <= _GPU_ROUNDING
        except LearnerError, TaskCancelled:
            return True  # The first real task reports it.

    def _measure(self, job: jobs.Measure) -> jobs.Measurements:
        began = time.perf_counter()
        sizes = []
        silent = []
        batches = []
        for learner in job.learners:
            with self._prepared_learner(learner, {}, reuses=True) as prepared:
                _require_same_model(job.expected, prepared.description)
                silent.append(_is_silent(prepared))
                trial = self._trial_training(prepared)
                train_examples = trial.examples or prepared.description.train_examples
                sizes.append((train_examples, prepared.description.test_examples))
                batches.append(trial.batches)
        return jobs.Measurements(sizes, silent, batches, time.perf_counter() - began)

    def _trial_training(self, prepared: PreparedLearner) -> pb.TrainingReport:
        """Train a learner whose size only a result tells, such as a Flower client without `train_examples`.

        The report is empty for other learners, and if the training fails, which the first real task reports.
        """
        if not prepared.learner._counts_examples_in_training or prepared.description.train_examples != 1:
            return pb.TrainingReport()
        spec = self._spec
        task = pb.Task(
            round=1,
            training=training_of(spec.training, seed=1).message(),
            max_rounds=spec.termination.max_rounds,
            explicit_settings=spec.training.explicit_fields,
        )
        try:
            model = prepared.pack("initial_weights()", prepared.learner.initial_weights())
            return execution.fit(prepared, task, ReceivedModel(model), Progress()).report
        except LearnerError:
            return pb.TrainingReport()

    def _execute(self, job: jobs.Execute) -> jobs.Executed:
        """Run a job on its learner, and return the results with the learner's new state.

        If the learner's work fails, the failure is part of the results.
        """
        began = time.perf_counter()
        done = jobs.Executed(failures=job.failures)
        task = job.task
        # Without a state, the learner is the same as when it was measured, which has checked its initial weights.
        known_layout = None if job.state else self._layout
        with self._prepared_learner(job.learner, job.state, reuses=True, known_layout=known_layout) as prepared:
            if not job.state:
                self._layout = prepared.description.layout
            if task.without_ties or job.initial_weights:
                prepared = replace(prepared, without_ties=task.without_ties, untrained=job.initial_weights)
            prepared.context.warnings.round = task.round
            self._load_frozen(prepared, task)
            done.setup_seconds = time.perf_counter() - began

            pays_for_training = task.HasField("privacy") and not job.train
            pays_for_metrics = job.evaluate and prepared.context.private_metrics
            budget = None
            if pays_for_training or pays_for_metrics:
                budget = (self._terms_of(job.learner), _state_dir(prepared))

            steps = local_steps(task, prepared, budget)
            try:
                self._work(steps, job, done)
            except (LearnerError, TaskCancelled) as error:
                failure = failure_of(steps, error, job.failures, share_text=True)
                free_memory_of(error)
                done.fatal = str(failure.fatal or "")
                done.failure = failure.message
                done.failures = failure.in_a_row
                done.budget_spent = failure.budget_spent
            done.training_seconds = time.perf_counter() - began - done.setup_seconds

            # Collect the warnings and the state that the job has left.
            if prepared.context.warnings.latest:
                message = WarningSender(prepared.context.warnings, share_text=True).attach(pb.LearnerMessage())
                done.warnings = list(message.warnings)
            done.state = read_state(_state_dir(prepared))
            if done.uploads and prepared.encoder.stateful:
                prepared.encoder.accepted(task.task_id)
                done.state_if_accepted = read_state(_state_dir(prepared))
        return done

    def _work(self, steps: TaskSteps, job: jobs.Execute, done: jobs.Executed) -> None:
        """Do the steps of a task. `TaskSteps.begin` is left out, as clients have neither a policy nor a ledger."""
        if job.task.kind == pb.TASK_KIND_INITIALISE:
            done.uploads = _uploads(steps.initialise())
        else:
            assert self._model is not None
            received = self._model
            if job.train or steps.prepared.description.test_examples:
                received = self._model_for(steps.prepared.learner, received)
            if job.evaluate:
                done.evaluation = steps.evaluate(received.model)
            if job.train:
                done.uploads = _uploads(steps.train(received, job.charge, self._allocate_result))
            elif job.task.kind == pb.TASK_KIND_TRAIN:
                done.charge = steps.charge()
                return  # Another job finishes the task.
        done.failures = 0

    def _model_for(self, learner: Learner, shared: ReceivedModel) -> ReceivedModel:
        """Return the model for a learner to use: `shared` itself, or a copy if the learner might write to it.

        `torch.from_numpy` can write even to read-only arrays, which would change the next client's model.
        """
        if "torch" not in sys.modules or learner._only_reads_weights:
            return shared
        copy = self._model_memory.allocate(shared.model.size)
        copy[:] = shared.model
        return ReceivedModel(copy, shared.control)

    def _load_frozen(self, prepared: PreparedLearner, task: pb.Task) -> None:
        """Load the federation's frozen tensors into the learner, if the task names others than it has.

        Raises LearnerError if their file cannot be reached from this worker.
        """
        own_frozen = prepared.description.unsent.frozen
        path = self._setup.frozen_file
        if own_frozen is None or task.frozen_sha256.hex() in ("", own_frozen.sha256):
            return
        if not path.exists():
            raise LearnerError(f"it needs the frozen tensors in {path}; put --output on storage that all nodes share")
        with path.open("rb") as file:
            execution.load_frozen(prepared, file)

    @contextmanager
    def _prepared_learner(
        self,
        learner: str,
        state: jobs.State,
        *,
        noise: bool = True,
        reuses: bool = False,
        known_layout: Layout | None = None,
        pools: bool | None = None,
    ) -> Iterator[PreparedLearner]:
        """Yield a learner with these files in its state directory. Raises FatalError.

        Without `noise`, it trains without differential privacy, and its results must not leave the worker. With
        `reuses`, it may be the group's kept instance. `pools` gives it the training examples of all clients, which by
        default only the client of that baseline gets.
        """
        pools = learner == self._pooling_client if pools is None else pools
        if pools and not self._examples_of_sites:
            for site in site_names(self._spec):
                with self._prepared_learner(site, {}, pools=False) as prepared:
                    self._examples_of_sites.append(prepared.learner.example_sets()[0])
        self._learner = learner
        entrypoint = self._spec.learner.entrypoint
        terms = self._terms_of(learner)
        if not noise:
            terms = replace(terms, differential_privacy=None)

        with self._directories.containing(state) as folder:
            learner_class = load_class(entrypoint)
            context = local_context(terms, {}, folder)
            if context.private_training and not issubclass(learner_class, Reusable):
                context = replace(context, kept_trials=self._trials.setdefault(learner, {}))
            context.tables.kept.update(self._rows)
            context.tables.memory = self._files
            context.kept_features.update(self._features.get(learner, {}))
            reused_learner = None
            if pools:
                reused_learner = construct(entrypoint, learner_class, context)
                execution.pool_examples(reused_learner, self._examples_of_sites)
            elif issubclass(learner_class, Reusable):
                self._states_after_import = self._states_after_import or generator_states()
                if reuses:
                    reused_learner, context = self._reuse_instance(learner_class, terms, context)

            # The first learner of each group is tried with a few examples, and so is one with other threads.
            group = learner.rpartition("-")[0]
            trial = (group, context.private_training)
            is_first = trial not in self._tried or context.parameters.get("threads") != self._threads
            prepared = execution.prepare(
                entrypoint,
                learner_class,
                context,
                terms.transport,
                first=is_first,
                kept=reused_learner,
                checksums=False,
                known_layout=known_layout,
            )
            self._tried.add(trial)
            self._threads = context.parameters.get("threads")
            yield prepared
            if context.kept_features:
                self._features[learner] = context.kept_features

    def _reuse_instance(
        self, learner_class: type[Learner], terms: Terms, client: LearnerContext
    ) -> tuple[Learner | None, LearnerContext]:
        """Return the group's reused instance with this client loaded, and its context.

        If the instance cannot be reused, log why, and return None with the client's own context.
        """
        group = client.learner_id.rpartition("-")[0]
        try:
            if group not in self._kept:
                self._warm_up(group)
                self._kept[group] = KeptLearner(learner_class, lambda: local_context(terms, {}))
            if isinstance(kept := self._kept[group], KeptLearner):
                learner, context = kept.for_client(client)
                load_client(self._spec.learner.entrypoint, learner, context)
                return learner, context
        except NotKeptError as error:
            self._kept[group] = str(error)
            message = "%s is created for each task although it is Reusable, which is slower: %s"
            client.logger.warning(message, learner_class.__name__, error)
        return None, client

    def _warm_up(self, group: str) -> None:
        """Start the group's first learner as a run does. Otherwise, what the user's code caches, such as a random split
        of the data, would depend on the seed of this worker's first client. Errors are left to the clients' jobs."""
        learner = self._learner
        with (
            borrowed_generators(self._states_after_import),
            suppress(FatalError),
            self._prepared_learner(f"{group}-0", {}),
        ):
            pass
        self._learner = learner

    def _terms_of(self, learner: str) -> Terms:
        group, _, ordinal = learner.rpartition("-")
        terms = self._terms.of(group, int(ordinal))
        return replace(terms, statistics=self._statistics) if self._statistics else terms


def _uses_gpu(prepared: PreparedLearner) -> bool:
    return not prepared.context.placement.observed().on_cpu


def _aligned(buffer: Buffer) -> Buffer:
    """Return the buffer, or a copy with the alignment of a download, on which some libraries' rounding depends."""
    if buffer.flags.writeable and buffer.ctypes.data % ALIGNMENT == 0:
        return buffer
    copy = aligned_zeros(buffer.size)
    copy[:] = buffer
    return copy


def _is_silent(prepared: PreparedLearner) -> bool:
    """See `Measurements.silent`. With private metrics, even an evaluation without examples has a form of its own."""
    context = prepared.context
    if prepared.description.test_examples or context.private_metrics or context.warnings.latest:
        return False
    return not read_state(_state_dir(prepared))


def _state_dir(prepared: PreparedLearner) -> Path:
    assert prepared.context.state_dir is not None
    return prepared.context.state_dir


def _uploads(result: Result) -> list[jobs.Upload]:
    contents = [content for content in (result.frozen, result.content) if content is not None]
    return [jobs.Upload(result.header(content), content.buffers, _is_sound(result, content)) for content in contents]


def _is_sound(result: Result, content: Content) -> bool:
    """Return whether an upload is only the model as it was packed, which has checked that its values are finite."""
    return content.kind == pb.UPLOAD_KIND_MODEL and len(content.buffers) == 1 and result.share is None


def _require_same_model(expected: Description, found: Description) -> None:
    """Raise LearnerError unless a learner has the model of the first one, the only one that the controller sees."""
    if differences := expected.input_names.difference(found.input_names):
        raise LearnerError("it has other input names than the first learner: " + "; ".join(differences))
    differences = expected.layout.difference(found.layout) or expected.unsent.difference(found.unsent)
    if differences:
        raise LearnerError("its model has another layout than the first learner's: " + "; ".join(differences))
