"""An optimiser's state from one task to the next, for all adapters and for scripts.

A small state is a checkpoint like any other. A large one stays in memory, on its device, and each training's checkpoint
only names it. So `Checkpoints` decides which state a task must start from, also after a restart or when a round is
repeated, and it is always known whether that state still exists.

A large state is written into a folder of its name after the training, while the result is uploaded. Writing gets a
tenth of the time, so in short rounds most states are never written. Training changes a state in place, so a task may
need one that is gone. It then warns, and takes the nearest: that in memory, or else one on disk. With the parameter
`saveOptimizer=always`, each state is written before its result leaves, and none is missing.

A folder stays as long as a task may need it, which is at most two (three with overlap), including an unfinished one.

Only a learner's own process holds states. A simulation's workers serve many clients, and use checkpoints for any size.
"""

import os
import secrets
import shutil
import threading
import time
from collections.abc import Callable, Collection
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

import numpy as np

from metisfl.host.disks import check_room
from metisfl.host.platforms import drop_cached
from metisfl_learner.context.timeline import Moment
from metisfl_learner.learner import LearnerContext, ParameterError
from metisfl_learner.state.array_stores import Flat
from metisfl_learner.state.checkpoints import Checkpoints, digest_of

LARGE_BYTES = 64 * 2**20
"""The size above which a state stays in memory. It is a size and not a time, so that runs of small models repeat."""

FOLDER = "optimizer-states"

_SHARE_OF_TIME = 0.1
_ASSUMED_BYTES_PER_SECOND = 125e6
"""The speed of a disk until a write has been timed, which is that of a usual volume in a cloud."""

_HEADER = b"large optimizer state\n"
_HEADER_BYTES = 256
"""The size of the header with which a checkpoint names large states: its own, and those before it."""

_UNFINISHED = ".tmp"


class Taken[T](NamedTuple):
    """What a training starts from. Both parts are None before the first training."""

    checkpoint: Flat | None
    """The bytes that the training before has saved, or None if it has saved none."""
    large: T | None
    """The large state, if that training has left one and it is not lost."""


@dataclass
class _Held[T]:
    name: str
    state: T


