"""Searches uploads for values that make them unusable, before they are added to the sums."""

from collections.abc import Iterator
from typing import NamedTuple

import numpy as np
from numba import carray, njit, prange, types
from numpy.typing import NDArray

from metisfl.wire.codecs import Encoding
from metisfl.wire.layout import Buffer
from metisfl_controller.aggregation.kernels import kinds
from metisfl_controller.aggregation.kernels.access import address_of, copy, pointer, take
from metisfl_controller.aggregation.kernels.bits import bits_of
from metisfl_controller.aggregation.kernels.inner_loops import InnerLoop, call, signature
from metisfl_controller.aggregation.kernels.schedule import Blockwise, Form, Kernel
from metisfl_controller.aggregation.mapped import tiles

_BLOCK = 1 << 16
_PIECE_BYTES = 1 << 16
"""Data are copied in pieces of this size, so that each is still in the processor's cache when it is searched."""
_INDICES = kinds.SPARSE
"""A kind that only exists in this module: increasing indices below a bound. Here, SCALED means scales. All others are
kinds of elements."""


class _Plane(NamedTuple):
    """The range that one loop searches: `elements` elements of `width` bytes, starting at byte `offset` of a
    section."""

    kind: int
    offset: int
    elements: int
    width: int
    bound: int = 0
    """Upper bound of indices, exclusive. For scales: the largest magnitude of a code."""


@njit(nogil=True)
def _flawed(kind: int, address: int, bound: int, at: int, n: int) -> bool:
    """Whether one of the elements `at` … `at + n` has a flaw.

    Infinity and NaN have an exponent of all ones. If one is added to it, it overflows into the sign bit. Each step is
    cast back to the width of the elements, which would otherwise be widened to 64 bits.
    """
    if kind == kinds.FLOAT32:
        singles = carray(pointer(address + at * 4), n, np.uint32)
        single = np.uint32(0)
        for i in range(n):
            single = np.uint32(single | ((singles[i] & np.uint32(0x7FFFFFFF)) + np.uint32(0x00800000)))
        return bool(single >= np.uint32(0x80000000))
    if kind == kinds.FLOAT64:
        doubles = carray(pointer(address + at * 8), n, np.uint64)
        double = np.uint64(0)
        for i in range(n):
            double |= (doubles[i] & np.uint64(0x7FFFFFFFFFFFFFFF)) + np.uint64(0x0010000000000000)
        return bool(double >= np.uint64(0x8000000000000000))
    if kind == kinds.FLOAT16 or kind == kinds.BFLOAT16:
        halves = carray(pointer(address + at * 2), n, np.uint16)
        one = np.uint16(0x0400) if kind == kinds.FLOAT16 else np.uint16(0x0080)
        half = np.uint16(0)
        for i in range(n):
            half = np.uint16(half | ((halves[i] & np.uint16(0x7FFF)) + one))
        return bool(half >= np.uint16(0x8000))
    if kind == kinds.SCALED:
        scales = carray(pointer(address + at * 4), n, np.float32)
        scale = np.uint32(0)
        for i in range(n):
            # The largest code times the scale must be in the range of float32, too.
            largest = bits_of(scales[i] * np.float32(bound))
            scale = np.uint32(scale | ((largest & np.uint32(0x7FFFFFFF)) + np.uint32(0x00800000)))
        return bool(scale >= np.uint32(0x80000000))
    first = max(1, at)
    pairs = at + n - first
    lower = carray(pointer(address + (first - 1) * 4), pairs, np.uint32)
    upper = carray(pointer(address + first * 4), pairs, np.uint32)
    falling = np.uint32(0)
    for i in range(pairs):
        falling = np.uint32(falling | np.uint32(upper[i] <= lower[i]))
    last = carray(pointer(address + (at + n - 1) * 4), 1, np.uint32)[0]
    return bool(falling != 0 or np.int64(last) >= bound)


def _search(kind: int, address: int, bound: int, at: int, n: int) -> int:
    return 1 if _flawed(kind, address, bound, at, n) else 0


_SEARCH = InnerLoop(signature(*[types.int64] * 5), _search)


@njit(nogil=True)
def _count_blocks(ticket: int, step: int, stop: int, search: int, kind: int, address: int, bound: int) -> int:
    """Number of blocks with a flaw. `search`: the address of the inner loop."""
    bad = 0
    while True:
        at = take(ticket, step)
        if at >= stop:
            return bad
        bad += call(search, (kind, address, bound, at, min(step, stop - at)))


