"""SCAFFOLD: control variates take out of each learner's steps what leads away from the common optimum.

    learner k, after K_k steps y ← y − η · (g_k(y) − c_k + c) from x:
        c_k⁺ = c_k − c + (x − y_k) / (K_k · η),   Δc_k = c_k⁺ − c_k
    server:
        x ← x + Σ_S p_k · (y_k − x) / Σ_S p_k
        c ← (P · c + Σ_S p_k · Δc_k) / P⁺
                                                (Karimireddy et al. 2020, arXiv 1910.06378, algorithm 1, option II)

S are the round's learners and p_k their weights; P sums the weights of all learners that had a part in c before, P⁺
with those of this round. So c is always Σ p_k · c_k / Σ p_k over the learners seen so far, and the corrections c − c_k
add up to nothing. With equal weights, and once all N learners were seen, the last line is the paper's
c ← c + |S| / N · mean Δc. The paper's global step size η_g is a server optimiser's: Momentum with momentum 0.

That sum only holds while nobody forgets its c_k. Each update says, in its stamp, from which variate its Δc_k leads on.
When that is not the one that is part of c (a learner lost its state, or its upload counted and it never heard of that),
or when a weight changed, all begin anew after the round: c = 0 and another generation, in which every c_k is 0 as well.
It costs what the variates had learned. Going on would leave the lost c_k in c for good, a bias on every later step.
A learner that leaves for good keeps its part in c, as in the paper.

All control variates are reset if a learner loses its own, if its weight changes, or if a repeated round lacks an
earlier contributor. The control variate of a learner that has left permanently remains part of c.
"""

import json
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import ClassVar, Self

import numpy as np

from metisfl.api.warnings import WarningReason
from metisfl.spec.aggregation import AggregationSpec
from metisfl.spec.aggregation_rules import AggregationRule
from metisfl.wire.codecs import Codec, Encoding
from metisfl.wire.control_variates import Stamp, control_layout
from metisfl.wire.layout import Buffer, Layout, aligned_zeros
from metisfl.wire.sections import Sections
from metisfl_controller.aggregation.kernels import folding, kinds
from metisfl_controller.aggregation.kernels.schedule import Kernel
from metisfl_controller.aggregation.memory import sums_bytes
from metisfl_controller.aggregation.rule import FUSED, ConfiguredRule, RuleContext, Staged, WarnCallback
from metisfl_controller.aggregation.rules.fedavg import FedAvg
from metisfl_controller.aggregation.rules.mean import WeightedMean
from metisfl_controller.aggregation.sums import SegmentSums, Term

_VARIATE = "control"
"""The name of c with its stamp in the rule's state."""

_LEARNERS = "control_learners"
"""The name of the learners' parts in c, as JSON, in the rule's state."""


@dataclass(frozen=True)
class Part:
    """Records how a learner counts in the global control variate: its weight, and the number of its own variate."""

    weight: float
    number: int


@dataclass
class _Round:
    """Collects the parts of the learners that upload in one round.

    `broken` lists those whose control variate no longer matches the one that the global variate includes.
    """

    parts: dict[str, Part] = field(default_factory=dict)
    broken: list[str] = field(default_factory=list)


