"""The sender's side of a connection to the receiver."""

import errno
import json
import socket
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Any

from metisfl.display.formatting import size
from metisfl.host.progress import Progress
from metisfl.text import listed, plural
from metisfl_driver.cluster.access import ClusterError
from metisfl_driver.cluster.forwarding import ForwardedPort
from metisfl_driver.cluster.put.files import BATCH_FILES, Batch, File, Listing, batches, total_bytes

_RESPONSE_SECONDS = 600
_MORE_SPACE = "raise the claim's spec.resources.requests.storage, or use a larger claim"
_NO_PERMISSION = (
    "the volume must be writable for the user or the fsGroup of the operator's pods. A new local volume only becomes "
    "writable while no other pod mounts it: if learners do, run `metisfl suspend NAME`, this command, and "
    "`metisfl resume NAME`"
)
_ADVICE = {errno.ENOSPC: _MORE_SPACE, errno.EDQUOT: _MORE_SPACE, errno.EACCES: _NO_PERMISSION}


@dataclass(frozen=True)
class CopiedFiles:
    """What a transfer has done. `unchanged` counts the files that were already on the volume."""

    sent: Sequence[File]
    replaced: int
    unchanged: int


class Receiver:
    """The receiver at the other end of a connection."""

    def __init__(self, connection: ForwardedPort | socket.socket) -> None:
        self._connection = connection
        connection.settimeout(_RESPONSE_SECONDS)

    def ping(self) -> None:
        """Raise OSError unless the receiver responds. A forwarded port also opens before anything listens."""
        self._exchange("free_bytes")

    def call(self, method: str, *arguments: Any, content: bytearray | None = None) -> Any:
        """Call a method of `receiver.Volume`, and return its result. Raises ClusterError."""
        try:
            response = self._exchange(method, *arguments, content=content)
        except OSError as error:
            raise ClusterError(f"the connection to the pod was interrupted: {error}; run the command again") from error
        if "error" in response:
            advice = f"; {_ADVICE[response['errno']]}" if response["errno"] in _ADVICE else ""
            raise ClusterError(f"the volume cannot be written: {response['error']}{advice}")
        return response["result"]

    def _exchange(self, method: str, *arguments: Any, content: bytearray | None = None) -> Any:
        """Send a request, and return the decoded response. Raises OSError."""
        request = {"method": method, "arguments": arguments, "bytes": None if content is None else len(content)}
        self._connection.sendall(json.dumps(request).encode() + b"\n" + (content or b""))
        line = b""
        while not line.endswith(b"\n"):
            received = self._connection.recv(1 << 16)
            if not received:
                raise ConnectionError("the pod has closed it")
            line += received
        return json.loads(line)


def transfer(receiver: Receiver, listing: Listing, progress: Progress, *, overwrite: bool) -> CopiedFiles:
    """Put the files on the volume, except those that are already there with the same content.

    No file is moved to its place before all have arrived. Raises ClusterError, SourceError and OSError.
    """
    # A pod that was killed has left its staged files.
    receiver.call("discard")
    existing = _existing_sizes(receiver, listing.files)
    same_size = [file for file in listing.files if existing.get(file.target) == file.size]
    identical = {file.target for file in same_size}
    for batch in _with_progress("comparing", same_size, progress):
        identical.difference_update(receiver.call("differing", batch.pieces))

    to_send = [file for file in listing.files if file.target not in identical]
    replaced = [file.target for file in to_send if file.target in existing]
    if replaced and not overwrite:
        raise ClusterError(
            f"the volume already has {plural(len(replaced), 'file')} with other content: {listed(replaced, 5)}; "
            "nothing was changed. Pass --overwrite to replace files, or choose another folder with --to"
        )
    _check_space(total_bytes(to_send), receiver.call("free_bytes"), replaces=bool(replaced))

    for batch in _with_progress("sending", to_send, progress):
        receiver.call("write", batch.pieces, content=batch.content)
    progress("writing to disk", 0, 0)
    receiver.call("commit", listing.empty_folders)
    return CopiedFiles(to_send, len(replaced), len(identical))


def _existing_sizes(receiver: Receiver, files: Sequence[File]) -> dict[str, int]:
    """Return the sizes of those files that are on the volume, by their paths."""
    existing = {}
    for start in range(0, len(files), BATCH_FILES):
        paths = [file.target for file in files[start : start + BATCH_FILES]]
        sizes = zip(paths, receiver.call("sizes", paths), strict=True)
        existing.update({path: found for path, found in sizes if found is not None})
    return existing


def _check_space(needed: int, free: int | None, *, replaces: bool) -> None:
    if free is not None and needed > free:
        note = " (a file is only replaced after all files have arrived)" if replaces else ""
        raise ClusterError(f"the files need {size(needed)}, but the volume has {size(free)} free{note}; {_MORE_SPACE}")


def _with_progress(step: str, files: Sequence[File], progress: Progress) -> Iterator[Batch]:
    """Yield the files' batches, and report each one after the caller has handled it."""
    total = total_bytes(files)
    done = 0
    for batch in batches(files):
        yield batch
        done += len(batch.content)
        progress(step, done, total)
