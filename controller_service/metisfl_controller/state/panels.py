"""The table of the history that says who has evaluated each version."""

from __future__ import annotations

import json
import sqlite3
from functools import lru_cache

from metisfl.spec.termination import MetricSource
from metisfl_controller.rounds.values.panels import Panel


def write_panel(database: sqlite3.Connection, version: int, source: MetricSource, panel: Panel) -> None:
    """Add or replace a version's panel, in the caller's transaction."""
    text = json.dumps({"sizes": dict(panel.sizes), "isSample": panel.is_sample, "gone": sorted(panel.gone)})
    database.execute("INSERT OR REPLACE INTO panels (version, source, panel) VALUES (?, ?, ?)", (version, source, text))


def read_panels(database: sqlite3.Connection, source: MetricSource) -> dict[int, Panel]:
    """Return the panel of each version that has conclusive metrics from this source, oldest first.

    Releases up to 0.6.0 stored no panels. Their versions get the first stored panel if that is a sample or has as many
    examples, so that a run keeps its best version through an upgrade. All others get the same, empty panel.
    """
    rows = database.execute(
        "SELECT version, max(examples), panel FROM evaluations LEFT JOIN panels USING (version, source) "
        "WHERE source = ? AND conclusive GROUP BY version ORDER BY version",
        (source,),
    ).fetchall()
    first = next((_parse(text) for _, _, text in rows if text), Panel())

    panels = {}
    for version, examples, text in rows:
        if text:
            panels[version] = _parse(text)
        elif first.is_sample or examples == sum(first.sizes.values()):
            panels[version] = first
        else:
            panels[version] = Panel()
    return panels


@lru_cache(maxsize=16)
def _parse(text: str) -> Panel:
    stored = json.loads(text)
    return Panel(stored["sizes"], stored["isSample"], frozenset(stored["gone"]))
