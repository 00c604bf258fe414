"""What all rules of the weighted-mean family share: running sums, scaled and clipped updates, and a server's step.

    w_{t+1} = w_t + step( Σ_k q_k · s_k · u_k / D )        u_k = w_k − w_t

for the tensors that are stepped (trainable floating point). p_k is an upload's weight, q_k and D are for the rule to
say (FedAvg: p_k and Σ p_k), s_k is its scale after clipping, and `step` a server optimiser's, or nothing. Running means
and integers become w_t + Σ_k p_k · s_k · u_k / Σ_k p_k, with the scale before clipping. Without scales, that is their
weighted mean. If the weighted mean of these scales exceeds 1, all scales are divided by it.

With c = Σ_k q_k · s_k / D the mean step is also Σ_k (q_k · s_k) · w_k / D − c · w_t. So whole models are summed as they
came, without forming a difference, and what is missing of w_t is added once, at the end: with effective weights
q_k · s_k and a share of 1 − c of the base. FedAvg without scales has c = 1, and needs no base.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Self

from metisfl.spec.aggregation import AggregationSpec
from metisfl.wire.codecs import Codec, Encoding
from metisfl.wire.layout import Buffer, Layout, aligned_zeros
from metisfl_controller.aggregation.clipping import NormClip
from metisfl_controller.aggregation.kernels import folding, kinds, norms, steps
from metisfl_controller.aggregation.kernels.schedule import Kernel
from metisfl_controller.aggregation.memory import sums_bytes
from metisfl_controller.aggregation.optimizers.choice import step_of
from metisfl_controller.aggregation.optimizers.optimizer import ServerOptimizer, moments_nbytes
from metisfl_controller.aggregation.rule import FUSED, ConfiguredRule, RuleContext, Staged
from metisfl_controller.aggregation.sums import SegmentSums, Term


@dataclass(frozen=True)
class MeanOptions:
    """The options of a weighted mean. `allocate` allocates zeroed buffers for the sums and the mean, aligned to 64
    bytes. It may raise OSError."""

    allocate: Callable[[int], Buffer] = aligned_zeros
    clip: NormClip | None = None
    optimizer: ServerOptimizer | None = None

    @classmethod
    def of(cls, context: RuleContext) -> Self:
        spec = context.spec
        encoding = context.encoding
        allocate = context.allocate
        step = step_of(spec.server_optimizer)
        return cls(
            allocate=allocate,
            clip=NormClip(float(spec.clip_norm), encoding) if spec.clip_norm else None,
            optimizer=ServerOptimizer(step, encoding.layout, allocate, context.rate_factor) if step else None,
        )


PLAIN = MeanOptions()


class WeightedMean(ConfiguredRule):
    """Running weighted sums of one round. With K uploads the mean is within (K + 2) · 2^-53 · max |x| of the exact one
    before it is rounded, once, to the tensor's dtype; integers are exact while Σ p_k · |x| stays below 2^53."""

    def __init__(self, encoding: Encoding, options: MeanOptions = PLAIN) -> None:
        """Prepare the running sums for uploads with this `encoding`."""
        self._encoding = encoding
        self._allocate = options.allocate
        self._clip = options.clip
        self._optimizer = options.optimizer
        self.needs_base = self._clip is not None or self._optimizer is not None
        self._sums = [SegmentSums(encoded, options.allocate) for encoded in encoding.segments]
        self._whole_segments = Encoding(encoding.layout, Codec.FLOAT32).segments
        self._total = self._stepped_total = 0.0
        self._unscaled = 0.0
        """Σ_k p_k · (1 − s_k), with the scales before clipping: the weight that the base keeps."""

    @classmethod
    def of(cls, context: RuleContext) -> Self:
        return cls(context.encoding, MeanOptions.of(context))

    @classmethod
    def kernels(cls, spec: AggregationSpec, encoding: Encoding, learners: int) -> Iterator[Kernel]:
        yield from folding.kernels(encoding, FUSED)
        if spec.clip_norm:
            yield from norms.kernels(encoding)
        if step := step_of(spec.server_optimizer):
            yield from steps.kernels(encoding.layout, len(step.initial))

    @classmethod
    def kept_bytes(cls, spec: AggregationSpec, layout: Layout, learners: int) -> int:
        """Return the memory for the sums, and for the moments of a server optimiser."""
        step = step_of(spec.server_optimizer)
        moments_bytes = len(step.initial) * moments_nbytes(layout) if step else 0
        return sums_bytes(layout) + moments_bytes

    def update_weight(self, upload: Staged) -> float:
        """Return the weight q_k of an upload's update, before scaling."""
        return upload.weight

    def divisor(self) -> float:
        """Return the divisor D, after all uploads of the round have been counted."""
        return self._total

    def count(self, upload: Staged) -> None:
        """Count an upload of the round in the total weight."""
        self._total += upload.weight

    @property
    def total_weight(self) -> float:
        return self._total

    def reset(self) -> None:
        """Discard everything. The next fold overwrites the sums."""
        self._total = self._stepped_total = self._unscaled = 0.0
        for sums in self._sums:
            sums.empty = True

    def fold(self, uploads: Sequence[Staged], base: Buffer | None = None) -> None:
        """Add uploads. Their memory may be reused afterwards. Several at once cost less than one at a time."""
        plain_terms, stepped_terms = self._terms(uploads, base)
        for sums in self._sums:
            sums.add(stepped_terms if sums.encoded.differs else plain_terms)

    def finish(self, base: Buffer | None = None, last: Sequence[Staged] = ()) -> Buffer:
        """Add the `last` uploads and return the new model as a buffer of the layout, in one pass over both.

        Nothing can be folded afterwards until `reset`. Raises ValueError when nothing of positive weight was folded, or
        when the result left the range of a tensor's dtype.
        """
        plain_terms, stepped_terms = self._terms(last, base)
        if not self._total > 0:
            raise ValueError("there is nothing to average: no update has a positive weight")

        layout = self._encoding.layout

        # Scales above 1 can add more weight than the total. The divisors then grow, so the factors add up to at most 1.
        excess_weight = max(0.0, -self._unscaled)
        divisor = self.divisor() * (1 + excess_weight / self._total)
        if base is not None:
            kinds.require(base, layout.nbytes, "a base")

        model = self._allocate(layout.nbytes)
        for sums, whole_segment in zip(self._sums, self._whole_segments, strict=True):
            segment = sums.encoded.segment
            out = segment.of(model)

            # Tensors that are only averaged: the base gets the weight that scaling has taken from the uploads.
            if not sums.encoded.differs:
                if self._unscaled > 0:
                    sums.add([Term(_require_base(base), self._unscaled)], whole_segment)
                sums.mean(plain_terms, self._total + excess_weight, out, base=None, share=0.0)
                continue

            # Trainable floating-point tensors: the mean is either the result or the input of the server optimiser.
            base_share = self._share_of_base(divisor)
            if self._optimizer is not None:
                sums.add(stepped_terms)
                self._optimizer.step(sums, divisor, base_share - 1.0, segment.of(_require_base(base)), out)
            else:
                base_segment = segment.of(_require_base(base)) if base_share else None
                sums.mean(stepped_terms, divisor, out, base_segment, base_share)
        return model

    def state(self) -> Mapping[str, Buffer]:
        return {} if self._optimizer is None else self._optimizer.state()

    def restore(self, state: Mapping[str, Buffer]) -> None:
        if self._optimizer is None:
            super().restore(state)
        else:
            self._optimizer.restore(state)

    def _terms(self, uploads: Sequence[Staged], base: Buffer | None) -> tuple[list[Term], list[Term]]:
        """Count the uploads in the round's weights, and return their weighted terms as two lists.

        The first list is for tensors that are only averaged. The second is for trainable floating-point tensors, to
        which clipping and the server optimiser apply.
        """
        plain_terms = []
        stepped_terms = []
        for upload in uploads:
            kinds.require(upload.content, self._encoding.nbytes, "an upload")
            scale = upload.scale
            if self._clip is not None:
                scale *= self._clip.scale(upload.content, base)

            self.count(upload)
            stepped_weight = self.update_weight(upload) * scale
            self._stepped_total += stepped_weight
            self._unscaled += upload.weight * (1 - upload.scale)

            plain_terms.append(Term(upload.content, upload.weight * upload.scale))
            stepped_terms.append(Term(upload.content, stepped_weight))
        return plain_terms, stepped_terms

    def _share_of_base(self, divisor: float) -> float:
        """Return the factor by which the base model is added to sums / divisor, for trainable tensors."""
        return 1.0 if self._encoding.updates else 1.0 - self._stepped_total / divisor


def _require_base(base: Buffer | None) -> Buffer:
    if base is None:
        raise ValueError("updates are differences: the model that they were made from is needed")
    return base
