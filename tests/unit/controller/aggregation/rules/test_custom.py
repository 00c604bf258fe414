"""Users' rules: what they receive, what is kept, and how their mistakes are reported."""

import sys
from collections.abc import Callable
from pathlib import Path
from types import ModuleType
from typing import Any

import ml_dtypes
import numpy as np
import pytest

from metisfl.extensions import Aggregation
from metisfl.spec.aggregation import AggregationSpec
from metisfl.wire.codecs import Codec, Encoding
from metisfl.wire.layout import Layout, aligned_zeros
from metisfl_controller.aggregation.registry import rule_of
from metisfl_controller.aggregation.rule import Rule, RuleContext, Staged

pytestmark = pytest.mark.usefixtures("kernels")

# No tensor ends at the border of a block of codec Int8.
TENSORS = {
    "a": ((7, 11), np.float32),
    "wide": ((70,), np.float64),
    "scalar": ((), np.float32),
    "b": ((3, 50), np.float32),
    "half": ((90,), ml_dtypes.bfloat16),
    "running": ((5,), np.float32),
    "count": ((), np.int64),
}
TRAINABLE = ["a", "wide", "scalar", "b", "half"]
Make = Callable[..., Rule]


def model(seed: int) -> dict[str, np.ndarray]:
    rng = np.random.default_rng(seed)
    return {name: np.asarray(10 * rng.normal(size=shape)).astype(dtype) for name, (shape, dtype) in TENSORS.items()}


LAYOUT = Layout.of(model(0), frozen=["running", "count"])
BASE = LAYOUT.pack(model(0))
WHOLE = Encoding(LAYOUT, Codec.FLOAT32)


def uploads(encoding: Encoding = WHOLE, round: int = 1) -> list[Staged]:
    base = BASE if encoding.updates else None
    return [
        Staged(
            encoding.encode(LAYOUT.pack(model(k)), base=base), float(k), f"a-{k}", 2 * k, 1.0, round, 3 * k, {"m": k}
        )
        for k in (1, 2, 3)
    ]


@pytest.fixture
def make(monkeypatch: pytest.MonkeyPatch) -> Make:
    def rule(aggregate: Callable[..., Any], encoding: Encoding = WHOLE, warn: Any = print, **custom: Any) -> Rule:
        module = ModuleType("mine")
        module.Mine = type("Mine", (Aggregation,), {"aggregate": aggregate, "velocity": {}, "table": np.zeros(3)})
        monkeypatch.setitem(sys.modules, "mine", module)
        spec = AggregationSpec.model_validate({"rule": "Custom", "custom": {"entrypoint": "mine:Mine", **custom}})
        return rule_of(RuleContext(spec, encoding, aligned_zeros, Path(), warn, lambda version: {}))

    return rule


def mean(self: Aggregation, model: Any, updates: Any) -> Any:
    total = sum(update.weight for update in updates)
    return {name: model[name] + sum(u.weight / total * u.change[name] for u in updates) for name in model}


@pytest.mark.parametrize("encoding", [WHOLE, *(Encoding(LAYOUT, codec, 0.3, True) for codec in Codec)], ids=str)
def test_a_users_mean_is_fedavg_with_every_codec(make: Make, encoding: Encoding) -> None:
    built_in = rule_of(RuleContext.without_federation(AggregationSpec(), encoding, aligned_zeros, Path()))
    built_in.reset()
    expected = LAYOUT.views(built_in.finish(BASE, uploads(encoding)))
    found = LAYOUT.views(make(mean, encoding).finish(BASE, uploads(encoding)))
    for name in TENSORS:
        tolerance = {"half": 2**-7, "running": 0, "count": 0}.get(name, 1e-6)
        one, other = (each[name].astype(np.float64) for each in (found, expected))
        np.testing.assert_allclose(one, other, rtol=tolerance, atol=10 * tolerance, err_msg=name)


