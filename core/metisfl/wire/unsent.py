"""The tensors of a model that are not sent in every round.

A model has four kinds of tensors. The *layout* contains those that are sent in every round, and are part of sums and
versions. The *unsent* part contains *frozen* tensors, which never change and are sent once, as one file, and *ties*,
which are additional names of a tensor and are not sent. *Personal* tensors stay with their learner and belong to
neither. The published model consists of the layout's tensors and the unsent ones.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace

from metisfl.proto.v1 import model_pb2
from metisfl.text import listed
from metisfl.wire.layout import Layout, LayoutError, TensorSpec
from metisfl.wire.limits import MAX_MODEL_BYTES, MAX_TENSORS
from metisfl.wire.tensor_files import MAX_HEADER_BYTES

FROZEN_SECTION = "frozen"

_SHA256_BYTES = 32


@dataclass(frozen=True)
class FrozenTensors:
    """Tensors that never change, and the safetensors file with them, in the layout's order and without metadata."""

    layout: Layout
    sha256: str
    nbytes: int
    """Size of the file."""


@dataclass(frozen=True)
class UnsentTensors:
    """The frozen tensors and the ties of a model. By default there are none, and all tensors are sent."""

    frozen: FrozenTensors | None = None
    ties: Mapping[str, str] = field(default_factory=dict)
    """Maps each additional name to the name of its tensor, which is sent or frozen."""

    def __bool__(self) -> bool:
        return self.frozen is not None or bool(self.ties)

    def agreed(self, layout: Layout, *, without_ties: bool) -> tuple[Layout, UnsentTensors]:
        """Return the layout and the unsent tensors on which learner and controller agree.

        `layout` may still list tied tensors under their additional names. With `without_ties`, those names are removed
        from it. Otherwise, they are sent like other tensors, and only the ties among frozen tensors remain.
        """
        if not self.ties:
            return layout, self
        names = {tensor.name for tensor in layout.tensors}
        tied_names = self.ties.keys() & names
        if not without_ties:
            remaining = {name: same_as for name, same_as in self.ties.items() if name not in tied_names}
            return layout, replace(self, ties=remaining)
        if not tied_names:
            return layout, self
        tensors = tuple(tensor for tensor in layout.tensors if tensor.name not in tied_names)
        return Layout(tensors), self

    @property
    def _frozen_tensors(self) -> tuple[TensorSpec, ...]:
        return self.frozen.layout.tensors if self.frozen else ()

    @property
    def frozen_sha256(self) -> str:
        """SHA-256 of the file with the frozen tensors; empty if there are none."""
        return self.frozen.sha256 if self.frozen else ""

    @property
    def has_scales(self) -> bool:
        """Whether the frozen tensors include scales of weights that bitsandbytes has quantised to 4 or 8 bits."""
        return any(tensor.name.rpartition(".")[2] in ("absmax", "SCB") for tensor in self._frozen_tensors)

    def tied_to(self, names: Iterable[str]) -> dict[str, str]:
        """The ties whose tensor is in `names`."""
        wanted = set(names)
        return {name: same_as for name, same_as in self.ties.items() if same_as in wanted}

    def names(self, layout: Layout) -> list[str]:
        """The names of all tensors of a model whose `layout` is sent."""
        tensors = (*layout.tensors, *self._frozen_tensors)
        return [tensor.name for tensor in tensors] + list(self.ties)

    def whole(self, layout: Layout) -> dict[str, TensorSpec]:
        """All tensors of the published model by name, for a model whose `layout` is sent. Raises LayoutError for
        duplicate names and for ties to missing tensors."""
        frozen = self._frozen_tensors
        by_name = {tensor.name: tensor for tensor in (*frozen, *layout.tensors)}
        if len(by_name) != len(frozen) + len(layout.tensors):
            duplicates = {tensor.name for tensor in frozen} & {tensor.name for tensor in layout.tensors}
            raise LayoutError(f"tensor '{min(duplicates)}' is frozen, and it travels")

        for name, same_as in self.ties.items():
            if name in by_name or same_as not in by_name or same_as in self.ties:
                raise LayoutError(f"tensor '{name}' cannot be tied to '{same_as}'")
        by_name |= {name: replace(by_name[same_as], name=name) for name, same_as in self.ties.items()}
        if len(by_name) > MAX_TENSORS:
            raise LayoutError(f"{len(by_name)} tensors, at most {MAX_TENSORS} are allowed")
        return by_name

    def difference(self, other: UnsentTensors) -> list[str]:
        """How the names, shapes and dtypes in `other` differ from these, with one line for each tensor; empty if they
        do not. Frozen tensors may have different values: learners then fetch those of the federation."""
        mine = self.frozen
        theirs = other.frozen
        lines = []
        if mine is None and theirs is not None:
            lines = [f"it does not send {_listed(theirs.layout)} in each round, and the federation's learners do"]
        elif mine is not None and theirs is None:
            lines = [f"it sends {_listed(mine.layout)} in each round, which are frozen in this federation"]
        elif mine is not None and theirs is not None:
            lines = [f"frozen {line}" for line in mine.layout.difference(theirs.layout)]
        if dict(self.ties) != dict(other.ties):
            name = min(name for name, _ in self.ties.items() ^ other.ties.items())
            lines.append(f"tensor '{name}' is tied to {_tie_of(other.ties, name)}, expected {_tie_of(self.ties, name)}")
        return lines

    def to_proto(self) -> model_pb2.UnsentTensors:
        message = model_pb2.UnsentTensors(
            ties=[model_pb2.Tie(name=name, same_as=same_as) for name, same_as in self.ties.items()]
        )
        if self.frozen is not None:
            message.frozen.CopyFrom(self.frozen.layout.to_proto())
            message.frozen_sha256 = bytes.fromhex(self.frozen.sha256)
            message.frozen_bytes = self.frozen.nbytes
        return message

    @classmethod
    def from_proto(cls, message: model_pb2.UnsentTensors) -> UnsentTensors:
        """Read the unsent tensors from a message. Raises LayoutError if the message is invalid."""
        if len(message.ties) > MAX_TENSORS:
            raise LayoutError(f"{len(message.ties)} ties, at most {MAX_TENSORS} are allowed")
        frozen = None
        if message.HasField("frozen"):
            if len(message.frozen_sha256) != _SHA256_BYTES or message.frozen_bytes > MAX_MODEL_BYTES + MAX_HEADER_BYTES:
                raise LayoutError("the frozen tensors come without a valid checksum and size")
            layout = Layout.from_proto(message.frozen)
            frozen = FrozenTensors(layout, message.frozen_sha256.hex(), message.frozen_bytes)
        return cls(frozen, {tie.name: tie.same_as for tie in message.ties})


def _listed(layout: Layout) -> str:
    return "tensor " + listed((f"'{tensor.name}'" for tensor in layout.tensors), 1)


def _tie_of(ties: Mapping[str, str], name: str) -> str:
    return f"'{ties[name]}'" if name in ties else "none"


@dataclass(frozen=True)
class FrozenSection:
    """The file with the frozen tensors, with `nbytes` bytes, as the only section of a transfer."""

    nbytes: int

    @property
    def sizes(self) -> tuple[int]:
        return (self.nbytes,)

    def announce(self) -> list[model_pb2.Section]:
        """The description in the transfer's header."""
        return [model_pb2.Section(name=FROZEN_SECTION, opaque_bytes=self.nbytes, encoded_bytes=self.nbytes)]


ALL_SENT = UnsentTensors()
"""The unsent tensors of a model that is sent completely: none."""
