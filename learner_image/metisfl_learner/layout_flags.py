"""The flags that let a learner declare its tensors as the stored model of its federation has them."""

from dataclasses import dataclass, field

from metisfl.proto.v1 import controller_pb2 as pb


@dataclass(frozen=True, kw_only=True)
class LayoutFlags:
    """How a learner must declare its tensors to fit the federation's model. `LearnerContext` has an attribute for each
    flag, and documents its meaning.

    Only `earlier_layout` is compared, so a learner keeps its instance when another flag changes: `plain_mean` only
    decides on a warning, and the others change when the federation gets its version 0.
    """

    earlier_layout: bool = False
    """The session sets this flag after a refusal, because the controller does not report its layout."""

    all_trainable: bool = field(default=False, compare=False)
    wrapped_name: str = field(default="", compare=False)
    frozen_scales: bool = field(default=True, compare=False)
    widens_16_bits: bool = field(default=True, compare=False)
    plain_mean: bool = field(default=False, compare=False)

    @classmethod
    def of(cls, response: pb.JoinResponse) -> LayoutFlags:
        """Return the flags that a controller has sent."""
        return cls(
            all_trainable=response.all_trainable,
            wrapped_name=response.wrapped_name,
            frozen_scales=response.frozen_scales,
            widens_16_bits=response.widens_16_bits,
            plain_mean=response.plain_mean,
        )

    @classmethod
    def of_new_federation(cls, *, plain_mean: bool) -> LayoutFlags:
        """Return the flags of a federation that has no model yet."""
        return cls(all_trainable=plain_mean, plain_mean=plain_mean)
