"""The steps that turn a trained model into an update. They run once for each result, however often it is uploaded."""

import math
from abc import ABC, abstractmethod
from dataclasses import dataclass, replace
from typing import Any

import numpy as np
from numpy.typing import NDArray

from metisfl.wire.codecs import Codec, Encoding
from metisfl.wire.layout import Buffer, Layout
from metisfl.wire.masked import is_quantised
from metisfl.wire.reused_memory import ReusedMemory
from metisfl_learner.updates.error_feedback import ErrorFeedback
from metisfl_learner.user_code.checks import DivergedError

_NORM_BLOCK = 1 << 16

_RANGES = {
    Codec.FLOAT32: "its range is that of the tensor's dtype",
    Codec.FLOAT16: "Float16 holds values up to 65504; use codec BFloat16, or a smaller training.learningRate",
    Codec.BFLOAT16: "BFloat16 holds values up to 3.39e38",
    Codec.INT8: "Int8 holds values up to 3.4e38",
    Codec.INT4: "Int4 holds values up to 2.9e38",
    Codec.TOPK: "TopK holds values up to 3.4e38",
}


@dataclass(frozen=True)
class Update:
    """A training result between two steps."""

    task_id: str
    values: Buffer
    """The trained model as a flat buffer, or what the previous step made of it. Steps may overwrite it."""
    base: Buffer
    """The model as received."""
    scale: float = 1.0
    """A factor that the protection applies when it converts `values`. Applying it earlier would round 16-bit tensors a
    second time, which could exceed a limit on the norm."""


class UpdateStep(ABC):
    """One transformation of an update, in the learner's thread. State that depends on whether the upload counts is an
    `UploadState`."""

    @abstractmethod
    def apply(self, update: Update) -> Update:
        """Return the transformed update. Raises DivergedError if the update cannot be sent."""


@dataclass(frozen=True)
class Subtract(UpdateStep):
    """Overwrites the trained model with its difference from the base."""

    layout: Layout

    def apply(self, update: Update) -> Update:
        Encoding(self.layout, Codec.FLOAT32, updates=True).encode(update.values, into=update.values, base=update.base)
        return update


@dataclass(frozen=True)
class ClipNorm(UpdateStep):
    """Scales the difference of the trained tensors down to an L2 norm of at most `limit`."""

    layout: Layout
    limit: float

    def apply(self, update: Update) -> Update:
        changes = (segment.of(update.values) for segment in self.layout.segments if is_quantised(segment))
        norm = math.hypot(*map(_norm, changes))
        return replace(update, scale=self.limit / norm) if norm > self.limit else update


@dataclass(frozen=True)
class Encode(UpdateStep):
    """Encodes the difference between the trained model and the base with the federation's codec, in one pass."""

    encoding: Encoding
    feedback: ErrorFeedback | None
    memory: ReusedMemory

    def apply(self, update: Update) -> Update:
        if self.feedback is None:
            encoded = self.encoding.encode(update.values, self.memory.zeros(self.encoding.nbytes), update.base)
        else:
            encoded = self.feedback.encode(update.task_id, self.encoding, update.values, update.base)
        if flaw := self.encoding.flaw(encoded):
            codec = self.encoding.codec
            raise DivergedError(
                f"train() changed the model by more than codec {codec} can hold: {flaw} once encoded; {_RANGES[codec]}"
            )
        return replace(update, values=encoded)


def _norm(values: NDArray[Any]) -> float:
    """Return the L2 norm, computed in float64. Only the squares of float64 values can overflow; the update then counts
    as zero."""
    blocks = (values[at : at + _NORM_BLOCK].astype(np.float64) for at in range(0, len(values), _NORM_BLOCK))
    with np.errstate(over="ignore"):
        return math.hypot(*(math.sqrt(block @ block) for block in blocks))
