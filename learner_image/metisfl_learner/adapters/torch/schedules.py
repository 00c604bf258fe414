"""Learning rates that change over the rounds."""

from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from typing import Any, Literal

from torch.optim import lr_scheduler

from metisfl_learner.adapters.torch.optimizers import require_factory
from metisfl_learner.learner import TrainingTask

type SchedulerFactory = Callable[[Any], Any]
"""A function from an optimiser to a scheduler of torch.optim.lr_scheduler."""

type Interval = Literal["epoch", "step"]

_BY_POSITION = (lr_scheduler.LambdaLR, lr_scheduler.OneCycleLR, lr_scheduler.CyclicLR)
"""The schedulers whose next step depends only on the number of steps so far."""


@dataclass(frozen=True)
class Schedule:
    """A scheduler that is stepped after each epoch or after each batch, counted from the first round on.

    Each task has a new optimiser and scheduler, so the steps of earlier rounds are taken first, as if those rounds had
    been as long as this one. The learning rate therefore depends neither on restarts nor on missed rounds.
    """

    factory: SchedulerFactory
    interval: Interval

    def __post_init__(self) -> None:
        example = "lambda optimizer: torch.optim.lr_scheduler.ExponentialLR(optimizer, 0.9)"
        require_factory("scheduler", self.factory, example)
        if self.interval not in ("epoch", "step"):
            raise ValueError(f"scheduler_interval is '{self.interval}'; it must be 'epoch' or 'step'")

    def scheduler_after(self, steps: int, optimizer: Any) -> Any:
        """Return a new scheduler that has been stepped `steps` times."""
        scheduler = self.factory(optimizer)
        # PyTorch warns of a scheduler that is stepped before its optimiser. Without gradients, this changes nothing.
        optimizer.zero_grad()
        optimizer.step()
        if steps > 1 and _jump(scheduler, steps - 1):
            steps = 1
        for _ in range(steps):
            scheduler.step()
        return scheduler

    def over(
        self, batches: Iterable[Any], optimizer: Any, task: TrainingTask, an_epoch: int, own_epoch: int | None = None
    ) -> Iterator[Any]:
        """Yield the batches of a task, and step the scheduler between them. An epoch has `an_epoch` batches, and a task
        with steps counts as one epoch.

        If the schedule was made for epochs of `own_epoch` batches, it is stretched to last as many rounds.
        """
        batches_per_round = task.steps or task.epochs * an_epoch
        if self.interval == "step":
            steps_per_round = task.steps or task.epochs * (own_epoch or an_epoch)
        else:
            steps_per_round = 1 if task.steps else task.epochs
        scheduler = self.scheduler_after((task.round - 1) * steps_per_round, optimizer)

        steps = 0
        for number, batch in enumerate(batches, start=1):
            yield batch
            if number * steps_per_round // batches_per_round > steps:
                scheduler.step()
                steps += 1


def _jump(scheduler: Any, steps: int) -> bool:
    """Prepare a new scheduler for its next step as if it had taken `steps`, and return whether that is possible.

    Taking them all would make each round slower than the one before. Only PyTorch's own classes are known well enough.
    """
    is_own = type(scheduler).__module__ == lr_scheduler.__name__
    has_formula = is_own and hasattr(scheduler, "_get_closed_form_lr")
    if not (has_formula or type(scheduler) in _BY_POSITION) or scheduler.last_epoch != 0:
        return False
    scheduler.last_epoch = steps
    if has_formula:
        for group, rate in zip(scheduler.optimizer.param_groups, scheduler._get_closed_form_lr(), strict=True):
            group["lr"] = rate
    return True
