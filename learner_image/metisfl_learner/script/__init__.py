"""This module runs an existing training script in a federation (docs/learners/scripts.md).

The folder through which the script and the learner exchange models is in the learner's state directory. It needs room
for three copies of the trained tensors, one copy of the frozen tensors (those that training never changes), and the
final model. If the federation keeps a best version, it also needs room for two copies of that.
"""

# The script and the learner are separate processes. The learner process (the class `ScriptLearner`) starts the script
# and connects to the controller. The script calls the functions `rounds`, `federate` and `context`, which open no
# network connection. The script and the learner communicate only through a shared folder (see the module `exchange`).

import atexit
from collections.abc import Collection, Iterable, Iterator, Mapping, Sized
from typing import Any

from metisfl.wire.values import decode_values, encode_values
from metisfl_learner.script.exchange import RETURNED_VALUES, Exchange, ScriptContext
from metisfl_learner.script.keeping import Kept
from metisfl_learner.script.loop import (
    Epoch,
    Evaluate,
    Loop,
    Version,
    advise_on_missing_module,
    refusals,
    report_data_error,
)
from metisfl_learner.script.names import ScriptNames
from metisfl_learner.script.progress import OWN_PROGRESS
from metisfl_learner.user_code import unlisted_files

__all__ = ["Epoch", "ScriptContext", "context", "federate", "report", "rounds", "send_values"]

# A script usually reads its data and imports its modules before it calls any function of this module.
atexit.register(report_data_error)
atexit.register(advise_on_missing_module)
unlisted_files.watch()


def rounds(
    model: Any,
    *,
    examples: int | Sized,
    test_examples: int | Sized = 0,
    evaluate: Evaluate | None = None,
    batch_size: int | None = None,
    send: str | Collection[str] = "trainable",
    alone: int = 1,
    not_trainable: Collection[str] = (),
    keep: Iterable[Any] | None = None,
    input_names: Mapping[str, Iterable[Any]] | None = None,
    version: Version = "result",
    keep_bfloat16: bool = False,
) -> Iterator[Epoch]:
    """Use this function in place of `range(epochs)` in a training loop. In each round, the function loads the global
    model into `model`, lets the loop's body run `training.epochs` times, and sends the trained weights to the
    controller. After the loop, `model` holds the `version` of the global model.

    - `model`: a torch module, which may be wrapped in DistributedDataParallel, sharded by FSDP2, or compiled. You can
      also pass a dictionary of NumPy arrays, which are changed in place; read-only arrays are treated as frozen
      tensors, which are not trained.
    - `examples`, `test_examples`: the site's training data and held-out data. Each is a DataLoader, a data set, a tuple
      of arrays, or just the number of examples. In distributed training, pass the data or numbers of the whole site,
      not the share of one rank. If you pass only numbers, the learner cannot detect that the split into training and
      held-out examples has changed.
    - `evaluate`: a function that returns either a dictionary of metrics, such as `{"accuracy": 0.9}`, or an
      `Evaluation`. In distributed training, every rank calls the function. If each rank evaluates a part of the data,
      return an `Evaluation` with the number of that rank's examples. Otherwise, the metrics of rank 0 are used. For a
      model with lazy layers, the function also runs once before the first round.
    - `batch_size`: the number of examples in one optimiser step, summed over all ranks. This argument is required if
      the site's policy sets `minBatchSize`.
    - `send`: which tensors of a module are sent in each round, as for `TorchLearner`.
    - `alone`: the number of epochs to train for when the script runs on its own, outside of a federation.
    - `not_trainable`: if `model` is a dictionary, the names of the arrays that no optimiser trains. These arrays are
      not rounded when updates are compressed, and the controller averages them without applying a server optimiser. You
      need not list BatchNorm statistics that have their usual names, such as `running_mean`.
    - `keep`: the objects whose state is restored when the script restarts, such as `[optimizer, scheduler]`. You can
      pass objects with `state_dict()`, generators of random numbers, and dictionaries. If you pass `keep`, a restart
      also restores personal tensors (those that are trained but never sent), any tensors outside `model` that the
      listed optimisers train, and the global random generators of the CPU and the model's devices.
    - `input_names`: lists of names that must be equal at all sites, as in `Learner.input_names`. The script finds the
      same classes and vocabulary as a `TorchLearner`. Your lists are added to these, and replace those of the same
      kind. Pass `{}` to declare no names at all, or `{"classes": []}` to leave out one kind.
    - `version`: "result" for the run's result, which is the best version if the federation keeps one, or "final". The
      objects in `keep` are those of the last round in both cases.
    - `keep_bfloat16`: if true, a module's trainable bfloat16 parameters stay as they are, and small steps are rounded
      away. By default, trainable 16-bit parameters are converted to float32 when the loop begins, unless the
      federation's stored model has 16 bits. The module then computes in its original type, under torch.autocast.

    Each rank saves the objects in `keep` after each round. If a round crashes, diverges, is cancelled or is repeated,
    the changes that it made to these objects are discarded. After a restart, an optimiser in `keep` uses its saved
    learning rate, even if the script now sets a different rate. The state directory needs room for three copies of
    these objects, or four with `protocol.synchronous.overlap`.

    The script receives no final model if the federation fails or sets `learner.withholdModel`. A script also receives
    no final model if it sends its updates to an aggregator, an intermediate server that combines the updates of a group
    of learners. The exception is a script on the aggregator's own machine, where `metisfl join --aggregate` runs.

    Your script may have code after the `rounds` loop, for example to save the model. If that code fails or is stopped,
    `metisfl run` exits with status 1, and `metisfl join` exits with status 9. `metisfl run --resume` runs that code
    again. If the script's pod is being removed, that code has at most 30 seconds to finish.

    To train several networks, such as those of a GAN, put them into one `nn.ModuleDict` and pass it as `model`. A copy
    of the model that holds a moving average (EMA) of the weights stays at the site, unless you add the copy to the
    `nn.ModuleDict` and pass `send="all"`.

    When the federation ends, the script may finish its current round while it advances, and has a day to run the code
    after the loop. The learner parameters `cancelSeconds` and `saveSeconds`, respectively, set fixed limits. The
    limits also apply if `termination.targetMetric` or `termination.plateau` ends the federation early.

    If the federation ends without sending the script a final model, the script exits with status 1, and the code after
    its loop does not run.

    Raises ValueError if the training set-up is not supported, for example if DeepSpeed manages the model's weights.
    Raises SystemExit if the federation ends without a final model.
    """
    if (exchange := Exchange.of_script()) is None:
        return (Epoch(index, index + 1) for index in range(alone))
    with refusals(exchange):
        kept = None if keep is None else Kept(keep, exchange.read_settings())
    loop = Loop(exchange, evaluate, kept, ScriptNames(input_names), version, watches_checkpoints=True)
    return loop.run(
        model,
        send,
        examples,
        test_examples,
        batch_size=batch_size,
        not_trainable=not_trainable,
        keep_bfloat16=keep_bfloat16,
    )


