"""From `spec.aggregation` to a rule, to what is compiled for it, and to what it needs of the memory budget."""

from pathlib import Path
from typing import Any

import numpy as np
import pytest

from metisfl.spec.aggregation import AggregationSpec
from metisfl.spec.aggregation_rules import AggregationRule
from metisfl.wire.codecs import Codec, Encoding
from metisfl.wire.layout import Layout, aligned_zeros
from metisfl.wire.transport import Transport
from metisfl_controller.aggregation.kernels import conversions
from metisfl_controller.aggregation.kernels.flaws import Search
from metisfl_controller.aggregation.kernels.inner_loops import InnerLoop
from metisfl_controller.aggregation.kernels.schedule import Blockwise
from metisfl_controller.aggregation.memory import MAX_SLOTS
from metisfl_controller.aggregation.registry import (
    kept_bytes,
    kernels_of,
    learner_state,
    maker_of_state,
    max_slots,
    rule_of,
)
from metisfl_controller.aggregation.rule import FUSED, Rule, RuleContext, Staged
from tests.support.robust_rules import COMPARING

LAYOUT = Layout.of({"w": np.zeros(6400, np.float32), "wide": np.zeros(640), "n": np.zeros(64, np.int64)})
SUMS = 8 * LAYOUT.parameters
SINGLES, DOUBLES = 4 * 6400, 8 * 640
"""Bytes of one moment's parts."""


def spec(**members: Any) -> AggregationSpec:
    return AggregationSpec.model_validate(members)


def rule(folder: Path, codec: Codec = Codec.FLOAT32, **members: Any) -> Rule:
    encoding = Encoding(LAYOUT, codec, updates=not codec.lossless)
    return rule_of(RuleContext.without_federation(spec(**members), encoding, aligned_zeros, folder))


@pytest.mark.parametrize("name", ["FedAvg", "FedStride", "FedNova", "FedRec"])
def test_the_rule_that_is_named_is_made(tmp_path: Path, name: str) -> None:
    assert type(rule(tmp_path, rule=name)).__name__ == name


def test_only_who_needs_the_base_keeps_it(tmp_path: Path) -> None:
    assert not rule(tmp_path).needs_base
    assert not rule(tmp_path, rule="FedRec").needs_base
    assert rule(tmp_path, rule="FedNova").needs_base
    assert rule(tmp_path, clipNorm="1").needs_base
    assert rule(tmp_path, serverOptimizer={"type": "Adam"}).needs_base
    assert rule(tmp_path, Codec.INT8, rule="FedRec").needs_base


def test_strides_bound_passes_and_slots(tmp_path: Path) -> None:
    assert rule(tmp_path).models_per_pass == FUSED
    assert max_slots(spec()) == MAX_SLOTS
    strides = {"rule": "FedStride", "fedStride": {"models": 3}}
    assert rule(tmp_path, **strides).models_per_pass == max_slots(spec(**strides)) == 3


LARGE = Layout.of(
    {"w": np.zeros(200_000, np.float32), "half": np.zeros(70, np.float16), "n": np.zeros(3, np.int64)}, frozen=["n"]
)


@pytest.mark.extended
@pytest.mark.usefixtures("kernels")
@pytest.mark.parametrize("layout", [LAYOUT, LARGE], ids=["small", "large"])
@pytest.mark.parametrize("codec", Codec)
@pytest.mark.parametrize(
    "members",
    [
        *({"rule": rule} for rule in AggregationRule if rule not in (AggregationRule.SCAFFOLD, AggregationRule.CUSTOM)),
        {"rule": "Custom", "custom": {"entrypoint": "tests.combinations.custom:Rule"}},
        {"clipNorm": "1", "serverOptimizer": {"type": "Adam"}},
        {"rule": "FedRec", "clipNorm": "1"},
    ],
    ids=lambda members: " ".join(map(str, members.values())),
)
def test_a_round_compiles_nothing(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, members: dict[str, Any], codec: Codec, layout: Layout
) -> None:
    """What it uses is among the kernels that were asked for before it."""
    transport = Transport(codec, updates=not codec.lossless)
    encoding = transport.upload(layout)
    asked_for = set(kernels_of(spec(**members), transport, layout, learners=7))
    used = record_use(monkeypatch)
    rule = rule_of(RuleContext.without_federation(spec(**members), encoding, aligned_zeros, tmp_path))
    base = layout.allocate()
    model = layout.pack({tensor.name: np.ones(tensor.shape, tensor.dtype) for tensor in layout.tensors})
    content = encoding.encode(model, base=base if encoding.updates else None)
    uploads = [Staged(content, 1.0, f"a-{number}") for number in range(7)]
    assert Search(encoding).flaw(content) is None
    rule.reset()
    if not rule.gathers:
        rule.fold(uploads, base)
    version = rule.finish(base, uploads if rule.gathers else ())
    conversions.decode(transport.download(layout), conversions.encode(transport.download(layout), version))
    assert used
    assert used <= asked_for


