"""Sites that mask small updates."""

from dataclasses import dataclass, field, replace
from typing import Any
from unittest.mock import Mock

import numpy as np

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.schemes import Scheme
from metisfl.wire.codecs import Codec
from metisfl.wire.layout import Layout
from metisfl.wire.masked import masked_values
from metisfl.wire.transport import Transport
from metisfl_learner.privacy.masking import Masks
from metisfl_learner.updates.encoder import Stores, UpdateEncoder
from metisfl_learner.updates.results import Result

ARRAYS = {"w": np.linspace(-1, 1, 300, dtype=np.float32), "b": np.linspace(0, 1, 40)}
LAYOUT = Layout.of(ARRAYS)
BASE = LAYOUT.pack(ARRAYS)
TRANSPORT = Transport(Codec.FLOAT32, scheme=Scheme.MASKS)
RANGE = 2.0
LARGEST = 100


def changes(seed: int) -> dict[str, np.ndarray]:
    rng = np.random.default_rng(seed)
    return {name: rng.normal(0, 0.1, array.shape) for name, array in ARRAYS.items()}


@dataclass
class Site:
    """One learner's masker, and what it has trained."""

    number: int
    masker: Masks
    encoder: UpdateEncoder
    result: Result
    position: int = -1
    steps: list[pb.MaskingStep] = field(default_factory=list)

    @classmethod
    def of(cls, number: int, examples: int = LARGEST, batches: int = 1, **terms: Any) -> Site:
        encoder = UpdateEncoder(replace(TRANSPORT, clip_norm=terms.get("clip_norm", 0.0)), LAYOUT, Stores())
        moved = {name: (ARRAYS[name] + change).astype(ARRAYS[name].dtype) for name, change in changes(number).items()}
        content = encoder.trained(f"t-{number}", LAYOUT.pack(moved), BASE)
        report = pb.TrainingReport(examples=examples, batches=batches)
        masker = Masks(pb.SecureAggregation(clipping_range=RANGE, **terms), 1, Mock())
        return cls(number, masker, encoder, Result(f"t-{number}", 0, 1, content, report))

    def respond(self, **step: Any) -> pb.MaskingReply | None:
        told = pb.MaskingStep(**step)
        self.steps.append(told)
        reply = self.masker.respond(pb.Task(task_id=self.result.task_id, masking=told))
        return None if reply is None else reply.masking

    async def vector(self) -> np.ndarray:
        """What is uploaded."""
        masked = await self.masker.protect(self.result, self.encoder)
        return masked_values(masked.content.buffers[0]).copy()
