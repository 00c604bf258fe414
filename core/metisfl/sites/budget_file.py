"""Stores what has been spent of a privacy budget. A damaged file never counts as an empty one."""

import hashlib
import json
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from functools import reduce
from pathlib import Path
from typing import Any

import numpy as np

from metisfl.differential_privacy.accountant import Divergences, as_divergences
from metisfl.sites import record_files

FILE = "privacy-budget.json"
"""The file in a learner's state directory that records what it has spent in each federation."""


class RecordError(Exception):
    """What has been spent cannot be read or written. The message names the file."""


@dataclass(frozen=True)
class Account:
    """What one learner has spent in one federation."""

    federation: str
    """The federation's UID. In a data set's record, a slash and more may follow, see `Record.account_name`."""

    member: str
    """The learner's name behind the site's aggregator; otherwise empty."""

    order: float
    divergences: Divergences
    person: str | None = None
    """The column that identified persons, if all of this was spent with unit Person.

    It is empty if the learner's code identified them, and None if the account only bounds the privacy loss of a row.
    """

    @property
    def key(self) -> tuple[str, str]:
        return self.federation, self.member


def bounds_persons(accounts: Iterable[Account], column: str) -> bool:
    """Return whether all these accounts bound the privacy loss of a person.

    `column` is the column by which the site identifies persons; see `Account.person`.
    """
    return all(account.person in ("", column) for account in accounts)


def largest(losses: Iterable[Divergences]) -> Divergences:
    """Return the elementwise maximum of privacy losses, or a loss of zero if there are none."""
    return reduce(np.maximum, losses, as_divergences())


def total(accounts: Iterable[Account]) -> Divergences:
    """Return the privacy loss of these accounts together.

    The losses of different federations add up. The members of one federation have different examples, so only the
    largest of their losses counts.
    """
    by_federation = defaultdict(list)
    for account in accounts:
        by_federation[account.federation].append(account.divergences)
    return sum(map(largest, by_federation.values()), as_divergences())


@dataclass(frozen=True)
class BudgetFile:
    """A file of accounts. Methods raise RecordError."""

    path: Path

    def read(self) -> list[Account]:
        return read_checked(self.path, "accounts", accounts_of) or []

    def save(self, *changed: Account) -> None:
        """Add accounts or replace their earlier states. Call it while the file is `locked`."""
        accounts = {entry.key: entry for entry in self.read()}
        for account in changed:
            # An account includes its earlier spending. If that had another unit, it only bounds the loss of a row.
            has_changed_unit = accounts.get(account.key, account).person != account.person
            accounts[account.key] = replace(account, person=None) if has_changed_unit else account
        write_checked(self.path, "accounts", [_account_json(entry) for entry in accounts.values()])

    def merge(self, others: Iterable[Account]) -> None:
        """Add the accounts of another file. Of two states of one account, the larger counts."""
        with self.locked() as accounts:
            own_by_key = {account.key: account for account in accounts}
            for other in others:
                own = own_by_key.get(other.key, other)
                divergences = largest([own.divergences, other.divergences])
                self.save(replace(other, order=own.order, divergences=divergences))

    @contextmanager
    def locked(self) -> Iterator[list[Account]]:
        """Lock the file and yield its accounts. No other thread or process changes them until the block ends."""
        try:
            with record_files.locked(self.path.with_suffix(".lock")):
                yield self.read()
        except OSError as error:
            raise _unwritable(self.path, error) from error


def accounts_of(stored: Any) -> list[Account]:
    """Parse the accounts in a file's JSON. Raises ValueError, TypeError and KeyError."""
    accounts = []
    for entry in stored:
        fields = entry | {"divergences": as_divergences(entry["divergences"])}
        accounts.append(Account(**fields))
    return accounts


def _account_json(account: Account) -> dict[str, Any]:
    fields = vars(account) | {"divergences": account.divergences.tolist()}
    return {name: value for name, value in fields.items() if value is not None}


def read_checked[T](path: Path, name: str, parse: Callable[[Any], T]) -> T | None:
    """Read a file from `write_checked`, verify its checksum, and convert the value under `name` with `parse`.

    Returns None if the file does not exist. Raises RecordError if it is damaged or cannot be read.
    """
    try:
        return parse(checked(record_files.read(path), name))
    except FileNotFoundError:
        return None
    except (OSError, ValueError, TypeError, KeyError, AttributeError, RecursionError) as error:
        raise RecordError(
            f"{path} records what has been spent, and cannot be read: {error}. Nothing is trained without it. If you "
            "restore a backup, the tasks since then are not counted"
        ) from error


def checked(content: bytes, name: str) -> Any:
    """Parse the content of a file from `write_checked`, verify its checksum, and return the value stored under `name`.

    Raises ValueError, TypeError and KeyError.
    """
    stored = json.loads(content)
    if stored["sha256"] != _digest(stored[name]):
        raise ValueError("it does not match its checksum")
    return stored[name]


def write_checked(path: Path, name: str, content: Any) -> None:
    """Write `content` as JSON under the key `name`, together with its checksum. Raises RecordError.

    The file is replaced as a whole, so it is complete even if the process is killed. Only one process may write it at a
    time.
    """
    try:
        record_files.write(path, json.dumps({name: content, "sha256": _digest(content)}).encode())
    except OSError as error:
        raise _unwritable(path, error) from error


def _unwritable(path: Path, error: OSError) -> RecordError:
    return RecordError(
        f"what is spent cannot be written to {path}: {error.strerror or error}. Nothing is trained without that"
    )


def _digest(content: Any) -> str:
    return hashlib.sha256(json.dumps(content, sort_keys=True).encode()).hexdigest()