def record_use(monkeypatch: pytest.MonkeyPatch) -> set[Any]:
    """Kernels and inner loops that are run from now on, and those forms that would be if they were compiled."""
    used: set[Any] = set()
    run, address = Blockwise.run, InnerLoop.address

    def recorded_run(self: Blockwise, start: int, stop: int, block: int, work: int, *arguments: Any) -> Any:
        used.update(self.forms(work))
        return run(self, start, stop, block, work, *arguments)

    def recorded_address(self: InnerLoop) -> int:
        used.add(self)
        return address.__get__(self)

    monkeypatch.setattr(Blockwise, "run", recorded_run)
    monkeypatch.setattr(InnerLoop, "address", property(recorded_address))
    return used


@pytest.mark.parametrize(
    ("members", "expected"),
    [
        ({}, SUMS),
        ({"clipNorm": "1"}, SUMS),
        ({"serverOptimizer": {"type": "Momentum"}}, SUMS + SINGLES + DOUBLES),
        ({"serverOptimizer": {"type": "Adam"}}, SUMS + 2 * (SINGLES + DOUBLES)),
        ({"rule": "FedRec"}, SUMS + LAYOUT.nbytes),
        ({"keepUpdates": 3}, SUMS + LAYOUT.nbytes),
    ],
)
def test_what_a_rule_keeps_counts(members: dict[str, Any], expected: int) -> None:
    assert kept_bytes(spec(**members), LAYOUT, 3) == expected


@pytest.mark.parametrize("rule_name", COMPARING)
def test_rules_that_compare_updates_need_memory_for_every_two(rule_name: str) -> None:
    few, many, median = (
        kept_bytes(spec(rule=name), LAYOUT, learners)
        for name, learners in ((rule_name, 8), (rule_name, 800), ("Median", 800))
    )
    assert many - few >= 8 * (800**2 - 8**2)
    assert many - median >= 8 * 800**2


def test_states_of_the_same_rule_and_optimiser_have_the_same_maker() -> None:
    adam = {"serverOptimizer": {"type": "Adam"}}
    made = maker_of_state(spec(**adam))
    assert made
    assert made == maker_of_state(spec(**adam, keepUpdates=3, deterministic=True))
    others = [{"serverOptimizer": {"type": "Yogi"}}, {**adam, "rule": "FedNova"}, {**adam, "clipNorm": "1"}]
    assert made not in [maker_of_state(spec(**other)) for other in others]


@pytest.mark.parametrize("rule", ["FedRec", "Scaffold"])
def test_a_rule_with_state_about_learners_can_be_restored_from_its_moments_alone(rule: str, tmp_path: Path) -> None:
    settings = spec(rule=rule, serverOptimizer={"type": "Adam"})
    encoding = Encoding(Layout.of({"w": np.zeros(4, np.float32)}), Codec.FLOAT32)
    restored = rule_of(RuleContext.without_federation(settings, encoding, aligned_zeros, tmp_path))
    plain = rule_of(
        RuleContext.without_federation(spec(serverOptimizer={"type": "Adam"}), encoding, aligned_zeros, tmp_path)
    )
    assert restored.state().keys() - learner_state(settings) == plain.state().keys()
    restored.restore({name: np.full_like(array, 7) for name, array in plain.state().items()})
    assert [set(restored.state()[name]) for name in plain.state()] == [{7}, {7}]
