"""The constraints of secure aggregation with CKKS, and those of the Secret with the model key."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from metisfl.spec.aggregation_rules import AggregationRule
from metisfl.spec.conditions import Json
from metisfl.spec.constraint import Constraint
from metisfl.spec.privacy import NOT_CKKS, SecureAggregationSpec, is_ckks
from metisfl.spec.protocol import LateUpdates, ProtocolType
from metisfl.spec.server_optimizer import ServerOptimizerType
from metisfl.spec.topology import NOT_SWARM, is_swarm
from metisfl.spec.transport import CodecName

_RULES = [AggregationRule.FED_AVG.value, AggregationRule.FED_STRIDE.value]
_CLIPPING_RANGE = SecureAggregationSpec().clipping_range
_NO_KEY_SECRET = "!has(self.security) || !has(self.security.modelKeySecretRef)"


def _at(spec: Json, path: str) -> Any:
    """The value of a field; None if it is not set."""
    key, _, rest = path.partition(".")
    return _at(spec.get(key, {}), rest) if rest else spec.get(key)


def _ckks_requires(what: str, reason: str, holds: Callable[[Json], bool], cel: str) -> Constraint:
    return Constraint(
        path=("spec",),
        message=f"privacy.secureAggregation.type Ckks requires {what}: {reason}",
        holds=lambda spec: not is_ckks(spec) or holds(spec),
        cel=f"{NOT_CKKS} || {cel}",
    )


def _is_not_key_secret(path: str) -> Constraint:
    """The controller gets all entries of the Secret that this field refers to."""
    parts = path.split(".")
    absent = " || ".join(f"!has(self.{'.'.join(parts[: count + 1])})" for count in range(len(parts)))
    return Constraint(
        path=("spec",),
        message=f"security.modelKeySecretRef and {path} must name different Secrets: the controller gets the latter",
        holds=lambda spec: _at(spec, path) is None or _at(spec, path) != _at(spec, "security.modelKeySecretRef"),
        cel=f"{_NO_KEY_SECRET} || {absent} || self.{path}.name != self.security.modelKeySecretRef.name",
    )


CONSTRAINTS: tuple[Constraint, ...] = (
    _ckks_requires(
        "protocol Synchronous or SemiSynchronous",
        "a version is the sum of one round's models",
        lambda spec: _at(spec, "protocol.type") != ProtocolType.ASYNCHRONOUS,
        f"self.protocol.type != '{ProtocolType.ASYNCHRONOUS}'",
    ),
    _ckks_requires(
        "protocol.synchronous.lateUpdates Drop",
        "the controller cannot apply a late update to a newer version",
        lambda spec: _at(spec, "protocol.synchronous.lateUpdates") != LateUpdates.NEXT_ROUND,
        "!has(self.protocol.synchronous) || !has(self.protocol.synchronous.lateUpdates) || "
        f"self.protocol.synchronous.lateUpdates != '{LateUpdates.NEXT_ROUND}'",
    ),
    _ckks_requires(
        f"aggregation.rule {' or '.join(_RULES)}",
        "the controller can only add encrypted models",
        lambda spec: _at(spec, "aggregation.rule") in (None, *_RULES),
        f"self.aggregation.rule in {_RULES}",
    ),
    _ckks_requires(
        "aggregation.serverOptimizer.type None and no aggregation.clipNorm",
        "the controller can read neither the model nor the updates",
        lambda spec: (
            _at(spec, "aggregation.serverOptimizer.type") in (None, ServerOptimizerType.NONE)
            and _at(spec, "aggregation.clipNorm") is None
        ),
        f"(self.aggregation.serverOptimizer.type == '{ServerOptimizerType.NONE}' && !has(self.aggregation.clipNorm))",
    ),
    _ckks_requires(
        "transport.codec Float32",
        "encrypted values always have the same size",
        lambda spec: _at(spec, "transport.codec") in (None, CodecName.FLOAT32),
        f"self.transport.codec == '{CodecName.FLOAT32}'",
    ),
    _ckks_requires(
        "the default clippingRange",
        "only masks clip values",
        lambda spec: _at(spec, "privacy.secureAggregation.clippingRange") in (None, _CLIPPING_RANGE),
        f"self.privacy.secureAggregation.clippingRange == '{_CLIPPING_RANGE}'",
    ),
    _ckks_requires(
        "no parent",
        "the controller of a group must read the models that it exchanges with its parent",
        lambda spec: "parent" not in spec,
        "!has(self.parent)",
    ),
    Constraint(
        path=("spec",),
        message="security.modelKeySecretRef requires privacy.secureAggregation.type Ckks or topology.type Swarm: "
        "a key alone encrypts nothing",
        holds=lambda spec: _at(spec, "security.modelKeySecretRef") is None or is_ckks(spec) or is_swarm(spec),
        cel=f"{_NO_KEY_SECRET} || !{NOT_CKKS} || !({NOT_SWARM})",
    ),
    _is_not_key_secret("output.secretRef"),
    _is_not_key_secret("tracking.mlflow.secretRef"),
)
