"""Custom: the user's subclass of `metisfl.extensions.Aggregation` computes the trainable floating-point tensors.

All other tensors get the weighted mean, as with FedAvg. The user's state is kept in its stored form between rounds, so
a round receives the same values whether or not the controller was restarted, and a failed round changes nothing.
"""

from __future__ import annotations

import io
from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from typing import Any, ClassVar, Self

import numpy as np

from metisfl.api.warnings import WarningReason
from metisfl.extensions import Update
from metisfl.extensions.loading import AGGREGATION, load
from metisfl.extensions.results import aggregate_into
from metisfl.extensions.shared_state import watching_shared_state
from metisfl.spec.aggregation import AggregationSpec
from metisfl.spec.aggregation_rules import AggregationRule
from metisfl.wire.codecs import Encoding
from metisfl.wire.layout import Buffer, Layout
from metisfl_controller.aggregation.changes import Changes, read_only, trainable_ranges
from metisfl_controller.aggregation.kernels import folding
from metisfl_controller.aggregation.kernels.schedule import Kernel
from metisfl_controller.aggregation.memory import sums_bytes
from metisfl_controller.aggregation.rule import FUSED, ConfiguredRule, RuleContext, Staged
from metisfl_controller.aggregation.sums import SegmentSums, Term

_PREFIX = "custom."
"""The prefix of the names in the stored state, so that a user's name is never one that the file format reserves."""


class Custom(ConfiguredRule):
    """Calls the user's rule, and checks its result."""

    implements: ClassVar[AggregationRule] = AggregationRule.CUSTOM
    gathers: ClassVar[bool] = True
    compares: ClassVar[bool] = True
    needs_base = True

    def __init__(self, context: RuleContext) -> None:
        """Load the user's class. Raises ExtensionError."""
        assert context.spec.custom is not None
        self._spec = context.spec.custom
        self._class = load(AGGREGATION, self._spec)
        self._encoding = encoding = context.encoding
        self._allocate = context.allocate
        self._warn = partial(context.warn, WarningReason.STATE_NOT_STORED)
        self._ranges = trainable_ranges(encoding)
        self._other_sums = [
            SegmentSums(encoded, context.allocate) for encoded in encoding.segments if not encoded.differs
        ]
        self._state: Mapping[str, Buffer] = {}

    @classmethod
    def of(cls, context: RuleContext) -> Self:
        return cls(context)

    @classmethod
    def kernels(cls, spec: AggregationSpec, encoding: Encoding, learners: int) -> Iterator[Kernel]:
        return iter(folding.kernels(encoding, FUSED))

    @classmethod
    def kept_bytes(cls, spec: AggregationSpec, layout: Layout, learners: int) -> int:
        """Return an estimate of the memory that the user's rule needs: the size of two models in float32."""
        return sums_bytes(layout)

    def reset(self) -> None:
        """Do nothing, because the state only changes when a round is finished."""

    def finish(self, base: Buffer | None, last: Sequence[Staged]) -> Buffer:
        """Return the model that the user's rule computes. Raises ValueError, also if that code fails or returns an
        unusable result."""
        assert base is not None
        if not last:
            raise ValueError("there is no update to aggregate")

        model = {
            name: read_only(tensor.of(base).astype(tensor.dtype, copy=False)) for name, tensor in self._ranges.items()
        }
        subtracted = None if self._encoding.updates else model
        updates = [self._update(upload, subtracted) for upload in last]

        # Run the user's rule on the trainable floating-point tensors, with the state that it left last time.
        rule = self._class(self._spec.parameters, last[0].round, self._spec.seed)
        rule.state = {name.removeprefix(_PREFIX): np.load(io.BytesIO(data.data)) for name, data in self._state.items()}
        new_model = self._allocate(self._encoding.layout.nbytes)
        with watching_shared_state(self._class, self._warn):
            aggregate_into({name: tensor.of(new_model) for name, tensor in self._ranges.items()}, rule, model, updates)

        # All other tensors take the weighted mean.
        terms = [Term(upload.content, upload.weight) for upload in last]
        total = sum(upload.weight for upload in last)
        for sums in self._other_sums:
            sums.mean(terms, total, sums.encoded.segment.of(new_model), base=None, share=0.0)

        self._state = _serialise_state(rule.state)
        return new_model

    def state(self) -> Mapping[str, Buffer]:
        return self._state

    def restore(self, state: Mapping[str, Buffer]) -> None:
        super().restore({name: data for name, data in state.items() if not name.startswith(_PREFIX)})
        self._state = dict(sorted(state.items()))

    def _update(self, upload: Staged, subtracted: Mapping[str, Any] | None) -> Update:
        """Return an upload as the `Update` that the user's rule receives.

        `subtracted` is the model to subtract from the upload, or None if the upload is already a difference.
        """
        change = Changes(self._ranges, upload.content, subtracted)
        return Update(upload.learner, change, upload.weight, upload.examples, upload.steps, dict(upload.metrics))


def _serialise_state(state: Mapping[str, Any]) -> dict[str, Buffer]:
    """A rule's state as the bytes of .npy files, which keep shapes and dtypes."""
    stored = {}
    for name, value in state.items():
        file = io.BytesIO()
        np.save(file, value, allow_pickle=False)
        stored[_PREFIX + name] = np.frombuffer(file.getbuffer(), np.uint8)
    return dict(sorted(stored.items()))
