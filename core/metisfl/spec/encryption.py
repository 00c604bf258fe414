"""The constraints of secure aggregation with CKKS, and those of the Secret with the model key."""

from metisfl.spec.aggregation_rules import AggregationRule
from metisfl.spec.conditions import equals, has, one_of, twins, value_at
from metisfl.spec.constraint import Constraint, Setting, require
from metisfl.spec.privacy import CKKS, EARLIER_RANGE
from metisfl.spec.protocol import ASYNCHRONOUS, LATE_UPDATES
from metisfl.spec.server_optimizer import NO_OPTIMIZER
from metisfl.spec.topology import SWARM
from metisfl.spec.transport import FLOAT32

_RULES = (AggregationRule.FED_AVG, AggregationRule.FED_STRIDE)
_RANGE = "privacy.secureAggregation.clippingRange"
_KEY_SECRET = "security.modelKeySecretRef"
_CKKS = Setting("privacy.secureAggregation.type Ckks", CKKS)


def _is_not_key_secret(path: str) -> Constraint:
    """The constraint that this field does not name the model key's Secret. The controller gets all entries of the
    Secret that the field names."""
    same_name = twins(
        lambda spec: value_at(spec, path.split(".")) == spec["security"]["modelKeySecretRef"],
        f"self.{path}.name == self.{_KEY_SECRET}.name",
    )
    return require(
        ~(has(_KEY_SECRET) & has(path) & same_name),
        f"{_KEY_SECRET} and {path} must name different Secrets: the controller can read the latter, and must not have "
        "the model key",
    )


CONSTRAINTS: tuple[Constraint, ...] = (
    _CKKS.requires(
        "protocol Synchronous or SemiSynchronous", "a version is the sum of one round's models", ~ASYNCHRONOUS
    ),
    _CKKS.requires(
        "protocol.synchronous.lateUpdates Drop",
        "the controller cannot apply a late update to a newer version",
        ~LATE_UPDATES,
    ),
    _CKKS.requires(
        f"aggregation.rule {' or '.join(_RULES)}",
        "the controller can only add encrypted models",
        one_of("aggregation.rule", _RULES),
    ),
    _CKKS.requires(
        "aggregation.serverOptimizer.type None and no aggregation.clipNorm",
        "the controller can read neither the model nor the updates",
        NO_OPTIMIZER & ~has("aggregation.clipNorm"),
    ),
    _CKKS.requires("transport.codec Float32", "encrypted values always have the same size", FLOAT32),
    _CKKS.requires("the default clippingRange", "only masks clip values", ~has(_RANGE) | equals(_RANGE, EARLIER_RANGE)),
    _CKKS.requires(
        "a federation without parent",
        "an aggregator's controller must read the models that it exchanges with its parent federation",
        ~has("parent"),
    ),
    require(
        has(_KEY_SECRET).implies(CKKS | SWARM),
        "security.modelKeySecretRef requires privacy.secureAggregation.type Ckks or topology.type Swarm: "
        "a key alone encrypts nothing",
    ),
    _is_not_key_secret("output.secretRef"),
    _is_not_key_secret("tracking.mlflow.secretRef"),
)
