"""The callback that exchanges the model during one `train()` of a Trainer of Transformers or TRL."""

import math
from collections.abc import Sized
from pathlib import Path
from typing import Any

from torch.utils.data import DataLoader
from transformers import DefaultFlowCallback, TrainerCallback, TrainerControl
from transformers.trainer_utils import has_length

from metisfl_learner.adapters.torch.batch_sizes import step_sizes
from metisfl_learner.checks.example_sets.counting import count_examples
from metisfl_learner.script.exchange import Exchange, LoopSettings
from metisfl_learner.script.hooks import run_early
from metisfl_learner.script.keeping import Kept, generators_of
from metisfl_learner.script.loop import Loop, Version, refusals
from metisfl_learner.script.names import GivenNames, ScriptNames
from metisfl_learner.script.progress import OWN_PROGRESS

_NOT_METRICS = ("runtime", "per_second", "preparation_time", "num_tokens")
_POSITION = "trainer_state.json"


class Rounds(TrainerCallback):
    """The callback that runs the rounds. Raises ValueError for a trainer that cannot be federated."""

    def __init__(
        self,
        trainer: Any,
        exchange: Exchange,
        *,
        keep: bool = True,
        send: Any = "trainable",
        input_names: GivenNames = None,
        version: Version = "result",
        keep_bfloat16: bool = False,
    ) -> None:
        self._keep_bfloat16 = keep_bfloat16
        self._input_names = input_names
        self._version = version
        self._trainer = trainer
        self._send = send
        self._exchange = exchange
        self._epoch_steps = 0
        self._evaluated_batches: int | None = None
        """The number of finished batches while the global model is evaluated, and otherwise None."""
        self._last_step: int | None = None
        """The last step of the current round; None after the last round."""
        with refusals(exchange):
            _require_supported(trainer)
        self._settings = exchange.read_settings()
        self._keeps = keep and bool(self._settings.states)
        if self._keeps and self._settings.current_state:
            _resume(trainer, Path(self._settings.states, self._settings.current_state))

    def on_train_begin(self, args: Any, state: Any, control: Any, **given: Any) -> None:
        trainer = self._trainer
        train = _wrap_in_loader(trainer.train_dataset, args)
        test = _wrap_in_loader(trainer.eval_dataset or [], args)
        train_examples = count_examples(train)
        test_examples = count_examples(test)

        # Find the sizes of a full step and of the smallest step, and the number of steps in an epoch.
        loader = given["train_dataloader"]
        batches_per_step = args.gradient_accumulation_steps
        step_size, smallest_step_size = step_sizes(loader, train_examples, len(loader), batches_per_step)
        if step_size and smallest_step_size:  # Some trainers of TRL divide a loader's batch into several steps.
            configured_size = args.train_batch_size * args.world_size * batches_per_step
            step_size = min(step_size, configured_size)
            smallest_step_size = min(smallest_step_size, configured_size)
        self._epoch_steps = math.ceil(len(loader) / batches_per_step)

        # Join the federation, and wait for the first round.
        kept = _KeptTrainer(trainer, loader, self._settings) if self._keeps else None
        names = ScriptNames(self._input_names, (getattr(trainer, "processing_class", None), trainer.data_collator))
        self._loop = Loop(self._exchange, self._evaluate if test_examples else None, kept, names, self._version)
        self._epochs = self._loop.run(
            trainer.model, self._send, train, test, step_size, smallest_step_size, keep_bfloat16=self._keep_bfloat16
        )
        self._advance(state, control)
        is_resumed = kept and self._settings.current_state and state.global_step
        if is_resumed and self._last_step is not None:
            self._finish_restart(args, state, loader)

        # Move this callback to the end, because others may still change the weights at the end of a round.
        handler = trainer.callback_handler
        others = [callback for callback in handler.callbacks if callback is not self]
        handler.callbacks = [*others, self]

    def on_step_end(self, args: Any, state: Any, control: Any, **_: Any) -> None:
        if state.global_step == self._last_step:
            is_end_of_epoch = state.epoch % 1 == 0  # `state.epoch` has a fractional part within an epoch.
            if is_end_of_epoch:
                run_early(self._trainer.callback_handler, "on_epoch_end", args, state, control)
            self._advance(state, control)

    def on_prediction_step(self, args: Any, state: Any, control: Any, **given: Any) -> None:
        loader = given["eval_dataloader"]
        if self._evaluated_batches is None or not has_length(loader):
            OWN_PROGRESS.report()
        else:
            self._evaluated_batches += 1
            OWN_PROGRESS.report(self._evaluated_batches / len(loader))

    def on_train_end(self, args: Any, state: Any, control: Any, **_: Any) -> None:
        if self._last_step is not None:
            with refusals(self._exchange):
                raise ValueError(
                    f"the Trainer stopped at step {state.global_step}, before the federation ended; remove early "
                    "stopping, and set termination.plateau instead"
                )
        self._loop.load_published_again()

    def _finish_restart(self, args: Any, state: Any, loader: Any) -> None:
        """After a restart, repeat the Trainer's own evaluation if one was due at the restored step.

        The state was saved before that evaluation, which draws random numbers and gives ReduceLROnPlateau its metric.
        It must run after the Trainer has restored the random generators, so it is attached to `_load_rng_state`. Also
        warns if the restart may not be exact.
        """
        trainer = self._trainer
        flow = DefaultFlowCallback()
        due = TrainerControl()
        within_epoch = state.global_step % self._epoch_steps
        flow.on_step_end(args, state, due)
        if not within_epoch:
            flow.on_epoch_end(args, state, due)

        load_rng_state = trainer._load_rng_state

        def load_and_evaluate(folder: str) -> None:
            load_rng_state(folder)
            trainer._evaluate(None, None)

        if due.should_evaluate:
            trainer._load_rng_state = load_and_evaluate
        if within_epoch or getattr(loader, "persistent_workers", False):
            self._loop.warn_of_inexact_restart(
                "within an epoch or with persistent workers, so random numbers differ if loading the data draws any"
            )

    def _advance(self, state: Any, control: Any) -> None:
        """Wait for the next epoch of the rounds, and set the step at which it ends. After the last round, stop the
        Trainer. Raises ValueError if the epoch would end after the Trainer's last step."""
        # Evaluating resets these flags, which would lose this step's log line and checkpoint.
        flags = dict(vars(control))
        epoch = next(self._epochs, None)
        vars(control).update(flags)

        if epoch is None:
            has_had_no_round = self._last_step is None
            if has_had_no_round:
                # A Trainer takes one step before it looks at the flag, which would change the final model.
                self._trainer.optimizer.step = lambda *_, **__: None
            self._last_step = None
            control.should_training_stop = True
            return

        self._last_step = state.global_step + (epoch.steps or self._epoch_steps)
        if self._last_step > state.max_steps:
            with refusals(self._exchange):
                raise ValueError(
                    f"round {epoch.number} would end at step {self._last_step}, and the Trainer ends at step "
                    f"{state.max_steps}; raise its num_train_epochs or max_steps, so that all rounds fit, including "
                    "cancelled ones"
                )

    def _evaluate(self) -> dict[str, float]:
        """Run the Trainer's evaluation, and return its metrics without "eval_" and without timings and token counts."""
        self._evaluated_batches = 0
        metrics = self._trainer.evaluate()
        self._evaluated_batches = None
        wanted = (name for name in metrics if name.startswith("eval_") and not name.endswith(_NOT_METRICS))
        return {name.removeprefix("eval_").replace("/", "_").replace("-", "_"): metrics[name] for name in wanted}


