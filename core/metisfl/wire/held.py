"""The model that learners hold with codec Int4.

Four bits are too few for whole weights, so learners receive differences. The controller keeps *held*, the model that
learners have, and sends q(version − held). Both sides add that to held:

    held[0] = version[0]        held[v] = held[v − 1] + q(version[v] − held[v − 1])

What q rounds away is part of the next difference, so errors do not add up. Versions stay in full precision, and updates
are added to them, not to held. Tensors that are not trainable floating point are sent whole.

A held model is named by its checksum, which a learner verifies after each addition. Both sides add with the code in
this module, so they get the same bits.

The rounding of updates is not carried over, because random batches average it out.
"""

import xxhash

from metisfl.arithmetic import ceil_div
from metisfl.wire import narrowing
from metisfl.wire.codecs import Codec, Encoding
from metisfl.wire.layout import Buffer, Layout
from metisfl.wire.narrowing import BLOCK, Array
from metisfl.wire.sections import Sections
from metisfl.wire.segments import EncodedSegment, Form


def difference_sections(whole: Sections) -> Sections:
    """Return the sections in which a difference to the held model is sent.

    `whole` are the sections of a whole model.
    """
    return Sections.of(Encoding(whole.model.layout, Codec.INT4, updates=True), whole.control)


def add_difference(encoding: Encoding, content: Buffer, held: Buffer, into: Buffer) -> Buffer:
    """Write held + the difference in the section `content` to `into`, and return that. Both are flat buffers of the
    layout."""
    for encoded in encoding.segments:
        add_range(encoded, content, held, into, 0, encoded.segment.elements)
    return into


def add_range(encoded: EncodedSegment, content: Buffer, held: Buffer, into: Buffer, start: int, stop: int) -> None:
    """Add the difference to the held model for the elements `start` to `stop` of one segment, as `add_difference` does.

    `start` must be a multiple of 64.
    """
    out = encoded.segment.of(into)[start:stop]
    if encoded.form is Form.INT4:
        narrowing.from_int4(*planes_of(encoded, content, start, stop), out, encoded.segment.of(held)[start:stop])
    else:
        out[...] = encoded.raw(content)[start:stop]


def planes_of(encoded: EncodedSegment, content: Buffer, start: int, stop: int) -> tuple[Array, Array]:
    """The pairs and scales of the elements `start` … `stop` of an INT4 segment. `start` is a multiple of 64."""
    pairs = encoded.pairs(content)[start // 2 : ceil_div(stop, 2)]
    scales = encoded.scales(content)[start // BLOCK : ceil_div(stop, BLOCK)]
    return pairs, scales


class Checksum:
    """XXH3-128 of the bytes of a model's segments, in order and without the gaps between them."""

    def __init__(self) -> None:
        self._state = xxhash.xxh3_128()

    def add(self, elements: Array) -> None:
        """Hash the next elements, which must be a contiguous array."""
        self._state.update(elements.view("u1").data)

    @property
    def value(self) -> bytes:
        return self._state.digest()


def checksum_of(layout: Layout, model: Buffer) -> bytes:
    """The checksum that identifies a held model."""
    checksum = Checksum()
    for segment in layout.segments:
        checksum.add(segment.of(model))
    return checksum.value
