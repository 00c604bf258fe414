"""Remembers whose updates were in the masked sums that a site has helped to open.

A round may only be repeated with the same contributors. A controller that was restored from a backup has forgotten
them, so the sites tell it.
"""

import hashlib
from pathlib import Path

from google.protobuf import json_format

from metisfl.host.files import write_private
from metisfl.logs import ContextLogger
from metisfl.proto.v1 import controller_pb2 as pb

_MAX_BYTES = 1 << 18
"""Beyond this size, the oldest rounds are forgotten, because the record is part of a message."""


class OpenedRounds:
    """The record of one federation. Without a `state_dir`, it lasts until the process ends."""

    def __init__(self, state_dir: Path | None, federation_uid: str, log: ContextLogger) -> None:
        self._file = state_dir and state_dir / f"opened-{hashlib.sha256(federation_uid.encode()).hexdigest()[:8]}.json"
        self._log = log
        self._record = pb.Ready()
        try:
            if self._file is not None and self._file.exists():
                json_format.Parse(self._file.read_bytes(), self._record)
        except (OSError, ValueError, json_format.ParseError) as error:
            self._warn(error)

    @property
    def all(self) -> list[pb.OpenedRounds]:
        return list(self._record.opened)

    def add(self, rounds: pb.OpenedRounds) -> None:
        """Record a round, unless it is a repeated one. This blocks until the small file is on disk."""
        earlier = self._record.opened
        latest = earlier[-1] if earlier else pb.OpenedRounds()
        if rounds.first <= latest.last:
            return
        if rounds.first == latest.last + 1 and rounds.contributors == latest.contributors:
            latest.last = rounds.last
        else:
            earlier.append(rounds)
        while self._record.ByteSize() > _MAX_BYTES:
            del earlier[0]
        try:
            if self._file is not None:
                self._file.parent.mkdir(parents=True, exist_ok=True)
                write_private(self._file, json_format.MessageToJson(self._record, indent=None).encode())
        except OSError as error:
            self._warn(error)

    def _warn(self, error: Exception) -> None:
        self._log.warning("%s cannot be used, so only other sites remember the rounds so far: %s", self._file, error)
