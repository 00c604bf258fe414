"""Finds the class for a rule in `spec.aggregation`, and what that class declares."""

import json
from collections.abc import Iterator, Mapping
from dataclasses import replace
from functools import cache
from importlib import import_module
from itertools import product
from pkgutil import iter_modules

import numpy as np

from metisfl.federation.terms import transport_of
from metisfl.spec import FederationSpec
from metisfl.spec.aggregation import AggregationSpec
from metisfl.spec.aggregation_rules import AggregationRule
from metisfl.spec.gradient_steps import only_averages
from metisfl.spec.server_optimizer import ServerOptimizerSpec, ServerOptimizerType
from metisfl.wire.codecs import Codec
from metisfl.wire.layout import Layout, numpy_dtype
from metisfl.wire.transport import LOSSLESS, Transport
from metisfl_controller.aggregation import rules
from metisfl_controller.aggregation.kernels import conversions, flaws, kinds
from metisfl_controller.aggregation.kernels.schedule import ALONE, Kernel
from metisfl_controller.aggregation.masked import MaskedMean
from metisfl_controller.aggregation.rule import ConfiguredRule, Rule, RuleContext
from metisfl_controller.aggregation.stepped import SteppedMean

_USUAL_LAYOUT = Layout.of({"weights": np.zeros(1, np.float32)})


@cache
def rule_classes() -> Mapping[AggregationRule, type[ConfiguredRule]]:
    """The rule classes in the modules of `rules`, by the rule that they implement."""
    return {rule_class.implements: rule_class for rule_class in _find_rule_classes()}


def _find_rule_classes() -> Iterator[type[ConfiguredRule]]:
    """Import all modules of `rules`, and yield the classes in them that implement a rule of the spec."""
    for module in iter_modules(rules.__path__, f"{rules.__name__}."):
        for member in vars(import_module(module.name)).values():
            if not isinstance(member, type) or not issubclass(member, ConfiguredRule):
                continue
            # Only classes that set `implements` themselves count, not those that inherit it.
            if "implements" in vars(member):
                yield member


def rule_of(context: RuleContext) -> Rule:
    """Create the rule that `context.spec` names."""
    if context.step_rate is not None and only_averages(context.spec):
        return SteppedMean(context, context.step_rate)
    return rule_classes()[context.spec.rule].of(context)


def masked_rule_of(context: RuleContext, threads: int) -> MaskedMean:
    """Create the rule in `context.spec` for masked updates, which learners have already clipped. `context.encoding` is
    their encoding before masking."""
    spec = context.spec.model_copy(update={"clip_norm": None})
    momentum = float(spec.fed_nova_or_default.local_momentum) if spec.rule is AggregationRule.FED_NOVA else None
    rule = rule_of(replace(context, spec=spec))
    return MaskedMean(rule, context.encoding, context.allocate, local_momentum=momentum, threads=threads)


def kernels_of(spec: AggregationSpec, transport: Transport, layout: Layout, learners: int) -> Iterator[Kernel]:
    """The kernels that rounds with at most `learners` learners and models with this layout need."""
    uploads = transport.upload_sections(layout)
    downloads = transport.download_sections(layout)
    for _, encoding in uploads.encodings:
        yield from flaws.kernels(encoding)
    if not transport.scheme.facts.encrypted:
        yield from rule_classes()[spec.rule].kernels(spec, transport.upload(layout), learners)
        yield from conversions.kernels(downloads.model)


def usual_kernels(spec: FederationSpec) -> Iterator[Kernel]:
    """The kernels that a federation needs if all tensors of its model are float32, as in most models."""
    yield from kernels_of(spec.aggregation, transport_of(spec), _USUAL_LAYOUT, spec.total_learners)


def every_kernel() -> Iterator[Kernel]:
    """The kernels that any federation could need: for every rule, codec and dtype, and for large models."""
    # Large enough for the kernels to use several threads.
    arrays = {name: np.zeros(ALONE, numpy_dtype(name)) for name in kinds.DTYPES}
    settings_choices = [{}, {"clip_norm": "1", "server_optimizer": ServerOptimizerSpec(type=ServerOptimizerType.ADAM)}]
    frozen_choices = ((), set(arrays) - {"float32"})
    for frozen, codec, updates in product(frozen_choices, Codec, (False, True)):
        layout = Layout.of(arrays, frozen)
        transport = Transport(codec, updates=updates)
        for rule, settings in product(AggregationRule, settings_choices):
            yield from kernels_of(AggregationSpec(rule=rule, **settings), transport, layout, learners=8)


def kept_bytes(spec: AggregationSpec, layout: Layout, learners: int, transport: Transport = LOSSLESS) -> int:
    """Return the bytes that the rule and the stored updates need, beyond the models being served or created."""
    if transport.scheme.facts.encrypted:
        return transport.stored(layout).nbytes
    # One update at a time is decoded to a whole model to store it.
    decoded_update_bytes = layout.nbytes if spec.keep_updates else 0
    masked_sum_bytes = MaskedMean.kept_bytes(layout) if transport.scheme.facts.masked else 0
    return rule_classes()[spec.rule].kept_bytes(spec, layout, learners) + decoded_update_bytes + masked_sum_bytes


def stored_updates(spec: AggregationSpec, learners: int) -> int:
    """Maximum number of whole models that the updates of a round add to the disk. The files that they replace are only
    removed afterwards."""
    copies_for_rule = 1 if rule_classes()[spec.rule].stores_updates else 0
    copies_for_inspection = 1 if spec.keep_updates else 0
    return learners * (copies_for_rule + copies_for_inspection)


def max_slots(spec: AggregationSpec) -> int:
    """Maximum number of uploads in memory, even if more would fit."""
    return rule_classes()[spec.rule].max_slots(spec)


def maker_of_state(spec: AggregationSpec, *, gradient_steps: bool = False) -> str:
    """Return, as JSON, the settings on which the stored state of the rule and its server optimiser depends."""
    settings = spec.model_dump(mode="json", exclude_defaults=True, exclude={"deterministic", "keep_updates"})
    if gradient_steps:
        settings["gradient_steps"] = True
    return json.dumps(settings, sort_keys=True)


def learner_state(spec: AggregationSpec) -> frozenset[str]:
    """Return the names of those arrays in the rule's state that hold data about individual learners."""
    return rule_classes()[spec.rule].learner_state
