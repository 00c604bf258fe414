"""Divides a task into calls of `fit`, so that the epochs of all tasks are those of one long training."""

from __future__ import annotations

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
    if start.batch and (not steps or start.batch >= epoch_batches):
        start = Position(start.epoch + 1)
    if not steps:
        return [Span(start, epochs, epoch_batches)]
    # The steps finish the epoch that has begun, take whole epochs, and begin another one.
    left_in_epoch = -start.batch % epoch_batches
    head = min(steps, left_in_epoch)
    whole, tail = divmod(steps - head, epoch_batches)
    epoch = start.epoch + 1 if head else start.epoch
    found = Span(start, 1, head), Span(Position(epoch), whole, epoch_batches), Span(Position(epoch + whole), 1, tail)
    return [span for span in found if span.epochs and span.batches]
