"""The record of the privacy that a federation has spent. It only grows, and archives and claims carry it."""

import json
import sqlite3
from collections.abc import Mapping
from dataclasses import dataclass, field

import numpy as np

from metisfl.differential_privacy.accountant import Divergences, as_divergences
from metisfl_controller.state.database import transaction


@dataclass(frozen=True)
class Spent:
    """The privacy that has been spent. If learners spend their own budgets, each number is the largest of any
    learner."""

    epsilon: float = 0.0
    divergences: Divergences = field(default_factory=as_divergences)
    order: float | None = None
    """The Rényi order of the budget (`Budget.order`); None if learners choose their own noise."""

    def covers(self, other: Spent) -> bool:
        """Return whether this is at least as much as `other`, in ε and at every Rényi order."""
        return self.epsilon >= other.epsilon and bool((self.divergences >= other.divergences).all())

    def at_least(self, other: Spent) -> Spent:
        """Return the maximum of this and `other`, in ε and at every Rényi order."""
        divergences = np.maximum(self.divergences, other.divergences)
        return Spent(max(self.epsilon, other.epsilon), divergences, other.order or self.order)


@dataclass(frozen=True)
class SharedCost:
    """The privacy cost of all sums with shared noise that were begun: if the masks hold, and if they fail."""

    with_masks: Divergences = field(default_factory=as_divergences)
    without_masks: Divergences = field(default_factory=as_divergences)


@dataclass(frozen=True)
class Spender:
    """What the controller records about a learner that enforces its own privacy budget."""

    epsilon: float = 0.0
    """The largest ε that it has reported."""

    is_late: bool = False
    """Whether it first joined after training had begun, so that it may be a site that had another name before."""


class SpenderTable:
    """The table `privacy_spenders`. Rows of the federations that this one continues are ignored."""

    def __init__(self, database: sqlite3.Connection, uid: str) -> None:
        self._database = database
        self._uid = uid

    def read(self) -> dict[str, Spender]:
        rows = self._database.execute(
            "SELECT learner, epsilon, is_late FROM privacy_spenders WHERE uid = ?", (self._uid,)
        )
        return {learner: Spender(epsilon, bool(is_late)) for learner, epsilon, is_late in rows}

    def write(self, changed: Mapping[str, Spender]) -> None:
        rows = [(self._uid, learner, spender.epsilon, spender.is_late) for learner, spender in changed.items()]
        with transaction(self._database):
            self._database.executemany("INSERT OR REPLACE INTO privacy_spenders VALUES (?, ?, ?, ?)", rows)


class PrivacyTable:
    """Reads and writes the privacy that has been spent up to each version, and the cost of shared noise."""

    def __init__(self, database: sqlite3.Connection) -> None:
        self._database = database

    def newest(self) -> Spent:
        """Read what has been spent so far. Raises ValueError if the row is damaged."""
        row = self._database.execute(
            "SELECT epsilon, divergences, renyi_order FROM privacy_spent ORDER BY version DESC"
        ).fetchone()
        if row is None:
            return Spent()
        epsilon, divergences_json, order = row
        return Spent(float(epsilon), as_divergences(json.loads(str(divergences_json))), order)

    def noise_range(self) -> tuple[float, ...]:
        """Read the lowest and the highest noise multiplier, or nothing if none has been recorded."""
        return tuple(self._database.execute("SELECT lowest, highest FROM privacy_noise").fetchone() or ())

    def write_noise_range(self, lowest: float, highest: float) -> None:
        self._database.execute("INSERT OR REPLACE INTO privacy_noise VALUES (1, ?, ?)", (lowest, highest))

    def shared_cost(self) -> SharedCost:
        """Read the cost of all sums with shared noise. Raises ValueError if the row is damaged."""
        row = self._database.execute("SELECT with_masks, divergences FROM privacy_without_masks").fetchone()
        if row is None:
            return SharedCost()
        with_masks, without_masks = (as_divergences(json.loads(str(text))) for text in row)
        return SharedCost(with_masks, without_masks)

    def write_shared_cost(self, cost: SharedCost) -> None:
        texts = json.dumps(cost.without_masks.tolist()), json.dumps(cost.with_masks.tolist())
        self._database.execute("INSERT OR REPLACE INTO privacy_without_masks VALUES (1, ?, ?)", texts)

    def epsilons(self, first: int = 0) -> Mapping[int, float]:
        """Return the ε that had been spent when each version from `first` on was committed; empty without differential
        privacy."""
        rows = self._database.execute(
            "SELECT version, (SELECT epsilon FROM privacy_spent WHERE version <= versions.version "
            "ORDER BY version DESC LIMIT 1) FROM versions WHERE version >= ?",
            (first,),
        )
        return {version: epsilon for version, epsilon in rows if epsilon is not None}

    def rewind(self) -> None:
        """Keep the spent privacy when versions are removed, by recording it for the next version instead.

        Otherwise, the rows of the removed versions would hide those that are written from now on. Call this in the
        transaction that removes the versions.
        """
        spent = self.newest()
        delete_later_rows = (
            "DELETE FROM privacy_spent WHERE version > (SELECT coalesce(max(version), 0) + 1 FROM versions)"
        )
        if self._database.execute(delete_later_rows).rowcount:
            self.write(spent)

    def write(self, spent: Spent) -> None:
        """Record what has been spent, for the version that is committed next."""
        self._database.execute(
            "INSERT OR REPLACE INTO privacy_spent (version, epsilon, divergences, renyi_order) "
            "SELECT coalesce(max(version), 0) + 1, ?, ?, ? FROM versions",
            (spent.epsilon, json.dumps(spent.divergences.tolist()), spent.order),
        )