class _KeptTrainer(Kept):
    """The kept state of a Trainer. The Trainer itself restores its step, its place in the data and its random numbers
    when it resumes from the state's folder. Its own files of the optimiser are not used, because it gathers a sharded
    optimiser in one rank."""

    rewinds = False

    def __init__(self, trainer: Any, loader: Any, settings: LoopSettings) -> None:
        objects = [trainer.optimizer, trainer.lr_scheduler, trainer.accelerator.scaler, *generators_of(loader)]
        super().__init__(objects, settings)
        self._trainer = trainer

    def save(self, name: str, largest: int | None = None) -> int:
        left_out = super().save(name, largest)
        if self._trainer.state.global_step:
            self._trainer._save_rng_state(str(self.folder(name)))
            if self._trainer.is_world_process_zero():
                self._trainer.state.save_to_json(str(self.folder(name) / _POSITION))
        return left_out

    def restore(self, name: str, moments: str = "", *, trains: bool = False) -> None:
        """Load only large moments. A running Trainer cannot go back in its data, so it continues after a cancelled
        round."""
        self._load_moments(moments)

    def _first_state(self) -> None:
        """Load the kept state if the Trainer has resumed from it, and otherwise save the initial state."""
        if self._settings.current_state and self._trainer.state.global_step:
            super().restore(self._settings.current_state)
        else:
            super()._first_state()


def _wrap_in_loader(dataset: Any, args: Any) -> Any:
    """Wrap a data set in a DataLoader that has workers if the Trainer's has.

    Fingerprints of the examples are then computed in the same kind of process.
    """
    if isinstance(dataset, dict) and all(isinstance(name, str) for name in dataset):
        return {name: _wrap_in_loader(part, args) for name, part in dataset.items()}
    return DataLoader(dataset, num_workers=min(1, args.dataloader_num_workers))


def _resume(trainer: Any, folder: Path) -> None:
    """Let `train()` continue after the last complete round. A checkpoint of the script's own may be from the middle of
    the next one, which has to begin again with the global model."""
    train = trainer.train

    def resumed(resume_from_checkpoint: Any = None, *arguments: Any, **options: Any) -> Any:
        trainer._load_from_checkpoint = lambda *_, **__: None  # The weights come with the next request.
        return train(str(folder) if (folder / _POSITION).exists() else None, *arguments, **options)

    trainer.train = resumed


def _require_supported(trainer: Any) -> None:
    """Raise ValueError if the Trainer has a setting or a data set that cannot be federated."""
    plugin = getattr(trainer.accelerator.state, "fsdp_plugin", None)
    is_fsdp2 = getattr(plugin, "fsdp_version", 1) == 2
    if trainer.is_deepspeed_enabled or (trainer.is_fsdp_enabled and not is_fsdp2):
        raise ValueError(
            "FSDP1 and DeepSpeed keep their own copies of the weights, which would ignore the global model; use FSDP2"
        )
    if trainer.args.load_best_model_at_end:
        raise ValueError(
            "load_best_model_at_end would replace the run's result; use evaluation.best in the spec instead"
        )
    if trainer.args.auto_find_batch_size:
        raise ValueError("auto_find_batch_size starts training again in the middle of a round; set the batch size")
    if isinstance(trainer.eval_dataset, dict):
        raise ValueError("eval_dataset has several data sets, and a learner reports metrics of one; pass that one")
    if not isinstance(trainer.train_dataset, Sized) or not isinstance(trainer.eval_dataset or (), Sized):
        raise ValueError("the Trainer's data sets need a length, which is the site's weight in the mean")
