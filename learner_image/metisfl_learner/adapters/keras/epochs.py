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
    """In each of its epochs."""


def spans(start: Position, epoch_batches: int, epochs: int, steps: int | None) -> list[Span]:
    """The spans of a task with so many `steps`, or else `epochs`. A whole epoch has `epoch_batches` batches."""
    if start.batch and (not steps or start.batch >= epoch_batches):
        start = Position(start.epoch + 1)
    if not steps:
        return [Span(start, epochs, epoch_batches)]
    head = min(steps, -start.batch % epoch_batches)
    whole, tail = divmod(steps - head, epoch_batches)
    epoch = start.epoch + bool(head)
    found = Span(start, 1, head), Span(Position(epoch), whole, epoch_batches), Span(Position(epoch + whole), 1, tail)
    return [span for span in found if span.epochs and span.batches]
