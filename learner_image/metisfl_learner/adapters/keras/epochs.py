"""Divides a task into calls of `fit`, so that the epochs of all tasks are those of one long training."""

from typing import NamedTuple


class Position(NamedTuple):
    """Where the next step of training is, counted over all tasks."""

    epoch: int = 0
    batch: int = 0


class Span(NamedTuple):
    """One call of `fit`: some whole epochs, or a part of one."""

    start: Position
    epochs: int
    batches: int
    """The number of batches in each of its epochs."""


def spans(start: Position, epoch_batches: int, epochs: int, steps: int | None) -> list[Span]:
    """Divide a task into calls of `fit`, beginning at `start`.

    The task lasts `steps` steps if that is given, and otherwise `epochs` epochs of `epoch_batches` batches.
    """
    # An unfinished epoch is abandoned if the task counts in epochs, or if the epoch has no batches left.
    can_continue_epoch = bool(steps) and start.batch < epoch_batches
    if start.batch and not can_continue_epoch:
        start = Position(start.epoch + 1)
    if not steps:
        return [Span(start, epochs, epoch_batches)]

    # The steps finish the epoch that has begun, take whole epochs, and begin another one.
    left_in_epoch = -start.batch % epoch_batches
    head_steps = min(steps, left_in_epoch)
    whole_epochs, tail_steps = divmod(steps - head_steps, epoch_batches)
    next_epoch = start.epoch + 1 if head_steps else start.epoch
    candidates = (
        Span(start, epochs=1, batches=head_steps),
        Span(Position(next_epoch), epochs=whole_epochs, batches=epoch_batches),
        Span(Position(next_epoch + whole_epochs), epochs=1, batches=tail_steps),
    )
    return [span for span in candidates if span.epochs and span.batches]
