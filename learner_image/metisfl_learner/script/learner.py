"""The learner that passes its tasks on to a script."""

import atexit
import math
import os
from collections.abc import Iterable
from dataclasses import replace
from pathlib import Path
from typing import Any, ClassVar

import numpy as np

from metisfl.user_code.script_command import SAVE_SECONDS, Command
from metisfl.wire.input_names import InputNames
from metisfl.wire.tensor_files import mapped
from metisfl_learner.adapters.common import metric_names
from metisfl_learner.checks.example_sets.comparison import compare_with_earlier
from metisfl_learner.checks.ignored_settings import DEFAULT_BATCH_SIZE, DEFAULT_LEARNING_RATE, is_same, warn_of_ignored
from metisfl_learner.checks.notes import log_once
from metisfl_learner.checks.training_checks import check_steps, note_widening, warn_of_earlier_layout
from metisfl_learner.learner import (
    Evaluation,
    Learner,
    LearnerContext,
    Progress,
    TaskCancelled,
    TrainingResult,
    TrainingTask,
    Weights,
)
from metisfl_learner.script.exchange import PROTOCOL, Message, StateFile, Tensors, ValuesFile
from metisfl_learner.script.job import Job, ScriptError, described_status
from metisfl_learner.script.kept_states import KeptStates
from metisfl_learner.script.ranks import site_evaluation, training_metrics


