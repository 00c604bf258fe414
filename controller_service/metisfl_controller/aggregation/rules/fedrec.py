"""FedRec: the mean of every learner's most recent model, whoever took part in this round.

    w_{t+1} = Σ_k p_k · w_k / Σ_k p_k        over all learners k that have ever contributed, each with its last w_k, p_k
                                             (MetisFL's recency rule: Stripelis et al. 2023, arXiv 2311.00334)

A learner's new model replaces its previous one; the model of a learner that has left stays. So a round with
few participants does not forget the others, and when learners come one at a time each moves the model by its share.

The sums are kept from round to round and corrected: what is replaced is subtracted and what is new is added, a pass
over two models. Each of these steps rounds by at most 2^-53 · S, where S = Σ_k p_k · max |w_k| at that time, and what a
large model has left behind stays when it is replaced by a small one. So each step is counted as the number of today's
steps that may round as much, S then / S now; after 2 · `recompute_every` of them, two for each replacement, the sums
are made anew from the files, in the order of the learners' names. The mean is always within
(2 · recompute_every + K + 2) · 2^-53 · S / Σ p of the exact one, for each segment by its own S.

A model is w_k as uploaded, clipped and scaled (w_t + s · u_k) where that is asked for; where learners upload updates,
it is w_t + u_k, rounded to the tensor's dtype. Each is a file of the state directory as long as it counts, and counts
once the version that it went into is committed. Of a round that is not, nothing remains.
"""

import math
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from typing import ClassVar, Self

import numpy as np
from numpy.typing import NDArray

from metisfl.spec.aggregation import AggregationSpec
from metisfl.spec.aggregation_rules import AggregationRule
from metisfl.wire.codecs import Codec, Encoding
from metisfl.wire.layout import Buffer, Layout
from metisfl_controller.aggregation.contributions import Contributions
from metisfl_controller.aggregation.kernels import folding, kinds, norms
from metisfl_controller.aggregation.kernels.schedule import Kernel
from metisfl_controller.aggregation.rule import FUSED, RuleContext, Staged
from metisfl_controller.aggregation.rules.mean import PLAIN, MeanOptions, WeightedMean
from metisfl_controller.aggregation.sums import SegmentSums, Term, largest_of, write_scaled

_MANIFEST = "contributions"


