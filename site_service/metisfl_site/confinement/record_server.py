"""Reads and writes one data set's record for a confined learner, and refuses each change that would lower it.

`metisfl.sites.record_files` is the learner's side.
"""

import hashlib
import re
import socket
import threading
from collections.abc import Callable
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any

from metisfl.differential_privacy.accountant import ORDERS
from metisfl.host.durability import make_directory
from metisfl.sites import record_files, totalled_models
from metisfl.sites.budget_file import RecordError, accounts_of, checked, read_checked
from metisfl.sites.record import LIMITS, Record
from metisfl.sites.record_files import FileOperation
from metisfl.sites.row_history import INDEX, KEY_BYTES, RowHistory


class RecordServer:
    def __init__(self, record: Record) -> None:
        self._record = record
        budget = record.budget.path
        self._sets = budget.with_suffix(".sets")
        self._rules: dict[Path, tuple[str, Callable[[Any, Any], bool]]] = {
            budget: ("accounts", _budget_grows),
            budget.with_suffix(".shared"): ("accounts", _accounts_grow),
            budget.with_suffix(".counts"): ("counts", _counts_grow),
            self._sets / INDEX: ("rowSets", self._history_grows),
            record.totals_file: (totalled_models.KEY, _models_grow),
        }
        self._changing = threading.Lock()
        self._is_locked = False
        """Whether this process holds the record's lock. While it does not, other studies may change the record."""

    def handle(self, connection: socket.socket, /) -> None:
        """Answer one request. A lock lasts until the learner closes the connection."""
        request, name, content = record_files.receive(connection)
        path = self._record.folder / name
        with ExitStack() as stack:
            try:
                answer = self._answer(request, path, content, stack)
            except FileNotFoundError:
                record_files.send(connection, record_files.MISSING)
            except (OSError, RecordError) as error:
                record_files.send(connection, record_files.FAILED, content=str(error).encode(errors="replace"))
            else:
                record_files.send(connection, record_files.DONE, content=answer)
                if request == FileOperation.LOCK:
                    connection.recv(1)

    def _answer(self, request: str, path: Path, content: bytes, stack: ExitStack) -> bytes:
        """Carry out a confined learner's request to lock, read or write a file of the record.

        Returns the content of a file that is read, and otherwise no bytes. A lock is held until `stack` is closed.
        Raises PermissionError if the request is not allowed.
        """
        is_row_set = path.parent == self._sets and re.fullmatch("[0-9a-f]{64}", path.name)
        if request == FileOperation.LOCK and path == self._record.budget.path.with_suffix(".lock"):
            stack.enter_context(record_files.locked(path))
            self._set_locked(True)
            stack.callback(self._set_locked, False)
        elif request == FileOperation.READ and (is_row_set or path in self._rules):
            return path.read_bytes()
        elif request == FileOperation.WRITE and (is_row_set or path in self._rules):
            with self._changing:
                if not (self._is_locked and self._only_adds(path, content)):
                    raise PermissionError("a confined study can only add to the record")
                make_directory(path.parent)
                record_files.write(path, content)
        else:
            raise PermissionError("a confined study can only use the record of its own data set")
        return b""

    def _set_locked(self, is_locked: bool) -> None:
        with self._changing:
            self._is_locked = is_locked

    def _only_adds(self, path: Path, content: bytes) -> bool:
        """Return whether writing `content` to this file of the record keeps everything that is already recorded."""
        if path not in self._rules:
            # This is a row set, which is named after its digest.
            # Sets without an index would count as a damaged record.
            return hashlib.sha256(content).hexdigest() == path.name and (self._sets / INDEX).exists()
        name, grows = self._rules[path]
        old = read_checked(path, name, lambda stored: stored)
        with suppress(ValueError, TypeError, KeyError, AttributeError, OverflowError, RecursionError):
            return grows(old, checked(content, name))
        return False

    def _history_grows(self, _: Any, new: Any) -> bool:
        """Return whether the `new` index of row sets only appends to the stored one, or is a valid first index."""
        after = RowHistory.of(self._sets, new)
        before = RowHistory.read(self._record)
        if before is None:
            # With too few earlier sums, later studies would not be warned that their rows are unknown.
            return len(bytes.fromhex(after.key)) == KEY_BYTES and after.earlier_sums == self._record.counts()["sums"]
        return (
            (after.key, after.earlier_sums) == (before.key, before.earlier_sums)
            and after.sets[: len(before.sets)] == before.sets
            and after.notices[: len(before.notices)] == before.notices
        )


def _accounts_grow(old: Any, new: Any) -> bool:
    """Return whether each earlier account is still in its place, and has spent at least as much as before."""
    before = accounts_of(old or [])
    after = accounts_of(new)
    has_unique_keys = len({account.key for account in after}) == len(after)
    if not has_unique_keys or len(after) < len(before):
        return False
    if not all(isinstance(name, str) for account in after for name in account.key):
        return False
    return all(
        new_account.key == old_account.key
        and new_account.person in (old_account.person, None)
        and (new_account.divergences >= old_account.divergences).all()
        for old_account, new_account in zip(before, after, strict=False)
    )


def _budget_grows(old: Any, new: Any) -> bool:
    """Return whether the accounts grow, and the first one keeps the Rényi order at which the budget is enforced."""
    allowed_orders = [old[0]["order"]] if old else ORDERS.tolist()
    return _accounts_grow(old, new) and (not new or new[0]["order"] in allowed_orders)


def _models_grow(old: Any, new: Any) -> bool:
    """Return whether each earlier model still has its sites."""
    after = totalled_models.models_of(new)
    return all(after.get(digest) == model for digest, model in totalled_models.models_of(old or {}).items())


def _counts_grow(old: Any, new: Any) -> bool:
    """Return whether all new counts are valid, and none is lower than before."""
    for counts in new.values():
        for kind, count in counts.items():
            if kind not in LIMITS or type(count) is not int or count < 0:
                return False
    return all(
        new.get(source, {}).get(kind, 0) >= count
        for source, counts in (old or {}).items()
        for kind, count in counts.items()
    )
