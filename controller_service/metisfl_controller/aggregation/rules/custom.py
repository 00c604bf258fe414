"""Custom: the user's subclass of `metisfl.extensions.Aggregation` computes the trainable floating-point tensors.

All other tensors get the weighted mean, as with FedAvg. The user's state is kept in its stored form between rounds, so
a round receives the same values whether or not the controller was restarted, and a failed round changes nothing.
"""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from typing import ClassVar, Self

from metisfl.api.warnings import WarningReason
from metisfl.archive.rule_state import RULE_PREFIX
from metisfl.extensions import Update, Weights
from metisfl.extensions.instructions import ValuesNotSent, has_instructions, instruction_for, instructs
from metisfl.extensions.loading import AGGREGATION, load
from metisfl.extensions.results import aggregate_into, write_named_models
from metisfl.extensions.shared_state import watching_shared_state
from metisfl.spec.aggregation import AggregationSpec
from metisfl.spec.aggregation_rules import AggregationRule
from metisfl.wire.codecs import Encoding
from metisfl.wire.layout import Buffer, Layout
from metisfl.wire.limits import MAX_VALUES_BYTES
from metisfl.wire.values import decode_values
from metisfl_controller.aggregation.changes import Changes, trainable_ranges
from metisfl_controller.aggregation.kept_by_rule import (
    models_view,
    serialise_state,
    state_copy,
    state_view,
    stored_tensors,
    weights_view,
)
from metisfl_controller.aggregation.kernels import folding
from metisfl_controller.aggregation.kernels.schedule import Kernel
from metisfl_controller.aggregation.mapped import mapped_zeros
from metisfl_controller.aggregation.memory import sums_bytes
from metisfl_controller.aggregation.rule import FUSED, ConfiguredRule, RuleContext, Staged
from metisfl_controller.aggregation.sums import SegmentSums, Term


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
        self._files_of = context.named_models
        self._staging = context.directory / "staging"
        self._named: Mapping[str, Buffer] = {}

    @classmethod
    def of(cls, context: RuleContext) -> Self:
        return cls(context)

    @classmethod
    def kernels(cls, spec: AggregationSpec, encoding: Encoding, learners: int) -> Iterator[Kernel]:
        return iter(folding.kernels(encoding, FUSED))

    @classmethod
    def kept_bytes(cls, spec: AggregationSpec, layout: Layout, learners: int) -> int:
        """Return an estimate of the memory that the user's rule needs: the size of two models in float32.

        With instructions, the values of each learner wait in memory, either in its task or with its update.
        """
        return sums_bytes(layout) + (learners * MAX_VALUES_BYTES if has_instructions(spec) else 0)

    def reset(self) -> None:
        """Do nothing, because the state only changes when a round is finished."""

    def finish(self, base: Buffer | None, last: Sequence[Staged]) -> Buffer:
        """Return the model that the user's rule computes. Raises ValueError, also if that code fails or returns an
        unusable result."""
        assert base is not None
        if not last:
            raise ValueError("there is no update to aggregate")

        number = last[0].round
        model = weights_view({name: tensor.of(base) for name, tensor in self._ranges.items()}, self._ranges)
        stored = {name: stored_tensors(file) for name, file in self._files_of(number - 1).items()}
        models = {name: weights_view(tensors, self._ranges) for name, tensors in stored.items()}
        updates = [self._update(upload, model, models) for upload in last]

        # Run the user's rule on the trainable floating-point tensors, with what it left last time.
        rule = self._class(self._spec.parameters, number, self._spec.seed)
        rule.state = state_copy(self._state)
        if instructs(self._class):
            rule.models = {name: dict(weights) for name, weights in models.items()}
        new_model = self._allocate(self._encoding.layout.nbytes)
        with watching_shared_state(self._class, self._warn):
            aggregate_into(self._trainable(new_model), rule, model, updates)
        self._average_other_tensors(last, new_model)

        state = serialise_state(rule.state)
        named: dict[str, Buffer] = {}
        write_named_models(rule, model, lambda name: self._trainable(named.setdefault(name, self._new_file())))
        if named and self._other_sums:
            self._complete(named, last, state, stored)
        self._state = state
        self._named = named
        return new_model

    def state(self) -> Mapping[str, Buffer]:
        return self._state

    def take_named_models(self) -> Mapping[str, Buffer] | None:
        named, self._named = self._named, {}
        return named if instructs(self._class) else None

    def restore(self, state: Mapping[str, Buffer]) -> None:
        super().restore({name: data for name, data in state.items() if not name.startswith(RULE_PREFIX)})
        self._state = dict(sorted(state.items()))

    def _update(self, upload: Staged, model: Weights, models: Mapping[str, Weights]) -> Update:
        """Return an upload as the `Update` that the user's rule receives."""
        name = upload.model if upload.model in models else None
        subtracted = None if self._encoding.updates else models.get(upload.model, model)
        change = Changes(self._ranges, upload.content, subtracted)
        values = decode_values(upload.values) if instructs(self._class) else ValuesNotSent()
        sizes = upload.weight, upload.examples, upload.steps
        return Update(
            upload.learner,
            change,
            *sizes,
            dict(upload.metrics),
            model=name,
            values=values,
            undefined_metrics=upload.undefined_metrics,
        )

    def _trainable(self, model: Buffer) -> Weights:
        return {name: tensor.of(model) for name, tensor in self._ranges.items()}

    def _new_file(self) -> Buffer:
        """Return a buffer for a named model. It is a mapped file, because the memory budget has no room for them."""
        return mapped_zeros(self._staging, self._encoding.layout.nbytes)

    def _average_other_tensors(self, uploads: Sequence[Staged], model: Buffer) -> None:
        """Write the weighted mean of the uploads to the tensors of `model` that the user's rule does not get."""
        terms = [Term(upload.content, upload.weight) for upload in uploads]
        total = sum(upload.weight for upload in uploads)
        for sums in self._other_sums:
            sums.mean(terms, total, sums.encoded.segment.of(model), base=None, share=0.0)

    def _complete(
        self,
        named: Mapping[str, Buffer],
        uploads: Sequence[Staged],
        state: Mapping[str, Buffer],
        stored: Mapping[str, Weights],
    ) -> None:
        """Give the new named models the tensors that the user's rule does not get, such as running means.

        These describe data, so they come from the contributors that get the model next. Without any, a model keeps
        its `stored` ones, and a new model has those of the global model.
        """
        layout = self._encoding.layout
        models = models_view(named, lambda name: layout.views(named[name]), self._ranges)
        new_state = state_view(state)
        uploads_of: defaultdict[str, list[Staged]] = defaultdict(list)
        for upload in uploads:
            instruction = instruction_for(upload.learner, self._class, self._spec, upload.round, new_state, models)
            uploads_of[instruction.model].append(upload)

        for name, model in named.items():
            if name in uploads_of or name not in stored:
                self._average_other_tensors(uploads_of.get(name, uploads), model)
                continue
            for tensor, values in layout.views(model).items():
                if tensor not in self._ranges:
                    values[...] = stored[name][tensor]
