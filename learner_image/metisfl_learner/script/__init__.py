"""This module runs an existing training script in a federation (docs/learners/scripts.md).

The functions `rounds`, `federate` and `context` run in the script's process, and open no network connection.
`learner.ScriptLearner` runs in the learner's process and starts the script. The script and the learner communicate only
through a shared folder (see the module `exchange`).

The folder through which the script and the learner exchange models is in the learner's state directory. It needs room
for three copies of the trained tensors, one copy of the frozen tensors, and the final model.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Sized
from typing import Any

from metisfl_learner.script.exchange import Exchange, ScriptContext
from metisfl_learner.script.keeping import Kept
from metisfl_learner.script.loop import Epoch, Evaluate, Loop, refusals

__all__ = ["Epoch", "ScriptContext", "context", "federate", "rounds"]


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
) -> Iterator[Epoch]:
    """Use this function in place of `range(epochs)` in a training loop. A round begins with the global model in
    `model`, runs the loop's body `training.epochs` times, and sends the model. After the loop, `model` is the final
    version.

    - `model`: a torch module, which may be wrapped in DistributedDataParallel, sharded by FSDP2, or compiled. You can
      also pass a dictionary of NumPy arrays, which are changed in place; read-only arrays are treated as frozen
      tensors, which are not trained.
    - `examples`, `test_examples`: the site's DataLoaders, data sets or tuples of arrays, or only their numbers of
      examples. In distributed training, pass the data or numbers of the whole site, not the share of one rank. If you
      pass only numbers, the learner cannot detect that the split into training and held-out examples has changed.
    - `evaluate`: a function that returns the site's metrics by name, or an `Evaluation`. It runs in all ranks. If each
      rank evaluates a part of the data, return an `Evaluation` with the number of that rank's examples. Otherwise, the
      metrics of rank 0 are used. For a model with lazy layers, the function also runs once before the first round.
    - `batch_size`: the number of examples in one optimiser step, summed over all ranks. This argument is required if
      the site's policy sets `minBatchSize`.
    - `send`: which tensors of a module are sent in each round, as for `TorchLearner`.
    - `alone`: the number of epochs to train for when the script runs on its own, outside of a federation.
    - `not_trainable`: if `model` is a dictionary, the names of the arrays that no optimiser trains. These arrays are
      not rounded when updates are compressed, and the controller averages them without applying a server optimiser. The
      statistics of BatchNorm are recognised by their usual names.
    - `keep`: the objects whose state is restored when the script restarts, such as `[optimizer, scheduler]`. You can
      pass objects with `state_dict()`, generators of random numbers, and dictionaries. If you pass `keep`, a restart
      also restores personal tensors (those that are trained but never sent), any tensors outside `model` that the
      listed optimisers train, and the global random generators of the CPU and the model's devices.

    Each rank saves the objects in `keep` after each round. A round that crashes, diverges, is cancelled or is repeated
    has no effect on them. After a restart, the saved learning rate replaces the one in the code. The state directory
    needs room for three copies of these objects, or four with `protocol.synchronous.overlap`.

    The script receives no final model if the federation fails or sets `learner.withholdModel`. The same is true if the
    script's updates go through an aggregator, which combines the updates of a group of learners, unless the script runs
    on the machine where `metisfl join --aggregate` started that aggregator.

    If the code after the loop fails or is stopped, `metisfl run` exits with status 1, and `metisfl join` with 9.
    `metisfl run --resume` runs that code again. If the script's pod is being removed, that code has at most 30 seconds
    to finish.

    Put several networks, such as those of a GAN, into one `nn.ModuleDict`. A moving average (EMA) of the weights stays
    at the site, unless you add it to that dictionary and pass `send="all"`.

    When the federation ends, even if `targetMetric` or `plateau` ends it early, a script has 30 minutes to finish its
    round (parameter `cancelSeconds`), and 10 minutes for the code after the loop (parameter `saveSeconds`).

    If the federation ends without sending the script a final model, the script exits with status 1, and the code after
    its loop does not run.

    Raises ValueError for what cannot be federated, such as weights in DeepSpeed, and SystemExit if the federation
    ends without a final model.
    """
    if (exchange := Exchange.of_script()) is None:
        return (Epoch(index, index + 1) for index in range(alone))
    with refusals(exchange):
        kept = None if keep is None else Kept(keep, exchange.read_settings())
    return Loop(exchange, evaluate, kept).run(model, send, examples, test_examples, batch_size, None, not_trainable)


def federate(trainer: Any, *, keep: bool = True, send: str | Collection[str] = "trainable") -> None:
    """Connect a trainer to the federation, so that a single call of `trainer.train()` (Transformers or TRL) or
    `trainer.fit()` (Lightning) runs all rounds. The trainer's optimiser, schedule and data order continue from round to
    round. Outside of a federation, this function does nothing.

    - `keep`: save the optimiser and the schedule after each round, so that a restarted script continues with them.
    - `send`: which tensors are sent in each round, as for `rounds`. A trainer that unfreezes layers later needs
      `"all"`.

    The learner reports the metrics of `trainer.evaluate()` without the prefix `eval_`, or those that a LightningModule
    logs in its validation.

    The total number of steps or epochs that you configure in the trainer must cover all rounds. If too few steps are
    left for a round, that round fails before training begins, and the script is restarted with a new learning-rate
    schedule. The steps of a cancelled round also count towards the total.

    A restarted trainer continues after the last complete round, regardless of `resume_from_checkpoint`. If
    `training.steps` sets the length of a round, the trainer may not continue exactly where it stopped: Lightning begins
    a new epoch, and the Trainer of Transformers may draw different random numbers for its data. You get the warning
    `ScriptRestarted` in these cases, and also if a DataLoader has persistent workers. The `state_dict()` of your
    callbacks is restored only with Lightning.

    To enforce the `minBatchSize` of a site's policy, the batch size is read from the trainer's DataLoader, unless the
    loader has a custom batch sampler.

    Raises ValueError for settings that would ignore or replace the global model, such as DeepSpeed and
    `load_best_model_at_end`, and for data sets without a length.
    """
    if (exchange := Exchange.of_script()) is None:
        return
    if hasattr(trainer, "fit_loop"):
        from metisfl_learner.script.lightning_trainer import add_rounds

        add_rounds(trainer, exchange, keep=keep, send=send)
    else:
        from metisfl_learner.script.transformers_callback import Rounds

        trainer.add_callback(Rounds(trainer, exchange, keep=keep, send=send))


def context() -> ScriptContext:
    """Return the script's parameters and its partition of the data. Outside of a federation, there are no parameters,
    and there is a single partition (`index` 0, `count` 1)."""
    exchange = Exchange.of_script()
    return ScriptContext() if exchange is None else exchange.read_context()
