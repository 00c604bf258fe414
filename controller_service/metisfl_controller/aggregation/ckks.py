"""Adds models that are encrypted with CKKS. Learners have weighted them, and divide the sum when they decrypt it."""

from collections.abc import Callable, Sequence

import numpy as np

from metisfl.wire import ckks
from metisfl.wire.layout import Buffer, Layout
from metisfl_controller.aggregation.mapped import tiles
from metisfl_controller.aggregation.rule import Rule, Staged

_TILE = 512 * ckks.RECORD_WORDS
"""Number of words after which the memory of mapped files is released: 32 MiB."""


class EncryptedSum(Rule):
    """Adds encrypted updates. The sum is exact, so it does not depend on the order of the updates."""

    models_per_pass = 1

    def __init__(self, layout: Layout, allocate: Callable[[int], Buffer]) -> None:
        self._nbytes = ckks.ckks_bytes(layout)
        self._allocate = allocate
        self._sum: Buffer | None = None
        self._count = 0

    def reset(self) -> None:
        self._sum = None
        self._count = 0

    def fold(self, uploads: Sequence[Staged], base: Buffer | None = None) -> None:
        if self._sum is None:
            self._sum = self._allocate(self._nbytes)
        total = self._sum.view(np.uint64)
        vectors = [upload.content[: self._nbytes].view(np.uint64) for upload in uploads]
        for start, stop in tiles(total.size, read=vectors, written=[total], tile=_TILE):
            for vector in vectors:
                ckks.add(total[start:stop], vector[start:stop])
        self._count += len(uploads)

    def finish(self, base: Buffer | None, last: Sequence[Staged]) -> Buffer:
        """Add the `last` uploads, and return the encrypted sum of the round.

        Raises ValueError if there are no updates, or more than CKKS can add.
        """
        self.fold(last)
        encrypted_sum = self._sum
        count = self._count
        self.reset()
        if encrypted_sum is None or not 0 < count <= ckks.MAX_SUMMANDS:
            raise ValueError(f"CKKS adds 1 to {ckks.MAX_SUMMANDS} updates, and there are {count}")
        return encrypted_sum


def flaw(task_id: str, content: Buffer) -> str | None:
    """Return why an encrypted upload cannot be added, or None if it holds valid ciphertexts for this task."""
    words = content[: -ckks.CHECKSUM_BYTES].view(np.uint64)
    stated_checksum = content[-ckks.CHECKSUM_BYTES :].tobytes()
    parts = (words[start:stop] for start, stop in tiles(words.size, read=[words], tile=_TILE))
    if ckks.checksum(task_id, parts) != stated_checksum:
        return "its checksum is wrong: it is damaged, or the result of another task"

    for start, stop in tiles(words.size, read=[words], tile=_TILE):
        if (damaged_record := ckks.first_damaged(words[start:stop])) is not None:
            return f"block {start // ckks.RECORD_WORDS + damaged_record} is not a CKKS ciphertext"
    return None
