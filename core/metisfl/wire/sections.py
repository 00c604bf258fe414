"""The named sections of a transfer. Its header announces them together, and they are accepted together or not at all.

They are sent one after the other. In memory they are in one contiguous buffer, each aligned to 64 bytes, so that a
single slot can store any upload. The model is always the first section.

Each section has its own layout and encoding. With rule Scaffold, a section `control` follows the model.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from functools import cached_property

from metisfl.proto.v1 import model_pb2
from metisfl.text import listed
from metisfl.wire.codecs import Codec, Encoding
from metisfl.wire.layout import Buffer, aligned

MODEL_SECTION = "model"
CONTROL_SECTION = "control"
"""SCAFFOLD's control variates: the global one in downloads, and a learner's change in uploads
(`wire.control_variates`)."""


@dataclass(frozen=True)
class Sections:
    """Names and encodings in order, with the model first."""

    encodings: tuple[tuple[str, Encoding], ...]

    @classmethod
    def of(cls, model: Encoding, control: Encoding | None = None) -> Sections:
        if control is None:
            return cls(((MODEL_SECTION, model),))
        return cls(((MODEL_SECTION, model), (CONTROL_SECTION, control)))

    @property
    def model(self) -> Encoding:
        return self.encodings[0][1]

    @property
    def control(self) -> Encoding | None:
        return dict(self.encodings).get(CONTROL_SECTION)

    def unrounded(self) -> Sections:
        """Return the sections for sending only the model, in full precision."""
        return Sections.of(Encoding(self.model.layout, Codec.FLOAT32))

    @property
    def names(self) -> list[str]:
        return [name for name, _ in self.encodings]

    @cached_property
    def sizes(self) -> tuple[int, ...]:
        """Size of each section in bytes."""
        return tuple(encoding.nbytes for _, encoding in self.encodings)

    @cached_property
    def starts(self) -> tuple[int, ...]:
        """Offset of each section in a buffer for all of them."""
        starts = []
        offset = 0
        for nbytes in self.sizes:
            starts.append(offset)
            offset = aligned(offset + nbytes)
        return tuple(starts)

    @cached_property
    def nbytes(self) -> int:
        """Size of a buffer for all sections, including gaps."""
        return self.starts[-1] + self.sizes[-1]

    def split(self, buffer: Buffer) -> Iterator[tuple[str, Encoding, Buffer]]:
        """Each section with its encoded bytes, as a view of a buffer for all sections."""
        for (name, encoding), start, nbytes in zip(self.encodings, self.starts, self.sizes, strict=True):
            yield name, encoding, buffer[start : start + nbytes]

    def announce(self) -> list[model_pb2.Section]:
        """The description of the sections in a transfer's header."""
        return [model_pb2.Section.FromString(section) for section in self._announced]

    @cached_property
    def _announced(self) -> list[bytes]:
        # Parsing is much faster than describing each tensor again.
        return [encoding.section(name).SerializeToString() for name, encoding in self.encodings]

    def is_announced_by(self, messages: Sequence[model_pb2.Section]) -> bool:
        """Whether a header has exactly the description of `announce`. This is faster than comparing its fields."""
        return [section.SerializeToString() for section in messages] == self._announced

    def mismatch(self, announced: Sequence[model_pb2.Section]) -> str | None:
        """How the sections in a header differ from these, apart from their layouts; None if they do not."""
        names = [section.name for section in announced]
        if names != self.names:
            return f"expected section {_quoted(self.names)}, got {_quoted(names) or 'none'}"
        for (name, encoding), section in zip(self.encodings, announced, strict=True):
            if problem := encoding.mismatch(section):
                return problem if name == MODEL_SECTION else f"section '{name}': {problem}"
        return None


def _quoted(names: Sequence[str]) -> str:
    return listed((f"'{name[:40]}'" for name in names), 5)
