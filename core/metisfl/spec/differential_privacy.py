"""What `spec.privacy.differentialPrivacy` requires of the other parts of a spec."""

from __future__ import annotations

from collections.abc import Callable

from metisfl.spec.constraint import Constraint, Json
from metisfl.spec.privacy import PrivacyUnit
from metisfl.spec.protocol import ProtocolType

_FIELD = "self.privacy.differentialPrivacy"


def _settings(spec: Json) -> Json:
    settings: Json = spec.get("privacy", {}).get("differentialPrivacy", {})
    return settings


def _requires(unit: PrivacyUnit, what: str, reason: str, holds: Callable[[Json], bool], cel: str) -> Constraint:
    """`holds` and `cel` judge `spec` if it has differential privacy with this unit."""

    def applies(spec: Json) -> bool:
        return bool(_settings(spec)) and _settings(spec).get("unit", PrivacyUnit.EXAMPLE) == unit

    return Constraint(
        path=("spec",),
        message=f"privacy.differentialPrivacy with unit {unit} requires {what}: {reason}",
        holds=lambda spec: not applies(spec) or holds(spec),
        cel=f"!has(self.privacy) || !has({_FIELD}) || {_FIELD}.unit != '{unit}' || {cel}",
    )


def _is_synchronous(spec: Json) -> bool:
    return bool(spec.get("protocol", {}).get("type", ProtocolType.SYNCHRONOUS) == ProtocolType.SYNCHRONOUS)


def _has_no_baseline(spec: Json) -> bool:
    return not spec.get("evaluation", {}).get("localBaseline", False)


def _keeps_its_state(group: Json) -> bool:
    return "storage" in group or group.get("external", False) or group.get("role") == "Evaluator"


_SYNCHRONOUS = f"self.protocol.type == '{ProtocolType.SYNCHRONOUS}'"
_NO_BASELINE = "!has(self.evaluation.localBaseline) || !self.evaluation.localBaseline"

CONSTRAINTS: tuple[Constraint, ...] = (
    Constraint(
        path=("spec", "privacy", "differentialPrivacy"),
        message="delta must be below 1",
        holds=lambda settings: float(settings.get("delta", 0)) < 1,
        cel="double(self.delta) < 1.0",
    ),
    _requires(
        PrivacyUnit.EXAMPLE,
        "noiseMultiplier, or protocol Synchronous",
        "with other protocols, the number of steps is not known in advance",
        lambda spec: "noiseMultiplier" in _settings(spec) or _is_synchronous(spec),
        f"has({_FIELD}.noiseMultiplier) || {_SYNCHRONOUS}",
    ),
    _requires(
        PrivacyUnit.EXAMPLE,
        "evaluation.localBaseline false",
        "the baseline is a second training on the same examples",
        _has_no_baseline,
        _NO_BASELINE,
    ),
)

CLUSTER_CONSTRAINTS: tuple[Constraint, ...] = (
    _requires(
        PrivacyUnit.EXAMPLE,
        "storage in each learner group that trains in pods",
        "a new pod must know what its predecessor has spent; add `storage: {}`",
        lambda spec: all(map(_keeps_its_state, spec["learnerGroups"])),
        "self.learnerGroups.all(g, has(g.storage) || (has(g.external) && g.external) || "
        "(has(g.role) && g.role == 'Evaluator'))",
    ),
)