class Scaffold(ConfiguredRule):
    """Computes the model with `mean`, and the control variate c of each trainable floating-point tensor from float64
    sums that are rounded once."""

    implements: ClassVar[AggregationRule] = AggregationRule.SCAFFOLD
    learner_state: ClassVar[frozenset[str]] = frozenset({_VARIATE, _LEARNERS})

    def __init__(
        self,
        mean: WeightedMean,
        uploads: Sections,
        warn: WarnCallback,
        allocate: Callable[[int], Buffer] = aligned_zeros,
    ) -> None:
        """Create the rule with a global control variate of zero.

        `mean` averages the models. `uploads` must have a control section, and `allocate` is the same as for `mean`.
        """
        assert uploads.control is not None
        self.needs_base = mean.needs_base
        self._mean = mean
        self._uploads = uploads
        self._control = uploads.control
        self._warn = warn
        self._allocate = allocate
        self._sums = [SegmentSums(encoded, allocate) for encoded in self._control.segments if encoded.differs]
        self._parts: dict[str, Part] = {}
        self._round = _Round()
        self._variate = self._zero_variate(generation=1)

    @classmethod
    def of(cls, context: RuleContext) -> Self:
        control = Encoding(control_layout(context.encoding.layout), Codec.FLOAT32)
        mean = FedAvg.of(context)
        return cls(mean, Sections.of(context.encoding, control), context.warn, context.allocate)

    @classmethod
    def kernels(cls, spec: AggregationSpec, encoding: Encoding, learners: int) -> Iterator[Kernel]:
        yield from FedAvg.kernels(spec, encoding, learners)
        yield from folding.kernels(Encoding(control_layout(encoding.layout), Codec.FLOAT32), FUSED)

    @classmethod
    def kept_bytes(cls, spec: AggregationSpec, layout: Layout, learners: int) -> int:
        """Return the memory of FedAvg and of the control variates: their sums, the one that is served, the next, and
        its chunk messages."""
        control = control_layout(layout)
        return FedAvg.kept_bytes(spec, layout, learners) + sums_bytes(control) + 3 * control.nbytes

    def reset(self) -> None:
        self._mean.reset()
        self._round = _Round()
        for sums in self._sums:
            sums.empty = True

    def fold(self, uploads: Sequence[Staged], base: Buffer | None = None) -> None:
        self._mean.fold(uploads, base)
        terms = self._terms(uploads)
        for sums in self._sums:
            sums.add(terms)

    def finish(self, base: Buffer | None, last: Sequence[Staged]) -> Buffer:
        model = self._mean.finish(base, last)
        terms = self._terms(last)
        if self._round.broken:
            self._reset_variates()
        else:
            self._update_variate(terms)
        return model

    def control(self) -> Buffer:
        """Return c with its stamp. The buffer is not modified later."""
        return self._variate

    def state(self) -> Mapping[str, Buffer]:
        parts = {learner: [part.weight, part.number] for learner, part in self._parts.items()}
        learners = np.frombuffer(json.dumps(parts).encode(), np.uint8)
        return {**self._mean.state(), _VARIATE: self._variate, _LEARNERS: learners}

    def restore(self, state: Mapping[str, Buffer]) -> None:
        """Continue with a stored control variate and optimiser state. Raises ValueError if they do not fit."""
        if state and state.keys() == self._mean.state().keys():
            self._mean.restore(state)  # Another federation has left only the moments.
            return

        optimizer_state = dict(state)
        variate = optimizer_state.pop(_VARIATE, None)
        stored_parts = optimizer_state.pop(_LEARNERS, None)
        if variate is None or stored_parts is None or variate.size != self._control.nbytes:
            raise ValueError(f"the state holds {', '.join(state) or 'nothing'}, and no control variate of this model")

        self._mean.restore(optimizer_state)
        self._variate = variate
        parts = json.loads(stored_parts.tobytes())
        self._parts = {learner: Part(weight, number) for learner, (weight, number) in parts.items()}

    def _terms(self, uploads: Sequence[Staged]) -> list[Term]:
        """Check each upload's stamp, and return the uploads' terms in the sums."""
        terms = []
        for upload in uploads:
            kinds.require(upload.content, self._uploads.nbytes, "an upload")
            *_, control_section = self._uploads.split(upload.content)
            _name, _encoding, change = control_section
            stamp = Stamp.of(self._control.layout, change)
            if not self._continues_its_part(upload, stamp):
                self._round.broken.append(upload.learner)
            self._round.parts[upload.learner] = Part(upload.weight, stamp.number)
            terms.append(Term(change, upload.weight))
        return terms

    def _continues_its_part(self, upload: Staged, stamp: Stamp) -> bool:
        """Return whether an upload's control variate follows on from the one that the global variate includes.

        This requires the same generation, the expected previous number, and an unchanged weight.
        """
        if stamp.generation != self._generation:
            return False
        recorded_part = self._parts.get(upload.learner)
        if recorded_part is None:
            return stamp.previous == 0
        return recorded_part == Part(upload.weight, stamp.previous)

    @property
    def _generation(self) -> int:
        return Stamp.of(self._control.layout, self._variate).generation

    def _update_variate(self, terms: Sequence[Term]) -> None:
        """Record the parts of the round's learners, and replace the control variate c.

        The new one is (previous total weight · c + sum of the changes) / new total weight.
        """
        previous_total = sum(part.weight for part in self._parts.values())
        self._parts |= self._round.parts
        total = sum(part.weight for part in self._parts.values())

        variate = self._zero_variate(self._generation)
        for sums in self._sums:
            segment = sums.encoded.segment
            sums.mean(
                terms, total, out=segment.of(variate), base=segment.of(self._variate), share=previous_total / total
            )
        self._variate = variate

    def _reset_variates(self) -> None:
        """Begin a new generation, in which all control variates are zero, and warn about it."""
        self._warn(
            WarningReason.CONTROL_VARIATES_RESET,
            f"control variates restart at zero: those of {', '.join(self._round.broken)} no longer match the global "
            "one, because their state was lost or their weight changed",
        )
        self._parts = {}
        self._variate = self._zero_variate(self._generation + 1)

    def _zero_variate(self, generation: int) -> Buffer:
        """Return a control variate of zeros with the stamp of this generation."""
        variate = self._allocate(self._control.nbytes)
        Stamp(generation).write(self._control.layout, variate)
        return variate