class FedRec(WeightedMean):
    """The mean of each learner's latest model. Its sums contain whole models, and are kept from round to round."""

    implements: ClassVar[AggregationRule] = AggregationRule.FED_REC
    learner_state: ClassVar[frozenset[str]] = frozenset({_MANIFEST})
    stores_updates: ClassVar[bool] = True

    def __init__(
        self,
        encoding: Encoding,
        contributions: Contributions,
        options: MeanOptions = PLAIN,
        *,
        recompute_every: int = 1000,
    ) -> None:
        """Create the rule for uploads with this `encoding`.

        To limit rounding errors, the sums are computed again from the stored models after `recompute_every`
        replacements, or in every round if that is 0.
        """
        super().__init__(Encoding(encoding.layout, Codec.FLOAT32), replace(options, clip=None))
        self._uploads = encoding
        self._clip = options.clip
        self.needs_base = self.needs_base or self._clip is not None or encoding.updates
        self._contributions = contributions
        self._recompute_every = recompute_every
        self._rounding_bound = np.zeros(len(self._sums))
        """For each segment, the sum of S over the steps since the sums were last computed from the files."""
        self._sum_bound = np.zeros(len(self._sums))
        """S of each segment, as updated during a round. Its own rounding errors are counted in `_rounding_bound`."""
        self._committed = self._stored = np.frombuffer(b"{}", np.uint8)
        """The manifests of the newest version, and of the newest version whose state was stored."""
        self._finished = True
        """Whether everything that was folded is part of `_committed`."""

    @classmethod
    def of(cls, context: RuleContext) -> Self:
        return cls(
            context.encoding,
            Contributions(context.directory / "contributions", context.encoding.layout.nbytes),
            MeanOptions.of(context),
            # Sums that are always made in one order do not depend on what has been replaced, nor on restarts.
            recompute_every=0 if context.spec.deterministic else context.spec.fed_rec_or_default.recompute_every,
        )

    @classmethod
    def kernels(cls, spec: AggregationSpec, encoding: Encoding, learners: int) -> Iterator[Kernel]:
        """Yield the kernels for the sums of whole models, and for turning uploads into whole models."""
        yield from super().kernels(spec, Encoding(encoding.layout, Codec.FLOAT32), learners)
        yield from folding.kernels(encoding, 1)
        if spec.clip_norm:
            yield from norms.kernels(encoding)

    @classmethod
    def kept_bytes(cls, spec: AggregationSpec, layout: Layout, learners: int) -> int:
        """Return the memory of the mean, and of one more model, because one update at a time is written as a whole
        model."""
        return super().kept_bytes(spec, layout, learners) + layout.nbytes

    def reset(self) -> None:
        """Begin a round. If the previous one was not finished, what it has folded is discarded."""
        if not self._finished:
            self._contributions.restore(self._committed)
            self._recompute()
        self._contributions.remove_all_but(self._committed, self._stored)

    def fold(self, uploads: Sequence[Staged], base: Buffer | None = None) -> None:
        """Replace the previous models of these learners. Raises OSError when the disk has no room."""
        terms = []
        for upload in uploads:
            self._finished = False
            kinds.require(upload.content, self._uploads.nbytes, "an upload")

            # Subtract the learner's previous model from the sums.
            if (replaced := self._contributions.get(upload.learner)) is not None:
                terms.append(self._term(upload.learner, -1.0))
                self._rounding_bound += self._sum_bound
                self._sum_bound = np.maximum(self._sum_bound - replaced.weight * np.array(replaced.largest), 0.0)

            # Add its new model. Each change of the sums adds their bound to the estimate of the rounding error.
            model = self._whole_model(upload, base)
            largest = [largest_of(sums.encoded.segment.of(model)) for sums in self._sums]
            self._contributions.put(upload.learner, model, upload.weight, largest)
            terms.append(self._term(upload.learner, 1.0))
            self._sum_bound += upload.weight * np.array(largest)
            self._rounding_bound += self._sum_bound

        for sums in self._sums:
            sums.add(terms)

    def finish(self, base: Buffer | None = None, last: Sequence[Staged] = ()) -> Buffer:
        """Return the new model, as `WeightedMean.finish` does. The files of the models in it are durable when this
        returns."""
        self.fold(last, base)
        self._sum_bound = self._largest_sums()

        # Recompute the sums from the files once the rounding errors of a segment may have grown too large.
        # Where all values are 0, such as the count of a frozen BatchNorm, nothing rounds.
        is_inexact = (self._rounding_bound > 0) & (self._rounding_bound >= 2 * self._recompute_every * self._sum_bound)
        if self._recompute_every == 0 or is_inexact.any():
            self._recompute()

        self._total = self._stepped_total = math.fsum(self._contributions.weights)
        model = super().finish(base)
        self._committed = self._contributions.sync()
        self._finished = True
        return model

    def state(self) -> Mapping[str, Buffer]:
        self._stored = self._committed
        return {_MANIFEST: self._committed, **super().state()}

    def restore(self, state: Mapping[str, Buffer]) -> None:
        """Continue from a stored version. Raises OSError or ValueError if a file is missing or damaged."""
        if state and state.keys() == super().state().keys():
            super().restore(state)  # Another federation has left only the moments.
            return

        moments = dict(state)
        if _MANIFEST not in moments:
            raise ValueError("FedRec's state must list the learners' last models, but this one does not")
        self._committed = self._stored = moments.pop(_MANIFEST)
        super().restore(moments)

        self._contributions.restore(self._committed)
        self._contributions.check()
        self._recompute()

    def _whole_model(self, upload: Staged, base: Buffer | None) -> Buffer:
        """Return the whole model that results from an upload, after its update has been clipped and scaled."""
        scale = upload.scale * (1.0 if self._clip is None else self._clip.scale(upload.content, base))
        if scale == 1.0 and not self._uploads.updates:
            return upload.content
        if base is None:
            raise ValueError("updates are differences: the model that they were made from is needed")

        model = self._allocate(self._uploads.layout.nbytes)
        for encoded, whole_segment in zip(self._uploads.segments, self._whole_segments, strict=True):
            out = encoded.segment.of(model)
            if encoded.differs:
                # The result is base + scale · update, or (1 − scale) · base + scale · model.
                base_share = 1.0 if self._uploads.updates else 1.0 - scale
                write_scaled(encoded, upload.content, scale, out, encoded.segment.of(base), base_share)
            elif upload.scale == 1.0:
                out[...] = encoded.raw(upload.content)
            else:
                # Other tensors are not clipped, and are mixed with the base by the scale of the upload alone.
                mixed = SegmentSums(encoded, self._allocate)
                mixed.add([Term(base, 1.0 - upload.scale)], whole_segment)
                mixed.mean([Term(upload.content, upload.scale)], divisor=1.0, out=out, base=None, share=0.0)
        return model

    def _term(self, learner: str, sign: float) -> Term:
        """Return a learner's last model as a term that is added (`sign` 1) or subtracted (`sign` -1)."""
        return Term(self._contributions.model(learner), sign * self._contributions[learner].weight)

    def _recompute(self) -> None:
        """Compute the sums again from the stored models, in the order of the learners' names."""
        for sums in self._sums:
            sums.empty = True
        learners = self._contributions.learners
        for start in range(0, len(learners), FUSED):
            batch = learners[start : start + FUSED]
            terms = [self._term(learner, 1.0) for learner in batch]
            for sums in self._sums:
                sums.add(terms)
        self._sum_bound = self._largest_sums()
        self._rounding_bound[:] = 0

    def _largest_sums(self) -> NDArray[np.float64]:
        """Return S, the bound of the weighted sum, for each segment."""
        return np.array(self._contributions.weighted_largest(len(self._sums)))
