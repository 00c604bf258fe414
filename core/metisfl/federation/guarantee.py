"""What the ε of a federation covers, and what it does not, for its status, its report and its trackers."""

from __future__ import annotations

from metisfl.api.documents import PrivacyDocument
from metisfl.spec import FederationSpec
from metisfl.spec.privacy import PrivacyUnit


def guarantee_text(spec: FederationSpec) -> str:
    """The guarantee as one line of text; empty without differential privacy."""
    found = guarantee_of(spec)
    if found is None:
        return ""
    return f"ε at most {found.budget:g} for each {found.unit.lower()}, with δ {found.delta:g}; {found.scope}"


def guarantee_of(spec: FederationSpec) -> PrivacyDocument | None:
    """The guarantee before anything is spent; None without differential privacy."""
    privacy = spec.differential_privacy
    if privacy is None:
        return None
    covers = ["models"]
    not_covered = []
    if spec.noise.facts.at_controller:
        not_covered.append("the updates that the controller reads")
    else:
        covers.append("updates")
    if spec.table is not None and spec.table.is_private:
        covers.append("statistics")
    if privacy.private_evaluations:
        covers.append("metrics")
    else:
        not_covered.append("the exact metrics of held-out examples")
    by_rows = privacy.unit is PrivacyUnit.EXAMPLE
    not_covered.append("the sizes of the sites")
    not_covered.append("a person with several rows" if by_rows else "a person at several sites")
    not_covered.append("other federations")
    return PrivacyDocument(
        unit=privacy.unit,
        epsilon=0.0,
        budget=float(privacy.epsilon),
        delta=float(privacy.delta),
        covers=covers,
        not_covered=not_covered,
        colluders=privacy.colluders or None,
    )
