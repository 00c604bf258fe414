"""The models that learners hold with codec Int4 (`metisfl.wire.held`), and the downloads that lead to them.

Held models are not stored. A restarted controller begins with the newest version as it is, and every learner downloads
that whole.

A request for training names the learner's held model by its XXH3-128 checksum. The header of the answer has a
`HeldStep` with the checksums before and after it. The answer is a difference, the whole held model in Float32, or empty
if the learner is up to date. The learner repeats the request until it has reached the task's version.

Each difference is encoded once. The controller keeps the latest ones while together they cost less than the whole
model, counting 1 MiB for each round trip.

That is 2 differences for a model of 4 MB, 5 for 40 MB, and never more than 7. A learner whose checksum fails downloads
the whole model. With protocol Asynchronous, a download that takes longer than two versions may give the version itself.
"""

import asyncio
from collections.abc import Callable, Set
from dataclasses import dataclass

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.wire import narrowing
from metisfl.wire.codecs import Encoding
from metisfl.wire.compression import Zstd
from metisfl.wire.held import Checksum, add_range, difference_sections, planes_of
from metisfl.wire.layout import Buffer, Layout
from metisfl.wire.limits import ATTACHED_BYTES
from metisfl.wire.sections import Sections
from metisfl.wire.segments import Form
from metisfl_controller.aggregation.mapped import tiles
from metisfl_controller.transfers.chunks import Join, bytes_of
from metisfl_controller.transfers.downloads import HeldDownload

_ROUND_TRIP_BYTES = ATTACHED_BYTES
"""A learner requests each difference separately, which takes about as long as receiving this much."""


@dataclass(frozen=True)
class Held:
    """The model that learners hold for one version with codec Int4. It is never modified.

    `whole` is its complete download. `difference` is the download that leads to it from the previous held model, if
    there is one.
    """

    model: Buffer
    whole: HeldDownload
    difference: HeldDownload | None


class HeldModels:
    """The held models of the versions in memory, and the latest differences, for learners that have missed some."""

    def __init__(self, allocate: Callable[[int], Buffer], packer: Zstd | None, join: Join = bytes_of) -> None:
        self._join = join
        self._allocate = allocate
        self._packer = packer
        self._newest: Held | None = None
        self._wholes: dict[int, HeldDownload] = {}
        self._differences: list[HeldDownload] = []
        """The differences between consecutive versions, without gaps and with the newest last."""

    async def following(self, version: int, sections: Sections, model: Buffer, *control: Buffer) -> Held:
        """Compute the model that learners will hold for a new version, and its difference from the previous one.

        `sections` describes a whole download. The result is only served after `add`. Raises OSError.
        """
        previous = self._newest
        differences = difference_sections(sections)
        if previous is not None:
            advanced = await asyncio.to_thread(_advance, differences.model, model, previous.model, self._allocate)
            if advanced is not None:
                encoded_difference, held_model, checksum = advanced
                step = pb.HeldStep(before=previous.whole.step.after, after=checksum)
                contents = (encoded_difference, *control)
                difference = HeldDownload(version, step, differences, contents, self._packer, self._join)
                return Held(
                    held_model, self._whole_download(version, checksum, sections, held_model, *control), difference
                )

        # There is no usable difference, so learners hold the version as it is.
        checksum = await asyncio.to_thread(_checksum, sections.model.layout, model)
        return Held(model, self._whole_download(version, checksum, sections, model, *control), None)

    def add(self, held: Held) -> None:
        """Serve the result of `following`, whose version has been committed."""
        self._newest = held
        self._wholes[held.whole.version] = held.whole

        # Earlier differences are kept while they arrive sooner than the whole model, so they also take less memory.
        spare_bytes = 0 if held.difference is None else held.whole.nbytes - _cost_in_bytes(held.difference)
        while self._differences and sum(map(_cost_in_bytes, self._differences)) > spare_bytes:
            self._differences.pop(0).retire()
        if held.difference is not None:
            self._differences.append(held.difference)

    def keep(self, versions: Set[int]) -> None:
        """Free the held models of all versions except these."""
        for version in self._wholes.keys() - versions:
            self._wholes.pop(version).retire()

    def checksum_of(self, version: int) -> bytes:
        """Return the checksum of a version's held model, or empty bytes if that model is not in memory."""
        return self._wholes[version].step.after if version in self._wholes else b""

    def step(self, version: int, checksum: bytes) -> HeldDownload | None:
        """Return the next download that takes a learner from the model with this checksum to the held model of
        `version`.

        Returns None if that model is no longer available, so that the learner has to train on the version itself.
        """
        whole = self._wholes.get(version)
        differences = [difference for difference in self._differences if difference.version <= version]
        if whole is not None:
            target = whole
        elif differences and differences[-1].version == version:
            target = differences[-1]
        else:
            return None

        # A learner that is up to date gets an empty download.
        if checksum == target.step.after and not target.has_control:
            return HeldDownload(version, pb.HeldStep(before=checksum, after=checksum), None, (), None)

        # Prefer the newest difference that starts from the learner's model to the whole model.
        for difference in reversed(differences):
            if difference.step.before == checksum:
                return difference
        return whole

    def _whole_download(self, version: int, checksum: bytes, sections: Sections, *contents: Buffer) -> HeldDownload:
        return HeldDownload(version, pb.HeldStep(after=checksum), sections, contents, self._packer)


def _cost_in_bytes(difference: HeldDownload) -> int:
    """Return the size of a difference plus the bytes that could be received during its round trip."""
    return difference.nbytes + _ROUND_TRIP_BYTES


def _advance(
    encoding: Encoding, model: Buffer, before: Buffer, allocate: Callable[[int], Buffer]
) -> tuple[Buffer, Buffer, bytes] | None:
    """Quantise the difference between `model` and the previous held model `before`, and apply it to that model.

    Returns the encoded difference, the new held model, and its checksum. Returns None if a value is out of range, which
    can happen even if both models are finite.
    """
    content = allocate(encoding.nbytes)
    after = allocate(encoding.layout.nbytes)
    checksum = Checksum()
    for encoded in encoding.segments:
        new_values = encoded.segment.of(model)
        held_before = encoded.segment.of(before)
        held_after = encoded.segment.of(after)
        section = content[encoded.offset : encoded.offset + encoded.nbytes]
        for start, stop in tiles(held_after.size, read=[new_values, held_before], written=[held_after, section]):
            if encoded.form is Form.INT4:
                change = narrowing.Floats(new_values[start:stop], held_before[start:stop])
                narrowing.to_int4(change, *planes_of(encoded, content, start, stop))
            else:
                encoded.raw(content)[start:stop] = new_values[start:stop]

            # Apply what was encoded, so that the result is exactly the model that learners will hold.
            add_range(encoded, content, before, after, start, stop)
            if encoded.differs and narrowing.first_not_finite(held_after[start:stop]) is not None:
                return None
            checksum.add(held_after[start:stop])
    return content, after, checksum.value


def _checksum(layout: Layout, model: Buffer) -> bytes:
    checksum = Checksum()
    for elements in (segment.of(model) for segment in layout.segments):
        for start, stop in tiles(elements.size, read=[elements]):
            checksum.add(elements[start:stop])
    return checksum.value
