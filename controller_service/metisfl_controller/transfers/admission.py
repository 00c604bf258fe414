"""Decides which uploads may be received, and whether in memory or in a file. Pure: the time is an argument, and nothing
is read, written or awaited.

A few *slots* in memory keep the controller busy on a fast network. If none is free, further uploads wait in the order
of arrival. Their streams are not read, but nothing fails. A slot is freed after its upload has been folded.

Sites' lines are usually slower than the controller. So whenever it has time left, the number of uploads is doubled
(`widen`): in *spare* slots as far as the budget allows, and then in files. Beyond UNMEASURED_BYTES, the number only
grows while that raises the throughput (`concurrency`). The memory for gRPC's buffers limits the uploads in files.

If all slots are used and others are waiting, uploads that would keep their slot for long are moved to a file:

- immediately, if their stream broke, or if they are complete and have to wait for others;
- after a period of observation, if they are slow or receive no data. A timeout on silence would not be enough, because
  one chunk a minute could hold a slot for hours.

If all slots are used by slow uploads, moving some of them would only let other slow ones in, one at a time. Then all
waiting uploads are received in files.
"""

import math
from collections.abc import Callable, Hashable
from dataclasses import dataclass
from enum import Enum, auto
from itertools import islice

from metisfl_controller.aggregation.memory import MOST_STREAMS
from metisfl_controller.transfers.concurrency import ConcurrencyLimit
from metisfl_controller.transfers.incoming import IncomingUploads

WATCH_SECONDS = 1.0
"""How long the speed of an upload is measured before it is assessed, and the interval of assessments while others are
waiting."""

SLOW_SECONDS = 30.0
"""An upload is slow if the whole model would take longer than this at its speed."""

SLOW_BYTES_PER_SECOND = 4 << 20
"""An upload that is faster than this never counts as slow, because some models are large."""

UNMEASURED_BYTES = 384 << 20
"""Uploads of this total size are admitted without measuring whether they raise the throughput, which takes time."""

FULL_DISK_SECONDS = 5.0
"""Delay before the next attempt if a file could not be created."""


class Use(Enum):
    """What happens with an upload in a slot."""

    FILLING = auto()
    """It is being received."""

    BROKEN = auto()
    """Its stream broke. It may be resumed."""

    PARKED = auto()
    """It is complete, and waits to be folded."""

    IN_USE = auto()
    """Its data are being read. It cannot be moved, but will be done soon."""


@dataclass(frozen=True)
class Admit[Key: Hashable]:
    """Start receiving this upload, in a slot or in a file."""

    key: Key
    to_file: bool


@dataclass(frozen=True)
class MoveToFile[Key: Hashable]:
    """Copy this upload to a file, then call `moved`. It keeps its slot until then."""

    key: Key


type Decision[Key: Hashable] = Admit[Key] | MoveToFile[Key]


@dataclass
class _Occupant:
    use: Use
    watched_since: float
    received_then: int
    gone: bool = False
    """Whether the upload left while it was being moved. Its slot is freed after the move."""