def test_what_a_rule_receives(make: Make) -> None:
    seen = {}

    def aggregate(self: Aggregation, model: Any, updates: Any) -> Any:
        seen.update(rule=self, model=model, last=updates[-1], drawn=self.random.random())
        return model

    make(aggregate, parameters={"k": "v"}, seed=5).finish(BASE, uploads(round=4))
    last = seen["last"]
    assert (seen["rule"].parameters, seen["rule"].round) == ({"k": "v"}, 4)
    assert seen["drawn"] == np.random.default_rng([5, 4]).random()
    assert (last.learner, last.weight, last.steps, last.examples, last.metrics) == ("a-3", 3.0, 6, 9, {"m": 3})
    assert list(seen["model"]) == list(last.change) == TRAINABLE
    for name in TRAINABLE:
        dtype = np.float64 if name == "wide" else np.float32
        assert seen["model"][name].dtype == last.change[name].dtype == dtype
        assert not seen["model"][name].flags.writeable
        assert not last.change[name].flags.writeable
        np.testing.assert_array_equal(last.change[name], model(3)[name].astype(dtype) - model(0)[name].astype(dtype))


def counting(self: Aggregation, model: Any, updates: Any) -> Any:
    self.state["calls"] = self.state.get("calls", 0) + 1
    self.state.setdefault("__metadata__", np.zeros((2, 3), np.int16))[1] += 1
    if self.round == 13:
        raise RuntimeError
    assert self.state["__metadata__"].dtype == np.int16
    return {
        name: np.full(model[name].shape, 0.5 * (self.state["calls"] + self.state["__metadata__"][1, 2]))
        for name in model
    }


def test_state_survives_a_restart_and_a_failed_round_changes_nothing(make: Make) -> None:
    first, second = make(counting), make(counting)
    first.finish(BASE, uploads())
    with pytest.raises(ValueError, match="RuntimeError"):
        first.finish(BASE, uploads(round=13))
    second.restore({name: data.copy() for name, data in first.state().items()})
    assert [LAYOUT.views(rule.finish(BASE, uploads()))["scalar"] for rule in (first, second)] == [2, 2]
    with pytest.raises(ValueError, match="first_moment"):
        second.restore({"first_moment": np.zeros(8, np.uint8)})


@pytest.mark.parametrize(
    ("aggregate", "message"),
    [
        (lambda self, model, updates: updates[0].metrics["loss"], "raised KeyError: 'loss'"),
        (lambda self, model, updates: sys.exit(2), "raised SystemExit: 2"),
        (lambda self, model, updates: model["a"].fill(0), "read-only"),
        (lambda self, model, updates: None, "returned NoneType"),
        (lambda self, model, updates: {}, "returned no tensor 'a'"),
        (lambda self, model, updates: model | {"count": 1}, "'count', which is not in `model`"),
        (lambda self, model, updates: model | {"a": model["a"][0]}, r"float32\[11\], expected float32\[7, 11\]"),
        (lambda self, model, updates: model | {"scalar": "1"}, "returned tensor 'scalar' as <U1"),
        (lambda self, model, updates: model | {"scalar": np.nan}, "'scalar' with NaN"),
        (lambda self, model, updates: model | {"scalar": 1e300}, "outside the range of float32"),
        (lambda self, model, updates: self.state.update(seen={}) or model, r"self.state\['seen'\] to dict"),
        (lambda self, model, updates: setattr(self, "velocity", 1) or model, "self.velocity, which would be lost"),
    ],
)
def test_mistakes_name_the_users_file_and_line(make: Make, aggregate: Callable[..., Any], message: str) -> None:
    with pytest.raises(ValueError, match=message) as error:
        make(aggregate).finish(BASE, uploads())
    assert f"test_custom.py, line {aggregate.__code__.co_firstlineno}" in str(error.value)


SEEN: list[int] = []


@pytest.mark.parametrize(
    ("keep", "named"),
    [
        ("dictionary", "the class attribute velocity"),
        ("array", "the class attribute table"),
        ("new", "the class attribute calls"),
        ("global", "the global variable SEEN"),
        ("state", ""),
    ],
)
def test_state_that_a_restart_would_lose_is_named(make: Make, keep: str, named: str) -> None:
    def aggregate(self: Any, model: Any, updates: Any) -> Any:
        match keep:
            case "dictionary":
                self.velocity["a"] = updates[0].change["a"]
            case "array":
                self.table[1] += 1
            case "new":
                type(self).calls = 1
            case "global":
                SEEN.append(self.round)
            case "state":
                self.state["velocity"] = self.table + 1
        return model

    warnings: list[tuple[str, str]] = []
    make(aggregate, warn=lambda *warning: warnings.append(warning)).finish(BASE, uploads())
    expected = [("StateNotStored", f"Mine changes {named}")] if named else []
    assert [(reason, message.partition(",")[0]) for reason, message in warnings] == expected
