"""The table of the history that says who has evaluated each version."""

import json
import sqlite3
from functools import lru_cache

from metisfl.spec.termination import MetricSource
from metisfl_controller.rounds.values.panels import Comparison, Panel


def write_panel(database: sqlite3.Connection, version: int, source: MetricSource, panel: Panel) -> None:
    """Add or replace a version's panel, in the caller's transaction."""
    text = json.dumps(
        {
            "sizes": dict(panel.sizes),
            "isSample": panel.is_sample,
            "gone": sorted(panel.gone),
            "byTokens": panel.by_tokens,
        }
    )
    database.execute("INSERT OR REPLACE INTO panels (version, source, panel) VALUES (?, ?, ?)", (version, source, text))


class StoredComparison:
    """The comparison of the versions that one source has evaluated. It only reads the panels that it lacks."""

    def __init__(self, database: sqlite3.Connection, source: MetricSource) -> None:
        self._database = database
        self._source = source
        self._comparison = Comparison()
        self._first_panel = Panel()

    def current(self) -> Comparison:
        first_panel = _first_panel(self._database, self._source)
        if first_panel != self._first_panel:  # It stands in for the panels that earlier releases have not stored.
            self._first_panel = first_panel
            self._comparison = Comparison()
        for version, panel in read_panels(self._database, self._source, self._comparison.newest + 1).items():
            self._comparison.add(version, panel)
        return self._comparison

    def forget_from(self, version: int) -> None:
        """Call this when the metrics of a version are written, because they may replace earlier ones."""
        self._comparison.forget_from(version)


def read_panels(database: sqlite3.Connection, source: MetricSource, since: int = 0) -> dict[int, Panel]:
    """Return the panel of each version from `since` on that has conclusive metrics from this source, oldest first.

    Releases up to 0.6.0 stored no panels. Their versions get the first stored panel if that is a sample or has as many
    examples, so that a run keeps its best version through an upgrade. All others get the same, empty panel.
    """
    rows = database.execute(
        "SELECT version, max(examples), panel FROM evaluations LEFT JOIN panels USING (version, source) "
        "WHERE source = ? AND version >= ? AND conclusive GROUP BY version ORDER BY version",
        (source, since),
    ).fetchall()
    first = _first_panel(database, source)

    panels = {}
    for version, examples, text in rows:
        if text:
            panels[version] = _parse(text)
        elif first.is_sample or examples == sum(first.sizes.values()):
            panels[version] = first
        else:
            panels[version] = Panel()
    return panels


def read_evaluators(database: sqlite3.Connection) -> dict[str, dict[int, int]]:
    """Return the versions that each evaluator has evaluated, each with the number of its examples.

    For the versions of releases up to 0.6.0, which stored no panels, the result can also have learners that train.
    """
    source = MetricSource.EVALUATORS
    rows = database.execute(
        "SELECT learner, version, examples FROM learner_evaluations WHERE version IN "
        "(SELECT version FROM evaluations WHERE source = ?1 EXCEPT SELECT version FROM panels WHERE source = ?1)",
        (source,),
    ).fetchall()
    for version, text in database.execute("SELECT version, panel FROM panels WHERE source = ?", (source,)):
        rows += [(name, version, examples) for name, examples in _parse(text).sizes.items()]

    evaluators: dict[str, dict[int, int]] = {}
    for name, version, examples in rows:
        evaluators.setdefault(name, {})[version] = examples
    return evaluators


def _first_panel(database: sqlite3.Connection, source: MetricSource) -> Panel:
    """Return the first stored panel of a version with conclusive metrics, or an empty panel."""
    row = database.execute(
        "SELECT panel FROM panels CROSS JOIN evaluations USING (version, source) "
        "WHERE source = ? AND conclusive ORDER BY version LIMIT 1",
        (source,),
    ).fetchone()
    return _parse(row[0]) if row else Panel()


@lru_cache(maxsize=16)
def _parse(text: str) -> Panel:
    stored = json.loads(text)
    return Panel(stored["sizes"], stored["isSample"], frozenset(stored["gone"]), stored.get("byTokens", False))
