"""What one or several learners can contribute to the validation of a version."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from metisfl.metrics.intervals import Interval
from metisfl.metrics.validation import Shapes, ValidationSums, added, common_shapes


@dataclass(frozen=True)
class ValidationOffer:
    """The content of the message Validation."""

    shapes: Shapes = field(default_factory=dict)
    sums: ValidationSums = field(default_factory=dict)
    """Those that have arrived without masks."""

    own: Mapping[str, Interval] = field(default_factory=dict)
    events: int = 0
    min_count: int = 1
    has_persons: bool = False


def combined_offer(offers: Sequence[ValidationOffer]) -> ValidationOffer:
    """Return the sums that all of these learners offer, with the total of those that have arrived."""
    shapes = common_shapes([offer.shapes for offer in offers])
    arrived = [{name: offer.sums[name] for name in shapes} for offer in offers if offer.sums]
    return ValidationOffer(
        shapes,
        added(arrived) if arrived else {},
        min_count=max(offer.min_count for offer in offers),
        has_persons=any(offer.has_persons for offer in offers),
    )