@njit(cache=True)
def _flawed_in_range(search: int, planes: NDArray[np.int64], section: int, start: int, stop: int) -> bool:
    """Whether bytes `start` … `stop` of the section at this address have a flaw. Each row of `planes` is a _Plane.

    It keeps the interpreter lock, because it takes no longer than a copy, and getting the lock back can take long.
    """
    for row in range(len(planes)):
        kind, offset, elements, width, bound = planes[row]
        first = max(0, start - offset) // width
        last = min(elements, (stop - offset) // width)
        if first < last and call(search, (kind, section + offset, bound, first, last - first)):
            return True
    return False


@njit(nogil=True, cache=True)
def _flawed_while_copying(
    search: int, planes: NDArray[np.int64], section: int, start: int, stop: int, source: int
) -> bool:
    """Fill that range from the address `source`, and return whether it has a flaw."""
    has_flaw = False
    for first in range(start, stop, _PIECE_BYTES):
        last = min(first + _PIECE_BYTES, stop)
        copy(pointer(section + first), pointer(source + first - start), last - first)
        has_flaw |= _flawed_in_range(search, planes, section, first, last)
    return has_flaw


@njit(nogil=True, cache=True)
def _count_alone(*arguments):  # type: ignore[no-untyped-def]
    return _count_blocks(*arguments)


@njit(parallel=True, nogil=True, cache=True)
def _count_together(workers, *arguments):  # type: ignore[no-untyped-def]
    bad = 0
    for _ in prange(workers):
        bad += _count_blocks(*arguments)
    return bad


_ADDRESS_OF = Form(address_of, np.empty(0, np.uint8))
_NO_PLANES = np.empty((0, len(_Plane._fields)), np.int64)
_IN_RANGE = Form(_flawed_in_range, _SEARCH, _NO_PLANES, 0, 0, 0)
_WHILE_COPYING = Form(_flawed_while_copying, _SEARCH, _NO_PLANES, 0, 0, 0, 0)
_COUNT = Blockwise(_count_alone, _count_together, 0, kinds.FLOAT32, 0, 0)


class ChunkSearch:
    """Searches the parts of a section as they arrive. `planes` says where values can have flaws, and is all that
    another process needs for the same search."""

    def __init__(self, planes: bytes) -> None:
        self.planes = planes
        self._table = np.frombuffer(planes, np.int64).reshape(-1, len(_Plane._fields)).copy()

    @staticmethod
    def compile() -> None:
        """Compile or load what `finds_while_copying` needs."""
        for kernel in (_ADDRESS_OF, _SEARCH, _WHILE_COPYING):
            kernel.compile()

    def finds(self, content: Buffer, start: int, stop: int) -> bool:
        """Whether there is a flaw in bytes `start` … `stop`, which are borders of elements. All earlier bytes must have
        been received. Runs in the calling thread.

        Also returns True if the search has not been compiled yet, because this thread must not wait for that.
        """
        kinds.require(content, stop, "a part of an upload")
        if not _IN_RANGE.compiled:
            return True
        return _flawed_in_range(_SEARCH.address, self._table, address_of(content), start, stop)

    def finds_while_copying(self, content: Buffer, start: int, data: memoryview) -> bool:
        """Copy `data` into `content` from byte `start` on, and return what `finds` would for that range.

        Both take one pass without the interpreter lock, so this is for other threads than the event loop's.
        """
        source = np.frombuffer(data, np.uint8)
        stop = start + source.size
        kinds.require(content, stop, "a part of an upload")
        if not _WHILE_COPYING.compiled:
            content[start:stop] = source
            return True
        return _flawed_while_copying(_SEARCH.address, self._table, address_of(content), start, stop, source.ctypes.data)


class Search(ChunkSearch):
    """Searches sections with one encoding for values that are not finite, and for indices of TopK that are not
    increasing or are out of range."""

    def __init__(self, encoding: Encoding) -> None:
        self._encoding = encoding
        self._planes = tuple(_planes(encoding))
        super().__init__(np.array(self._planes, np.int64).tobytes())

    def flaw(self, content: Buffer) -> str | None:
        """Why an upload cannot be used; None if it is valid. Uses all threads."""
        kinds.require(content, self._encoding.nbytes, "an upload")
        if not any(_has_flaw(plane, content) for plane in self._planes):
            return None
        too_large = f"a scale of {self._encoding.codec} is so large that its values leave the range of float32"
        return self._encoding.flaw(content) or too_large


def _planes(encoding: Encoding) -> Iterator[_Plane]:
    """The parts of a section that can have flaws."""
    for encoded in encoding.segments:
        kind = kinds.kind_of(encoded)
        if kind == kinds.SPARSE:
            yield _Plane(_INDICES, encoded.offset, encoded.kept, 4, encoded.segment.elements)
            yield _Plane(kinds.FLOAT32, encoded.second_offset, encoded.kept, 4)
        elif kind in _LARGEST_CODES:
            yield _Plane(kinds.SCALED, encoded.second_offset, encoded.blocks, 4, _LARGEST_CODES[kind])
        elif kind in _WIDTHS:
            yield _Plane(kind, encoded.offset, encoded.segment.elements, _WIDTHS[kind])


_LARGEST_CODES = {kinds.SCALED: 128, kinds.PAIRED: 8}
_WIDTHS = {kinds.FLOAT32: 4, kinds.FLOAT64: 8, kinds.FLOAT16: 2, kinds.BFLOAT16: 2}


def _has_flaw(plane: _Plane, content: Buffer) -> bool:
    array = content[plane.offset : plane.offset + plane.elements * plane.width].view(f"u{plane.width}")
    bad = 0
    for start, stop in tiles(array.size, read=[array]):
        bad += int(
            _COUNT.run(start, stop, _BLOCK, stop - start, _SEARCH.address, plane.kind, array.ctypes.data, plane.bound)
        )
    return bad > 0


def kernels(encoding: Encoding) -> Iterator[Kernel]:
    """The kernels for searching uploads with this encoding."""
    yield from (_ADDRESS_OF, _SEARCH, _IN_RANGE, _WHILE_COPYING)
    yield from _COUNT.forms(max((plane.elements for plane in _planes(encoding)), default=0))