def federate(
    trainer: Any,
    *,
    keep: bool = True,
    send: str | Collection[str] = "trainable",
    input_names: Mapping[str, Iterable[Any]] | None = None,
    version: Version = "result",
    keep_bfloat16: bool = False,
) -> None:
    """Connect a trainer to the federation, so that a single call of `trainer.train()` (Transformers or TRL) or
    `trainer.fit()` (Lightning) runs all rounds. The trainer's optimiser, schedule and data order continue from round to
    round. Outside of a federation, this function does nothing.

    - `keep`: if true, the states of the optimiser and the learning-rate scheduler are saved after each round, so that a
      restarted script continues with them.
    - `send`: which tensors are sent in each round, as for `rounds`. Pass `send="all"` if the trainer unfreezes layers
      during training.
    - `input_names`: as for `rounds`. The tokenizer may also be in the trainer's processor, collator or data module.
    - `version`: the version that the trainer's model holds after training, as for `rounds`.
    - `keep_bfloat16`: as for `rounds`. Lightning's precision "bf16-true" has the same effect.

    With Transformers, the learner reports the metrics of `trainer.evaluate()` without the prefix `eval_`, so
    `eval_loss` becomes `loss`. With Lightning, it reports the metrics that the LightningModule logs during validation.

    The total number of steps or epochs that you configure in the trainer must cover all rounds: for 10 rounds of 2
    epochs, configure at least 20 epochs. The steps of a cancelled round also count towards the total. If too few steps
    are left for a round, the learner ends with an error. Raise the total and resume the run, and the trainer continues
    with its kept state.

    A restarted trainer continues after the last complete round, regardless of `resume_from_checkpoint`. If
    `training.steps` sets the length of a round, the trainer may not continue exactly where it stopped: Lightning begins
    a new epoch, and the Trainer of Transformers may draw different random numbers for its data. You get the warning
    `ScriptRestarted` in these cases, and also if a DataLoader has persistent workers. The `state_dict()` of your
    callbacks is restored only with Lightning.

    A site's policy can require a minimum batch size (`minBatchSize`). To check it, the learner reads the batch size
    from the trainer's DataLoader. The learner cannot read the batch size of a DataLoader that has a custom batch
    sampler.

    Raises ValueError for trainer settings that would ignore or replace the global model, such as DeepSpeed and
    `load_best_model_at_end`, and for data sets without a length. Raises TypeError for any other kind of trainer.
    """
    if (exchange := Exchange.of_script()) is None:
        return
    with refusals(exchange):
        _require_known(trainer)
    options: dict[str, Any] = {
        "keep": keep,
        "send": send,
        "input_names": input_names,
        "version": version,
        "keep_bfloat16": keep_bfloat16,
    }
    if hasattr(trainer, "fit_loop"):
        from metisfl_learner.script.lightning_trainer import add_rounds

        add_rounds(trainer, exchange, **options)
    else:
        from metisfl_learner.script.transformers_callback import Rounds

        trainer.add_callback(Rounds(trainer, exchange, **options))


def _require_known(trainer: Any) -> None:
    if not hasattr(trainer, "fit_loop") and not hasattr(trainer, "callback_handler"):
        raise TypeError(
            f"script.federate takes a trainer of Transformers, TRL or Lightning, and not a {type(trainer).__name__}; "
            "let it train one epoch at a time inside `for epoch in script.rounds(model, examples=…)`"
        )


def report(fraction: float | None = None) -> None:
    """Report that the script is advancing. `fraction` is the finished part of the current epoch or evaluation, from 0
    to 1, if you know it. Call this function in a long `evaluate`, and in long epochs without a torch optimiser. It is
    cheap enough for every batch. Only rank 0's reports count, and outside of a federation the function does nothing.
    """
    OWN_PROGRESS.report(fraction)


def send_values(values: Mapping[str, Any]) -> None:
    """Send values to your own aggregation rule with this round's update, as `TrainingResult.values` does. Call this
    function while the round trains. A later call replaces values of the same names, and only those of rank 0 are sent.
    Raises ValueError if they cannot be sent."""
    RETURNED_VALUES.update(decode_values(encode_values(values)))


def context() -> ScriptContext:
    """Return a `ScriptContext` with the learner's `parameters` from the Federation, and the index of its data
    partition. Outside of a federation, there are no parameters, and there is a single partition (`index` 0, `count` 1).
    """
    exchange = Exchange.of_script()
    return ScriptContext() if exchange is None else exchange.read_context()