class OptimizerStore[T]:
    """Stores an optimiser's state between tasks. `T` is the type of a large state in memory.

    A training begins with `take`. It ends with `save` or `hold`, with `hold_cancelled`, or with nothing if it fails.
    """

    def __init__(
        self,
        context: LearnerContext,
        what: str,
        write: Callable[[T, Path], object],
        read: Callable[[Path], T],
        kind: str = "",
    ) -> None:
        """Open the store. `write` and `read` get the folder of a large state. `what` and `kind` are as in
        `Checkpoints`. Raises ParameterError."""
        self._context = context
        self._checkpoints = Checkpoints(context, what, kind=kind)
        self._write = write
        self._read = read
        self._writes_always = writes_always(context)
        self._writes = None if context.state_dir is None else context.pending_writes
        own_name = digest_of(context.federation_uid, context.learner_id, what, kind)
        self._folder = (context.state_dir or Path()) / FOLDER / own_name
        if self._writes is not None:
            self._writes.add(own_name, self)

        self._held: _Held[T] | None = None
        self._held_at: Moment | None = None
        self._nbytes = 0
        self._needed: list[str] = []
        """The names of the states that a task may still start from, newest first."""
        self.needs_cancelled = False
        """Whether the training in progress changes the only copy of its state. See `hold_cancelled`."""
        self._waiting_since: float | None = None
        """When the last write began, or else the first training."""
        self._write_seconds: float | None = None
        self._syncing: threading.Thread | None = None

    @property
    def largest_checkpoint(self) -> int | None:
        """The number of bytes above which a state is large, or None if none is."""
        return None if self._writes is None else LARGE_BYTES

    def is_large(self, nbytes: int) -> bool:
        """Return whether a state of this size goes to `hold`, instead of `save`."""
        return self.largest_checkpoint is not None and nbytes > self.largest_checkpoint

    @property
    def holds_state(self) -> bool:
        return self._held is not None

    @property
    def is_unsaved(self) -> bool:
        held = self._held
        return self.needs_cancelled if held is None else self._find(held.name) is None

    def require(self) -> None:
        """Declare that the learner needs this state, as in `Checkpoints.require`."""
        self._checkpoints.require()

    def checkpoint(self) -> Flat | None:
        """Return the bytes that the task in progress starts from, without taking a large state."""
        return _split(self._checkpoints.load(None))[1]

    def take(self) -> Taken[T]:
        """Return what the training in progress starts from. The caller may change the large state."""
        if self._waiting_since is None:
            self._waiting_since = time.monotonic()
        self._needed, checkpoint = _split(self._checkpoints.load(None))
        if not self._needed:
            self.drop()
            return Taken(checkpoint, None)

        wanted = self._needed[0]
        is_on_disk = self._find(wanted) is not None
        if self._held is not None and self._held.name != wanted and is_on_disk:
            self.drop()  # before reading, so that there are never two states in memory
        found = self._held or self._load(wanted)
        self._held = None
        self.needs_cancelled = not is_on_disk
        if found is None or found.name != wanted:
            self._warn_of_other(wanted, found)
        return Taken(checkpoint, None if found is None else found.state)

    def save(self, *parts: Flat) -> None:
        """Save a small state as the training's checkpoint."""
        self.drop()
        self._checkpoints.save(*parts)

    def hold(self, state: T, nbytes: int, *parts: Flat) -> None:
        """Keep a large state, which the caller must not change before the next `take`.

        `parts` are saved in the training's checkpoint, and so are never behind.
        """
        assert self._writes is not None
        now = self._context.timeline.now
        trains_again = now is not None and now is self._held_at
        earlier = self._needed[1:] if trains_again else self._needed
        # After an early training, the round before it is not committed yet.
        repeatable_rounds = 2 if now is not None and now.overlaps else 1
        self._held = _Held(self._new_name(), state)
        self._held_at = now
        self._nbytes = nbytes
        self._needed = [self._held.name, *earlier[:repeatable_rounds]]
        self.needs_cancelled = False

        header = (_HEADER + " ".join(self._needed).encode()).ljust(_HEADER_BYTES)
        self._checkpoints.save(np.frombuffer(header, np.uint8), *parts)
        if self._writes_always:
            self.write()
        elif self._is_due():
            self._writes.defer(self.write)

    def hold_cancelled(self, state: T) -> None:
        """Keep the state of a training that was cancelled between two steps, if it `needs_cancelled`.

        That is nearer to the state from which the training has started than one from an earlier round.
        """
        if self.needs_cancelled:
            self._held = _Held(self._new_name(), state)
            self.needs_cancelled = False

    def drop(self) -> None:
        """Forget the state in memory."""
        self._held = None
        self.needs_cancelled = False

    def write(self) -> None:
        """Write the state in memory, unless it is on disk. An error only causes a warning."""
        held = self._held
        if held is None or self._writes is None or not self.is_unsaved:
            return
        began_at = self._waiting_since = time.monotonic()
        folder = self._folder / held.name
        unfinished = folder.with_suffix(_UNFINISHED)
        self._writes.is_writing = True
        try:
            # One earlier state stays in any case, because this write may not finish.
            written = self._written()
            self._remove_all_but([name for name in written if name in self._needed] or written[-1:])
            unfinished.mkdir(parents=True)
            # A write that cannot finish would first fill the disk, which a local run shares with its controller.
            check_room(unfinished, self._nbytes)
            self._write(held.state, unfinished)
            unfinished.rename(folder)
            is_committed = 0 < _round_of(held.name) <= self._writes.last_round
            self._remove_all_but([held.name] if is_committed else [held.name, *self._needed])
        except Exception as error:  # noqa: BLE001 - frameworks have their own errors for a full disk
            shutil.rmtree(unfinished, ignore_errors=True)
            message = "the optimizer state could not be saved, so it is lost if the learner restarts"
            self._context.warn("LearnerStateNotSaved", message, private=str(error))
        finally:
            self._writes.is_writing = False
        self._syncing = threading.Thread(target=self._sync, args=(folder, began_at), name="sync", daemon=True)
        self._syncing.start()

    def _sync(self, folder: Path, began_at: float) -> None:
        """Wait until the folder's files are on the disk, which is most of what a write costs, and note the time."""
        with suppress(OSError):
            for path in folder.iterdir():
                with path.open("rb") as file:
                    os.fsync(file.fileno())
                    drop_cached(file.fileno())
        self._write_seconds = time.monotonic() - began_at

    def _is_due(self) -> bool:
        """Return whether another write would stay within the share of the time that writing may take."""
        if self._waiting_since is None or (self._syncing is not None and self._syncing.is_alive()):
            return False
        write_seconds = self._write_seconds or self._nbytes / _ASSUMED_BYTES_PER_SECOND
        return write_seconds <= _SHARE_OF_TIME * (time.monotonic() - self._waiting_since)

    def _load(self, wanted: str) -> _Held[T] | None:
        """Read the state `wanted`, or else the one whose round is nearest to it. Returns None if there is none."""
        folder = self._find(wanted)
        if folder is None and (written := self._written()):
            folder = self._folder / min(written, key=lambda name: abs(_round_of(name) - _round_of(wanted)))
        if folder is None:
            return None
        try:
            return _Held(folder.name, self._read(folder))
        except Exception as error:  # noqa: BLE001 - frameworks have their own errors for a damaged file
            self._context.logger.warning("the optimizer state in %s cannot be read: %s", folder, error)
            return None

    def _warn_of_other(self, wanted: str, found: _Held[T] | None) -> None:
        outcome = "starts anew" if found is None else f"continues with one from round {_round_of(found.name)}"
        advice = "" if self._writes_always else "; to write it in every round, set the parameter saveOptimizer=always"
        self._context.warn(
            "LearnerStateLost",
            f"a task was repeated or cancelled, or the learner has restarted, and the large optimizer state after "
            f"round {_round_of(wanted)} is not on disk, so the optimizer {outcome}{advice}",
        )

    def _new_name(self) -> str:
        now = self._context.timeline.now
        current_round = 0 if now is None or now.training is None else now.training[0]
        return f"{current_round}-{secrets.token_hex(8)}"

    def _find(self, name: str) -> Path | None:
        """Return the folder of a state, which may be that of a federation that this one continues."""
        return next(self._folder.parent.glob(f"*/{name}"), None)

    def _written(self) -> list[str]:
        """Return the names of this learner's states on disk, oldest first."""
        return sorted((path.name for path in self._folder.glob("[0-9]*") if not path.suffix), key=_round_of)

    def _remove_all_but(self, names: Collection[str]) -> None:
        for path in self._folder.glob("*"):
            if path.name not in names:
                shutil.rmtree(path, ignore_errors=True)


def writes_always(context: LearnerContext) -> bool:
    """Return whether the user wants a large state on disk before each result leaves. Raises ParameterError."""
    value = context.parameters.get("saveOptimizer", "auto")
    if value not in ("auto", "always"):
        raise ParameterError(f"parameter saveOptimizer is '{value}'; it must be auto or always")
    return value == "always"


def _split(stored: Flat | None) -> tuple[list[str], Flat | None]:
    """Return the names of large states in a checkpoint, and its other bytes if it has any."""
    if stored is None or stored[: len(_HEADER)].tobytes() != _HEADER:
        return [], stored
    names = stored[len(_HEADER) : _HEADER_BYTES].tobytes().decode().split()
    return names, stored[_HEADER_BYTES:] if stored.size > _HEADER_BYTES else None


def _round_of(name: str) -> int:
    return int(name.partition("-")[0])
