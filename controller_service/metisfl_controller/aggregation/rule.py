"""The interface of aggregation rules."""

from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import ClassVar, Self

from metisfl.api.warnings import WarningReason
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.spec.aggregation import AggregationSpec
from metisfl.spec.aggregation_rules import AggregationRule
from metisfl.wire.codecs import Encoding
from metisfl.wire.layout import Buffer, Layout
from metisfl_controller.aggregation.kernels.schedule import Kernel
from metisfl_controller.aggregation.memory import MAX_SLOTS

type WarnCallback = Callable[[WarningReason, str], None]

FUSED = 8
"""Maximum number of uploads that are folded together. More would not be much faster, and would keep their memory for
longer."""


@dataclass(frozen=True)
class Staged:
    """A verified upload in its encoded form."""

    content: Buffer
    weight: float
    """The upload's weight, which is finite and not negative."""

    learner: str = ""
    """The learner that sent it."""

    steps: int = 1
    """Number of local training steps (batches), τ in papers."""

    scale: float = 1.0
    """Positive factor for the update (trained model − base) of all tensors, such as a discount for staleness. It does
    not change the upload's weight in a mean."""

    round: int = 1
    """The round in which it counts."""

    examples: int = 1
    metrics: Mapping[str, float] = field(default_factory=dict)
    """Size of the training data and training metrics, as the learner has reported them."""
    undefined_metrics: Sequence[str] = field(default=(), kw_only=True)

    model: str = ""
    values: Sequence[pb.Value] = ()
    """With instructions: the named model that the learner has trained, and the values that it has sent."""


class Rule(ABC):
    """An aggregation rule. For each round, `reset` is called, then `fold` any number of times, then `finish`. All calls
    come from the engine's thread.

    `base`: the newest version, before any codec has rounded it, as a flat buffer with the layout. None if uploads are
    whole models and the rule does not need it.
    """

    gathers: ClassVar[bool] = False
    """The rule needs all uploads at once. They are kept, in memory or in files, and passed to `finish` as `last`,
    ordered by learner. `fold` is not called."""

    needs_base: bool = False
    """Whether the base is needed even if uploads are whole models. This costs memory for one more model."""

    models_per_pass: int = FUSED
    """Maximum number of uploads per call of `fold`."""

    @abstractmethod
    def reset(self) -> None:
        """Begin a round. Discards what an abandoned round has left."""

    def fold(self, uploads: Sequence[Staged], base: Buffer | None = None) -> None:
        """Add uploads. Their memory may be reused afterwards."""
        raise NotImplementedError(f"{type(self).__name__} gathers uploads, or folds them itself")

    @abstractmethod
    def finish(self, base: Buffer | None, last: Sequence[Staged]) -> Buffer:
        """Add the `last` uploads and return the new model. Raises ValueError if there is none."""

    def state(self) -> Mapping[str, Buffer]:
        """Arrays that belong to the new version, such as an optimiser's moments. They are stored with it, and passed to
        `restore` when a controller restarts."""
        return {}

    def take_named_models(self) -> Mapping[str, Buffer] | None:
        """Hand over the named models of the new version, as flat buffers; None unless the rule instructs learners."""
        return None

    def control(self) -> Buffer | None:
        """The encoded section `control` that is sent to learners with the new version; None if there is none. It is not
        modified later."""
        return None

    def restore(self, state: Mapping[str, Buffer]) -> None:
        """Continue from a stored version. Raises ValueError if the state belongs to another rule."""
        if state:
            raise ValueError(f"{type(self).__name__} keeps no state, but was given {', '.join(state)}")


@dataclass(frozen=True)
class RuleContext:
    """The arguments for creating a rule."""

    spec: AggregationSpec
    encoding: Encoding
    """The encoding of the uploads."""

    allocate: Callable[[int], Buffer]
    """Allocates zeroed buffers, aligned to 64 bytes, for models and other data of their size. It may raise OSError."""

    directory: Path
    """Folder for files that survive a restart."""

    warn: WarnCallback
    """Adds an entry to the federation's list of warnings. Any thread may call it."""

    named_models: Callable[[int], Mapping[str, Path]]
    """Returns the files of a committed version's named models. Any thread may call it."""

    step_rate: Callable[[], float | None] | None = None
    """With `training.gradientSteps`: returns the learning rate of the current round, or None if it trains locally."""

    rate_factor: Callable[[int], float] | None = None
    """With a schedule: maps the number of trained values to the current factor of the server optimiser's rate."""

    @classmethod
    def without_federation(
        cls, spec: AggregationSpec, encoding: Encoding, allocate: Callable[[int], Buffer], directory: Path
    ) -> RuleContext:
        """Return a context for measuring or testing a rule alone. It drops warnings, and has no named models."""
        return cls(spec, encoding, allocate, directory, warn=lambda *_: None, named_models=lambda _: {})


class ConfiguredRule(Rule):
    """Base class of the rules that can be set in a Federation. They declare how they are created, and what they need
    before there is a model.

    `registry` finds the classes in the modules of `rules`.
    """

    implements: ClassVar[AggregationRule]
    """The rule in the spec that the class implements. Each such class sets it."""

    learner_state: ClassVar[frozenset[str]] = frozenset()
    """The names in `state` that refer to single learners. They are not exported, and another federation calls `restore`
    without them."""

    stores_updates: ClassVar[bool] = False
    """Whether it writes each update to `RuleContext.directory` as a whole model."""

    @classmethod
    @abstractmethod
    def of(cls, context: RuleContext) -> Self:
        """Create the rule for `context.spec`."""

    @classmethod
    @abstractmethod
    def kernels(cls, spec: AggregationSpec, encoding: Encoding, learners: int) -> Iterator[Kernel]:
        """Yield the kernels that the rule needs for this number of learners, whose uploads have this `encoding`."""

    @classmethod
    @abstractmethod
    def kept_bytes(cls, spec: AggregationSpec, layout: Layout, learners: int) -> int:
        """Return the bytes that the rule needs, beyond the models that are being served or created."""

    @classmethod
    def max_slots(cls, spec: AggregationSpec) -> int:
        """Maximum number of uploads in memory, even if more would fit."""
        return MAX_SLOTS
