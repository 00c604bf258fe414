"""Data from Lightning's hooks, and a task's batches in the form that a Trainer takes."""

import math
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from itertools import islice
from typing import Any

from torch.utils.data import DataLoader

from metisfl_learner.adapters.torch.batches import Batches, LoaderBatches
from metisfl_learner.context.usage import Usage


def set_up_once(source: Any, stage: str) -> None:
    """Run the preparation hooks of a module or a data module, and then disable them.

    Each task has a new Trainer, which would otherwise load and split the data again, or replace trained layers.
    """
    source.prepare_data()
    source.setup(stage)
    if overrides(source, "configure_model"):
        source.configure_model()
    for hook in ("prepare_data", "setup", "configure_model", "teardown"):
        if overrides(source, hook):
            setattr(source, hook, _do_nothing)


def _do_nothing(stage: str | None = None) -> None:
    pass


def overrides(source: Any, hook: str) -> bool:
    """Return whether a module or a data module has its own implementation of one of Lightning's hooks."""
    defined_in = getattr(getattr(source, hook, None), "__module__", None)
    return defined_in is not None and not defined_in.startswith(("lightning.pytorch.core.", "pytorch_lightning.core."))


def examples_of(given: Any, source: Any, hook: str) -> Any:
    """Return `given`, or if that is None, the result of `source`'s hook of this name, such as "train_dataloader".

    Raises TypeError if the data consist of several DataLoaders.
    """
    data = getattr(source, hook)() if given is None and overrides(source, hook) else given

    parts: Iterable[Any] = ()
    if isinstance(data, Mapping):
        parts = data.values()
    elif isinstance(data, list | tuple):
        parts = data
    is_combined_loader = hasattr(data, "flattened")
    if is_combined_loader or any(isinstance(part, DataLoader) for part in parts):
        raise TypeError(f"LightningLearner needs one DataLoader as its {hook}, not a {type(data).__name__} of them")
    return data


@dataclass(frozen=True)
class Epochs:
    """Takes the place of a DataLoader for the Trainer.

    Each iteration over it yields the next `length` batches of the task.
    """

    batches: Iterator[Any]
    length: int
    dataset: Any
    batch_size: int

    def __len__(self) -> int:
        return self.length

    def __iter__(self) -> Iterator[Any]:
        return islice(self.batches, self.length)


def without_last(batches: Iterable[Any], an_epoch: int, usage: Usage | None) -> Iterator[Any]:
    """Yield all batches except the last one of each epoch. `an_epoch` is the number of batches in an epoch.

    A batch that is skipped is also retracted from `usage`.
    """
    for number, batch in enumerate(batches, start=1):
        is_last_of_epoch = number % an_epoch == 0
        if not is_last_of_epoch:
            yield batch
        elif usage is not None:
            usage.retract()


def held_out(examples: Batches, batch_size: int) -> Iterable[Any] | None:
    """Return the validation batches for the Trainer: the user's own DataLoader, or else batches of `batch_size`.

    Returns None if there are no examples.
    """
    if not examples.examples:
        return None
    if isinstance(examples, LoaderBatches):
        return examples.for_evaluation(lambda: batch_size)
    return _Passes(examples, batch_size)


@dataclass(frozen=True)
class _Passes:
    """Takes the place of a DataLoader for the Trainer. Each iteration over it yields all held-out examples."""

    examples: Batches
    batch_size: int

    def __len__(self) -> int:
        return math.ceil(self.examples.examples / self.batch_size)

    def __iter__(self) -> Iterator[Any]:
        return iter(self.examples.for_evaluation(lambda: self.batch_size))
