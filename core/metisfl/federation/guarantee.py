"""What the ε of a federation covers, and what it does not, for its status, its report and its trackers."""

from metisfl.api.documents import PrivacyDocument
from metisfl.spec import FederationSpec
from metisfl.spec.privacy import PrivacyUnit


def guarantee_text(spec: FederationSpec) -> str:
    """The guarantee as one line of text; empty without differential privacy."""
    guarantee = guarantee_of(spec)
    if guarantee is None:
        return ""
    unit = guarantee.unit.lower()
    return f"ε at most {guarantee.budget:g} for each {unit}, with δ {guarantee.delta:g}; {guarantee.scope}"


def guarantee_of(spec: FederationSpec) -> PrivacyDocument | None:
    """Describe the privacy budget of a federation and what it covers, with a spent ε of 0.

    Returns None without differential privacy.
    """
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
    not_covered.append("the sizes of the sites")
    if privacy.unit is PrivacyUnit.EXAMPLE:
        not_covered.append("a person with several rows")
    not_covered.append("a person at several sites")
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