class ScriptLearner(Learner):
    """Runs the command in METISFL_COMMAND, which only the site or the owner of its pods can set.

    Methods raise ScriptError. The next call then starts the command again.
    """

    framework = "script"

    _current: ClassVar[ScriptLearner | None] = None
    """The learner whose script is running. A process runs one script at a time, because a script may need all GPUs. New
    terms create a new learner."""

    def __init__(self, context: LearnerContext) -> None:
        super().__init__(context)
        if (command := Command.of_environment(os.environ)) is None:
            raise ScriptError("this site has given no command for the script: metisfl join BUNDLE -- COMMAND")
        if (earlier := ScriptLearner._current) is not None:
            earlier._close()
        self._command = command
        self._save_seconds = context.number("saveSeconds", SAVE_SECONDS)
        self.published = False
        """Whether the site has the final model, so that the script must get it and finish."""
        self._ended = False
        self._states = KeptStates(context, self._write_moments)
        self._untrained_state: str | None = None
        """The name of the kept state that the running script started from.

        It is None once the script has trained, and empty if that training has diverged.
        """

        # Start the script, and take over its description of the model and the examples.
        self._start()
        ScriptLearner._current = self
        atexit.register(self._close)
        self._described = described = self._job.description(Progress())
        # Scripts state no release. Those before 0.11.0 differ in these two keys.
        is_too_old = "rewinds" not in described or "can_mix_layouts" in described
        if described["protocol"] != PROTOCOL or is_too_old:
            raise self._job.refusal("the script imports another release of metisfl; install that of the learner")
        self.train_examples = described["examples"]
        self.test_examples = described["test_examples"]
        self._examples = self._job.examples()
        self._declare_layout(described)
        self._take_state(described)
        self.wants_result: bool = described["wants_result"]
        """Whether the script's loop ends with the run's result, and not with the final version."""
        self._keeps: bool = described["keeps"]
        if self._keeps:
            self._states.require()
            if self.has_personal_weights:  # They are part of that state, so their loss is already reported.
                context.state_warnings.keeps("personal-tensors", context.warn, found=True, essential=True)
        self.smallest_batch: int | None = described["smallest_batch"]
        """The size of the smallest batch, as the script declares it."""
        self._initial = self._read(Tensors.INITIAL, described["sent"])
        self._frozen = self._read(Tensors.FROZEN, described["frozen"])

        self._frozen_pending = False
        """Whether the frozen tensors must be written for the script with the next request."""
        self._task_in_folder: Progress | None = None
        """Identifies the task whose model is already in the folder."""
        self._trained_marker = context.state_dir and context.state_dir / "script-trained"
        """The file that names the federation for which the script has trained; None without a state directory."""
        has_trained = (
            self._trained_marker
            and self._trained_marker.exists()
            and self._trained_marker.read_text() == context.federation_uid
        )
        # The marker is lost with the state directory. If the script keeps state, LearnerStateLost reports that.
        if has_trained or (context.state_warnings.has_contributed and not self._keeps):
            self._warn_of_restart()

    def _declare_layout(self, described: Message) -> None:
        """Declare the tensors and input names as the script has described them."""
        self.not_trainable = described["not_trainable"]
        self.ties = described["ties"]
        self.has_personal_weights = bool(described["personal"])
        self.input_names = InputNames.from_json(described["input_names"]).lists
        context = self.context
        if described.get("has_widened"):
            note_widening(context)
        context.layouts.differ = described["has_earlier_layout"]
        # Without a model, all_trainable implies plain_mean, in which statistics are treated like other tensors.
        trains_statistics = context.all_trainable and not context.plain_mean
        if context.layouts.differ and (context.earlier_layout or trains_statistics):
            warn_of_earlier_layout(context)

    @classmethod
    def finish(cls) -> None:
        """Wait for the code after the script's loop, and end the script. This is called when the learner's process
        ends.

        Raises ScriptError if the site has the final model, and that code has not run to its end.
        """
        if cls._current is not None and (problem := cls._current._close()):
            raise ScriptError(f"{problem}, so what it saves may be missing or incomplete")

    def initial_weights(self) -> Weights:
        return self._initial

    def example_sets(self) -> tuple[Any, Any]:
        return (self._examples.train, self._examples.test) if self._examples else (None, None)

    def frozen_weights(self) -> Weights:
        return self._frozen

    def load_frozen_weights(self, weights: Weights) -> None:
        self._frozen = weights
        self._frozen_pending = True

    def personal_weights(self) -> Weights:
        progress = Progress()
        if not self._job.running:
            self._restart(progress)
        self._job.ask({"kind": "personal", **self._to_restore()}, "after its last round", progress)
        return self._read(Tensors.PERSONAL, self._described["personal"])

    def train(self, weights: Weights, task: TrainingTask) -> TrainingResult:
        result = self.train_without_copy(weights, task)
        return replace(result, weights={name: array.copy() for name, array in result.weights.items()})

    def train_without_copy(self, weights: Weights, task: TrainingTask) -> TrainingResult:
        epochs = 1 if task.steps else task.epochs
        settings = {"steps": task.steps, "learningRate": task.learning_rate, "seed": task.seed}
        state = self._states.new_name(task.round)
        request = {"kind": "train", "round": task.round, "epochs": epochs, "settings": settings, "save": state}
        if self._must_rewind():
            self._states.write_moments()
            self._job.stop()

        rank_0_reply, *other_replies = self._ask(request, weights, f"in round {task.round}", task.progress)
        if any(reply["digest"] != rank_0_reply["digest"] for reply in other_replies):
            raise self._job.refusal(
                "the ranks of the script have different weights after training, so only a part of the site's examples "
                "would count; train the model through DistributedDataParallel"
            )

        if any(reply.get("state") != rank_0_reply.get("state") for reply in other_replies):
            raise self._job.refusal(
                "the ranks of the script have different values in context().state after training, and only one state "
                "is stored; pass a dictionary in keep=[…] for values that differ between ranks"
            )

        if self._trained_marker:
            self._trained_marker.write_text(self.context.federation_uid)
        self._warn_of_ignored(task, rank_0_reply)
        self._count_used_rows(task, rank_0_reply, epochs)

        trained = self._read(Tensors.TRAINED, self._described["sent"])
        check_steps(self, task, weights, trained)
        if self._keeps:
            held_bytes = max(reply.get("held_bytes", 0) for reply in (rank_0_reply, *other_replies))
            self._commit_state(state, trained, held_bytes)

        batches, passes = self._work_done(task, rank_0_reply["steps"], epochs)
        metrics = metric_names(training_metrics([rank_0_reply, *other_replies]))
        values = self._job.exchange.read_values(ValuesFile.FROM_SCRIPT, rank_0_reply)
        return TrainingResult(trained, self.train_examples, batches, metrics, epochs=passes, values=values)

    def _count_used_rows(self, task: TrainingTask, reply: Message, epochs: int) -> None:
        """Add the script's steps to `task.usage`, if their number and size are known."""
        steps = reply["steps"]
        batch_size = self._described["batch_size"]
        if task.usage is None or not steps or not batch_size:
            return
        follows_steps = task.steps and "steps" in reply["read"]
        whole_epochs = None if follows_steps else epochs
        for size in _batch_sizes(self.train_examples, batch_size, steps, whole_epochs):
            task.usage.add_next(size, self.train_examples)

    def _work_done(self, task: TrainingTask, counted_steps: int, epochs: int) -> tuple[int | None, float]:
        """Return the numbers of batches and of passes over the data. Steps that the script has not counted are derived
        from the task."""
        batch_size = self._described["batch_size"]
        batches = counted_steps or task.steps
        if not batches:
            batches = epochs * math.ceil(self.train_examples / batch_size) if batch_size else None
        if task.steps and counted_steps and batch_size:
            return batches, counted_steps * batch_size / self.train_examples
        return batches, epochs

    def evaluate(self, weights: Weights) -> Evaluation:
        return self.evaluate_without_training(weights, Progress())

    def evaluate_before_training(self, weights: Weights, task: TrainingTask) -> Evaluation:
        evaluation = self.evaluate_without_training(weights, task.progress)
        self._task_in_folder = task.progress
        return evaluation

    def evaluate_without_training(self, weights: Weights, progress: Progress) -> Evaluation:
        replies = self._ask({"kind": "evaluate"}, weights, "in an evaluation", progress)
        replies = [{name: value for name, value in reply.items() if name != "state"} for reply in replies]
        result = site_evaluation(replies, self.test_examples, self.context.warn)
        if not (result.get("metric_examples") or result.get("metric_tokens")):
            result["metrics"] = metric_names(result["metrics"])
        return Evaluation(result.pop("examples", self.test_examples), **result)

    def export_model(self, weights: Weights, folder: Path, *, merge: bool = False) -> None:
        raise ScriptError("a script has no export: save the model after its loop, where it is the final one")

    def publish(self, file: Path) -> None:
        """End the script's loop with the model in `file`. It then has parameter `saveSeconds` to finish."""
        with file.open("rb") as opened:
            model = mapped(opened)
        weights = {name: model[name] for name in self._described["sent"] if name not in self.ties}
        # Frozen tensors come with the first task, which a site that was never selected has not had.
        frozen = {name: model[name] for name in self._frozen if name not in self.ties}
        if not all(np.array_equal(array, self._frozen[name]) for name, array in frozen.items()):
            self.load_frozen_weights(frozen)
        request = {"kind": "end"} | self._provide_model(weights, Progress()) | self._to_restore()
        self._states.write_moments()
        self._job.tell(request)
        self._ended = True

    def federation_ended(self, reason: str) -> None:
        if not self._ended and self._job.running:
            self._states.write_moments()
            # Its own code after the loop would save a model that is not the federation's.
            self._job.tell({"kind": "abort", "reason": f"the federation ended without a model for this site: {reason}"})
            self._job.wait(5)

    def _ask(self, request: Message, weights: Weights, when: str, progress: Progress) -> list[Message]:
        """Give the script these weights and a request, and return the replies of all ranks.

        Raises TaskCancelled if the task was cancelled in the meantime.
        """
        request = request | self._provide_model(weights, progress)
        trains = request["kind"] == "train"
        if trains:
            self._untrained_state = None
        replies = self._job.ask(request | self._to_restore(trains=trains), when, progress)
        if progress.cancelled:
            if trains:
                self._states.cancel()
            raise TaskCancelled
        self._take_state(replies[0])
        return replies

    def _take_state(self, reply: Message) -> None:
        """Make the script's `context().state` this learner's."""
        self._job.exchange.read_state(StateFile.FROM_SCRIPT, reply.get("state", ""), into=self.context.state)

    def _provide_model(self, weights: Weights, progress: Progress) -> Message:
        """Write the model for the next request, and return the fields of the request that describe it.

        The script is restarted first if it is not running.
        """
        task_in_folder = self._task_in_folder
        self._task_in_folder = None
        if not self._job.running:
            task_in_folder = None
            self._restart(progress)
        # If the task began with an evaluation, its model has already been written.
        if task_in_folder is not progress:
            self._write(Tensors.GLOBAL, weights)

        sends_frozen = self._frozen_pending
        self._frozen_pending = False
        if sends_frozen:
            self._write(Tensors.GLOBAL_FROZEN, self._frozen)
        state = self._job.exchange.write_state(StateFile.FOR_SCRIPT, self.context.state)
        has_values = self._job.exchange.write_values(ValuesFile.FOR_SCRIPT, self.context.values)
        return {"frozen": sends_frozen, "state": state, "values": has_values}

    def _to_restore(self, *, trains: bool = False) -> Message:
        """Return the fields of a request that say which kept state the script continues with."""
        if not self._keeps:
            return {"restore": ""}
        return self._states.for_training() if trains else self._states.for_reading()

    def _write_moments(self, folder: Path) -> None:
        """Have all ranks write their optimisers' large moments into the folder. Raises ScriptError."""
        if not self._job.running:
            raise ScriptError("the script has ended")
        replies = self._job.ask({"kind": "save", "folder": str(folder)}, "while saving its optimiser", Progress())
        if errors := [reply["error"] for reply in replies if reply["error"]]:
            raise ScriptError("the script could not write its optimiser's state", errors[0])

    def _start(self) -> None:
        self._job = Job(self._command, self.context, self._states)
        self._untrained_state = self._job.settings.current_state or self._states.initial

    def _must_rewind(self) -> bool:
        """Return whether the script must be restarted to train from the right state, for example when a round is
        repeated.

        This applies to a Trainer, which cannot return to an earlier state while it runs.
        """
        rewinds_itself = self._described["rewinds"]
        if rewinds_itself:
            return False
        return self._untrained_state not in (None, self._states.current())

    def _commit_state(self, name: str, trained: Weights, held_bytes: int) -> None:
        """Commit the state `name`, unless the training has diverged: its NaN would spoil all later rounds."""
        if all(np.isfinite(array).all() for array in trained.values()):
            self._states.commit(name, held_bytes)
        else:
            self._untrained_state = ""

    def _restart(self, progress: Progress) -> None:
        """Start the script again. Raises ScriptRefusedError if it now describes another model or other examples."""
        self._job.close()
        self._states.forget_moments()
        self._start()
        self._warn_of_restart()

        # The number of ranks may change with a restart, and the initial state is not used again.
        description = self._job.description(progress)
        may_change = {"ranks": 0, "state": ""}
        if description | may_change != self._described | may_change:
            raise self._job.refusal(
                "the restarted script has other tensors, examples or names; start the learner again"
            )

        earlier = self._examples
        self._examples = self._job.examples()
        if earlier and self._examples:
            compare_with_earlier(self._examples, earlier, self.context)
        self._frozen_pending = bool(self._frozen)

    def _read(self, kind: Tensors, names: Iterable[str]) -> Weights:
        """Read these tensors from the script's file. A tied tensor is stored only under its first name."""
        tensors = self._job.exchange.read_tensors(kind)
        return {name: tensors[self.ties.get(name, name)] for name in names}

    def _write(self, kind: Tensors, weights: Weights) -> None:
        self._job.exchange.write_tensors(kind, {name: weights[name] for name in weights if name not in self.ties})

    def _warn_of_restart(self) -> None:
        if self._keeps and self._job.settings.current_state:
            self.context.logger.info("the script starts again, and continues with its kept state")
            return
        self.context.warn(
            "ScriptRestarted",
            "the script was started again, so its optimiser, schedule and any personal layers begin anew; to continue "
            "them, pass keep=[optimizer, scheduler] to script.rounds()",
        )

    def _warn_of_ignored(self, task: TrainingTask, reply: Message) -> None:
        """Warn of the settings in `spec.training` that were set, and that the script has neither read nor matched."""
        ignored = {
            "steps": task.steps and reply["steps"] != task.steps and "steps" not in reply["read"],
            "batchSize": task.batch_size not in (DEFAULT_BATCH_SIZE, self._described["batch_size"]),
            "learningRate": "learningRate" not in reply["read"]
            and not is_same(task.learning_rate, DEFAULT_LEARNING_RATE),
        }
        if not self.context.federation_uid:
            del ignored["steps"]  # `metisfl check` asks for one step, whatever the spec says.
        names = " and ".join(f"training.{name}" for name, is_ignored in ignored.items() if is_ignored)
        if names:
            warn_of_ignored(self.context, "script", f"the script's loop has its own settings, and ignores {names}")
        if self.context.seed is not None and "seed" not in reply["read"]:
            log_once("the script does not read training.seed, so a run repeats exactly only if it has seeds of its own")

    def _close(self) -> str:
        """End the script. Return why the code after its loop has not run to its end, or an empty string if it has, or
        was not meant to run."""
        atexit.unregister(self._close)
        ScriptLearner._current = None
        try:
            if not self._ended:
                return "the script was stopped before it got the final model" if self.published else ""
            if self._job.wait(2) is None:
                self.context.logger.info(
                    "waiting up to %.0f s for the script to finish (parameter saveSeconds)", self._save_seconds
                )
            if (status := self._job.wait(self._save_seconds)) is None:
                return f"the script was stopped {self._save_seconds:g} s after its loop (parameter saveSeconds)"
            return f"the script failed after its loop, with {described_status(status)}" if status else ""
        finally:
            self._job.close()


def _batch_sizes(examples: int, size: int, steps: int, epochs: int | None) -> list[int]:
    """Return the number of examples in each of the script's steps.

    If the count of steps shows that each epoch had one step more than its full batches, that step gets the remaining
    examples.
    """
    full_batches, remainder = divmod(examples, size)
    if epochs and remainder and steps == epochs * (full_batches + 1):
        return ([size] * full_batches + [remainder]) * epochs
    return [size] * steps