class Admission[Key: Hashable]:
    """The state of the queue and the slots. After each call that may change something, call `decide`.

    Small models have thousands of slots, so all of them are only checked a few times per second.
    """

    def __init__(
        self, slots: int, nbytes: int, received: Callable[[Key], int], spare_slots: int = 0, streams: int = MOST_STREAMS
    ) -> None:
        """Start with `slots` free slots and `spare_slots` further ones, for uploads of `nbytes` each.

        `received` returns how many bytes of an upload have arrived. `streams` is the number of uploads that may arrive
        at once, beyond one for each slot.
        """
        self._streams = streams
        self._limit = ConcurrencyLimit(max(slots, UNMEASURED_BYTES // max(1, nbytes)))
        self._incoming = IncomingUploads(received)
        self._usual = slots
        self._slots = slots + spare_slots
        self._slow_pace = min(nbytes / SLOW_SECONDS, SLOW_BYTES_PER_SECOND)
        self._received = received
        self._waiting: dict[Key, float] = {}
        """Start of the waiting time, in the order of arrival."""
        self._occupants: dict[Key, _Occupant] = {}
        self._slow: set[Key] = set()
        self._movable: dict[Key, None] = {}
        """Uploads that would keep their slots for long, in the order in which this became known."""
        self._moving: set[Key] = set()
        """These keep their slots until they have been copied."""
        self._in_files: set[Key] = set()
        self._in_use: set[Key] = set()
        """Complete uploads that are being checked or folded, in slots or in files."""
        self._crowded_since = -math.inf
        self._judged_at = -math.inf
        self._no_files_until = self._closed_until = -math.inf

    # ---- recording events

    def request(self, key: Key, now: float) -> None:
        """Add an upload to the queue."""
        if not self._waiting:
            # The speed of uploads while none was waiting says little about their speed now.
            self._crowded_since = now
        self._waiting[key] = now

    def leave(self, key: Key) -> None:
        """Forget an upload that was folded, refused or cancelled, and free its slot. This can be called repeatedly."""
        self._waiting.pop(key, None)
        self._incoming.stop(key)
        self._in_files.discard(key)
        self._in_use.discard(key)
        if key in self._moving:
            self._occupants[key].gone = True
        elif key in self._occupants:
            self._free_slot(key)

    def set_use(self, key: Key, use: Use, now: float) -> None:
        """Change the use of an upload. One that is being moved or is in a file stays there."""
        if use is Use.IN_USE and key in self._in_use:
            return
        is_admitted = key in self._occupants or key in self._in_files
        self._incoming.stop(key)
        if use is Use.FILLING and is_admitted:
            self._incoming.start(key)
        if use is Use.IN_USE and is_admitted:
            self._in_use.add(key)
        else:
            self._in_use.discard(key)
        occupant = self._occupants.get(key)
        if occupant is None:
            return
        occupant.use = use
        self._watch(key, occupant, now)
        if use in (Use.BROKEN, Use.PARKED) and key not in self._moving:
            self._movable[key] = None

    def moved(self, key: Key) -> None:
        """Record that an upload is now in a file, and free its slot."""
        if not self._free_slot(key).gone:
            self._in_files.add(key)

    def not_moved(self, key: Key, now: float) -> None:
        """Record that an upload could not be moved for lack of disk space. Files are tried again after a pause."""
        self._no_files_until = now + FULL_DISK_SECONDS
        self.stays(key)
        if key in self._occupants:
            self._movable[key] = None

    def may_move(self, key: Key) -> bool:
        """Whether an upload can still be moved. Its data may be in use now."""
        return self._occupants[key].use is not Use.IN_USE

    def stays(self, key: Key) -> None:
        """Cancel the move of an upload, which keeps its slot until it leaves."""
        self._moving.remove(key)
        if self._occupants[key].gone:
            self._free_slot(key)

    def not_admitted(self, key: Key, now: float) -> None:
        """Return an admitted upload to the front of the queue, because there was no memory or disk space for it."""
        if key in self._occupants:
            self._free_slot(key)
            self._closed_until = now + FULL_DISK_SECONDS
        self._incoming.stop(key)
        self._in_files.discard(key)
        self._no_files_until = now + FULL_DISK_SECONDS
        self._waiting = {key: now, **self._waiting}

    # ---- making decisions

    @property
    def waiting(self) -> int:
        return len(self._waiting)

    @property
    def in_slots(self) -> int:
        """Number of slots in use, including uploads that are being moved."""
        return len(self._occupants)

    @property
    def in_files(self) -> int:
        """Number of uploads that are received in files."""
        return len(self._in_files)

    @property
    def blocked(self) -> bool:
        """Whether uploads are waiting while all slots are used by uploads that wait for others themselves."""
        full = len(self._occupants) >= self._slots
        return bool(self._waiting) and full and all(occupant.use is Use.PARKED for occupant in self._occupants.values())

    def decide(self, now: float) -> list[Decision[Key]]:
        """Return the uploads to admit or to move to a file now.

        While uploads are waiting, call this at least every `WATCH_SECONDS`.
        """
        if self._waiting:
            self._judge(now)
        # Uploads that keep their slots for long do not keep the controller busy, so they do not count against the usual
        # number of slots. Others get spare slots instead of waiting for them.
        busy_slots = len(self._occupants) - len(self._movable)
        decisions = self._admit_to_slots(self._usual - busy_slots, now)

        if self._waiting and self._full(now) and now >= self._no_files_until:
            decisions += self._make_room()
            decisions += self._admit_to_files(now)
        return decisions

    def widen(self, now: float) -> list[Decision[Key]]:
        """Admit more uploads to spare slots. Call this when the controller could receive more than it does."""
        if self._step > self._free_below_limit:
            self._limit.observe(now, self._incoming.total_bytes())
        return self._admit_to_slots(self._step_within_limit, now)

    def wants_files(self, now: float) -> bool:
        """Whether more uploads can only be admitted to files."""
        if len(self._waiting) <= len(self._moving) or not self._full(now) or now < self._no_files_until:
            return False
        return self._free_below_limit > 0 and self._free_streams > 0

    def widen_in_files(self, now: float, room: int) -> list[Decision[Key]]:
        """Admit more uploads to files. Call this when the disk keeps up, and has `room` for this number of uploads."""
        if not self.wants_files(now):
            return []
        # The first ones get the slots of uploads that are being moved.
        first = len(self._moving)
        count = min(room, self._step_within_limit, self._free_streams)
        keys = list(islice(self._waiting, first, first + max(0, count)))
        return [self._admit(key, True, now) for key in keys]

    @property
    def _step(self) -> int:
        """How many uploads to add: as many as there are, or none if they arrive faster than they are folded."""
        return 0 if len(self._in_use) >= self._usual else max(self._usual, len(self._occupants) + len(self._in_files))

    @property
    def _step_within_limit(self) -> int:
        return min(self._step, self._free_below_limit)

    @property
    def _free_below_limit(self) -> int:
        """How many more uploads are worth receiving at once.

        Slow uploads do not count, because they would keep faster ones from being admitted.
        """
        return self._limit.uploads - self._incoming.fast_count

    @property
    def _free_streams(self) -> int:
        """How many more uploads may arrive. The budget covers the buffers of one upload for each slot."""
        return max(0, self._slots + self._streams - self._incoming.count)

    def _full(self, now: float) -> bool:
        return len(self._occupants) >= self._slots or now < self._closed_until

    def _admit_to_slots(self, count: int, now: float) -> list[Decision[Key]]:
        decisions: list[Decision[Key]] = []
        while self._waiting and len(decisions) < count and not self._full(now) and self._free_streams:
            decisions.append(self._admit(next(iter(self._waiting)), False, now))
        return decisions

    def _admit(self, key: Key, to_file: bool, now: float) -> Admit[Key]:
        del self._waiting[key]
        self._incoming.start(key)
        if to_file:
            self._in_files.add(key)
        else:
            self._occupants[key] = _Occupant(Use.FILLING, now, self._received(key))
        return Admit(key, to_file)

    def _free_slot(self, key: Key) -> _Occupant:
        self._slow.discard(key)
        self._movable.pop(key, None)
        self._moving.discard(key)
        return self._occupants.pop(key)

    def _watch(self, key: Key, occupant: _Occupant, now: float) -> None:
        occupant.watched_since = now
        occupant.received_then = self._received(key)
        self._slow.discard(key)
        self._movable.pop(key, None)

    def _judge(self, now: float) -> None:
        """Measure the speed of the uploads that are arriving in slots, and mark the slow ones as movable to a file."""
        if now - self._judged_at < WATCH_SECONDS / 4:
            return
        self._judged_at = now

        for key, occupant in self._occupants.items():
            if occupant.use is not Use.FILLING or key in self._moving:
                continue
            watched_seconds = now - occupant.watched_since
            if occupant.watched_since < self._crowded_since:
                self._watch(key, occupant, now)
            elif watched_seconds >= WATCH_SECONDS:
                arrived_bytes = self._received(key) - occupant.received_then
                self._watch(key, occupant, now)
                if arrived_bytes < self._slow_pace * watched_seconds:
                    self._slow.add(key)
                    self._incoming.mark_slow(key)
                    self._movable[key] = None

    def _make_room(self) -> list[Decision[Key]]:
        """Move uploads that would keep their slots for long, as many as are waiting."""
        decisions: list[Decision[Key]] = []
        while self._movable and len(self._moving) < min(len(self._waiting), self._free_streams):
            key = next(iter(self._movable))
            del self._movable[key]
            self._moving.add(key)
            decisions.append(MoveToFile(key))
        return decisions

    def _admit_to_files(self, now: float) -> list[Decision[Key]]:
        """Receive waiting uploads in files, except those for which a slot will soon be free, if all slots are used by
        slow uploads."""
        if len(self._slow) < len(self._occupants):
            return []

        # As many uploads as there are slots in use keep waiting for one of those.
        long_waiting = [key for key, since in self._waiting.items() if now - since >= WATCH_SECONDS]
        without_slot = long_waiting[len(self._occupants) :]
        admitted = without_slot[: self._free_streams]
        for key in admitted:
            self._incoming.mark_slow(key)
        return [self._admit(key, True, now) for key in admitted]
