"""Stores what has been spent of a privacy budget. A damaged file never counts as an empty one."""

from __future__ import annotations

import fcntl
import hashlib
import json
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import IO, Any

from metisfl.differential_privacy.accountant import Divergences, as_divergences
from metisfl.host import files
from metisfl.host.durability import make_directory
from metisfl_learner.exits import ExitCode, FatalError

LOCK_SECONDS = 60.0


@dataclass(frozen=True)
class Account:
    """What one learner has spent in one federation."""

    federation: str
    """Its UID."""

    member: str
    """The learner's name behind the site's aggregator; otherwise empty."""

    order: float
    divergences: Divergences


@dataclass(frozen=True)
class BudgetFile:
    """The file is replaced as a whole, so it is complete whenever a process is killed. Methods raise FatalError."""

    path: Path

    def read(self) -> list[Account]:
        try:
            stored = json.loads(self.path.read_bytes())
            if stored["sha256"] != _digest(stored["accounts"]):
                raise ValueError("it does not match its checksum")
            return [
                Account(**each | {"divergences": as_divergences(each["divergences"])}) for each in stored["accounts"]
            ]
        except FileNotFoundError:
            return []
        except (OSError, ValueError, TypeError, KeyError, RecursionError) as error:
            raise FatalError(
                ExitCode.SETTINGS,
                f"{self.path} records the spent privacy budget, and cannot be read: {error}. Nothing is trained "
                "without it. If you restore a backup, the trainings since then are not counted",
            ) from error

    def save(self, account: Account) -> None:
        """Add an account or replace its earlier state. Call it while the file is `locked`."""
        others = [
            each for each in self.read() if (each.federation, each.member) != (account.federation, account.member)
        ]
        accounts = [vars(each) | {"divergences": each.divergences.tolist()} for each in (*others, account)]
        files.remove_left_overs(self.path)
        files.write_private(self.path, json.dumps({"accounts": accounts, "sha256": _digest(accounts)}).encode())

    @contextmanager
    def locked(self) -> Iterator[list[Account]]:
        """The accounts, which no other thread or process changes until the block ends."""
        try:
            make_directory(self.path.parent)
            with self.path.with_suffix(".lock").open("ab") as lock:
                _acquire(lock)
                yield self.read()
        except OSError as error:
            problem = f"the spent privacy budget cannot be written to {self.path}: {error.strerror or error}"
            raise FatalError(ExitCode.SETTINGS, f"{problem}. Nothing is trained without that") from error


def _acquire(lock: IO[bytes]) -> None:
    deadline = time.monotonic() + LOCK_SECONDS
    while time.monotonic() < deadline:
        try:
            return fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            time.sleep(0.01)
    raise TimeoutError(f"another process has locked it for {LOCK_SECONDS:g} s")


def _digest(accounts: Any) -> str:
    return hashlib.sha256(json.dumps(accounts, sort_keys=True).encode()).hexdigest()
