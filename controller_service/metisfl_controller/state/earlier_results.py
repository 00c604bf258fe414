"""The table of versions that were the best until the comparison began again on other held-out examples.

Such a version is *pending* until it has been evaluated again. The new metrics replace its old ones, and their panel is
stored here. Its row in `panels` stays as it was, because the order of those rows says when the sites changed.
"""

import json
import sqlite3

from metisfl.spec.termination import MetricSource
from metisfl_controller.rounds.values.panels import Panel


class EarlierResults:
    """The earlier results by the metrics of one source. Changes are part of the caller's transaction."""

    def __init__(self, database: sqlite3.Connection, source: MetricSource) -> None:
        self._database = database
        self._source = source

    def pending(self) -> list[int]:
        """Return the stored versions that have to be evaluated again, oldest first."""
        rows = self._database.execute(
            "SELECT version FROM earlier_results CROSS JOIN versions USING (version) "
            "WHERE source = ? AND pending AND stored ORDER BY version",
            (self._source,),
        )
        return [version for (version,) in rows]

    def panels(self) -> dict[int, Panel]:
        """Return the versions that have been evaluated again, each with the panel of its metrics."""
        rows = self._database.execute(
            "SELECT version, sizes, max(tokens) FROM earlier_results LEFT JOIN metric_tokens USING (version, source) "
            "WHERE source = ? AND sizes IS NOT NULL GROUP BY version",
            (self._source,),
        )
        return {version: Panel(json.loads(sizes), by_tokens=bool(tokens)) for version, sizes, tokens in rows}

    def add(self, version: int) -> None:
        self._database.execute(
            "INSERT INTO earlier_results (version, source, pending) VALUES (?, ?, 1) "
            "ON CONFLICT (version, source) DO UPDATE SET pending = 1",
            (version, self._source),
        )

    def evaluated(self, version: int, panel: Panel) -> bool:
        """Record the panel of new metrics, if this is an earlier result. Returns whether it is."""
        updated = self._database.execute(
            "UPDATE earlier_results SET pending = 0, sizes = ? WHERE version = ? AND source = ?",
            (json.dumps(dict(panel.sizes)), version, self._source),
        )
        return updated.rowcount > 0
