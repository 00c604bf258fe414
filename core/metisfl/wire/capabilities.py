"""What a learner's class can do, and how the controller finds out.

Both sides announce their capabilities in Join. Every accepted release (`releases`) has all of them, except for:

- those in `OF_CLASSES`, which depend on the learner's class. The controller refuses a learner that lacks a needed one.
- ModelCells and UnmaskedCells, which a site's policy may withhold.
- Attachments, which a client need not use.
- FineScores, which is newer. A validation does without these sums if a peer lacks it.
- MaskedLosses, which is as new. If the controller lacks it, a site with few events sends no loss.

The other numbers in `controller.proto` are announced all the same. Release 0.11.0 reads some of them, and a controller
that is too old must accept a Join, so that the learner can say which release to install. A feature that is newer than
`OLDEST_PEER` needs a new number there, and a peer that does not announce it is refused where it is used.

Codecs and compressions are not capabilities, because the controller chooses one for all learners: see `transport`.
"""

from collections.abc import Collection, Iterable
from dataclasses import dataclass

from metisfl.proto.v1 import controller_pb2 as pb


@dataclass(frozen=True)
class ClassCapability:
    """A feature of the protocol that a learner's class declares in `supports`."""

    number: pb.Capability.ValueType
    """The capability's number in messages."""

    name: str
    meaning: str
    """What a class without it cannot do, such as "add FedProx's penalty to its gradients"."""

    examples: str = "TorchLearner and NumpyLearner"
    """The learner classes that have the capability, as a refusal lists them."""


PROXIMAL_TERM = ClassCapability(
    pb.CAPABILITY_PROXIMAL_TERM,
    name="ProximalTerm",
    meaning="add FedProx's penalty to its gradients",
)
CONTROL_VARIATES = ClassCapability(
    pb.CAPABILITY_CONTROL_VARIATES,
    name="ControlVariates",
    meaning="correct its gradients by control variates",
)
PRIVATE_TRAINING = ClassCapability(
    pb.CAPABILITY_PRIVATE_TRAINING,
    name="PrivateTraining",
    meaning="clip the gradient of each example and add noise",
    examples="TorchLearner, TransformersLearner, JaxLearner, NumpyLearner and SklearnLearner",
)
SHARED_NOISE = ClassCapability(
    pb.CAPABILITY_SHARED_NOISE,
    name="SharedNoise",
    meaning="submit the sum of its clipped gradients",
    examples=PRIVATE_TRAINING.examples,
)
OF_CLASSES = (PROXIMAL_TERM, CONTROL_VARIATES, PRIVATE_TRAINING, SHARED_NOISE)


@dataclass(frozen=True)
class Need:
    """A capability that the class of a learner that trains must have."""

    capability: ClassCapability
    reason: str
    """The setting that needs it, such as "training.proximalMu is 0.1"."""

    otherwise: str
    """How to avoid the need, such as "set proximalMu to 0"."""


def announced(supports: Collection[str] = ()) -> list[pb.Capability.ValueType]:
    """Return the capabilities to announce in Join. `supports` names those of the learner's class."""
    lacking = {pb.CAPABILITY_UNSPECIFIED, *(each.number for each in OF_CLASSES if each.name not in supports)}
    return [number for number in pb.Capability.values() if number not in lacking]


def refusal(needs: Iterable[Need], has: Collection[int]) -> str | None:
    """Return why a learner that has announced `has` cannot train, and what to do; None if it has all that is needed."""
    for need in needs:
        lacking = need.capability
        if lacking.number not in has:
            constant = pb.Capability.Name(lacking.number).removeprefix("CAPABILITY_")
            return (
                f"{need.reason}, and this learner's class does not {lacking.meaning} (capability {lacking.name}): "
                f"{need.otherwise}, or have the class do it and name Capability.{constant} in its `supports`, as "
                f"{lacking.examples} do"
            )
    return None
