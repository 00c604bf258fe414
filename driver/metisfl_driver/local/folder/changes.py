"""Records the settings that change when a run is continued. The run's Federation file only has the latest ones."""

import re
import sqlite3
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path

from metisfl.api import WarningDocument
from metisfl.api.warnings import WarningReason
from metisfl.host.files import write_text
from metisfl.spec import FederationSpec, SpecError, load_federation
from metisfl.spec.flat import field_changes, group_names

_AFFECTS_ROUNDS = re.compile(
    r"(training|protocol|selection|evaluation)\.|learner\.(parameters|command)"
    r"|learnerGroups\.[^.]+\.(parameters|env|replicas|role)\b"
)
"""The fields whose changes are recorded. Others are fixed, or decide only where and how long the federation runs."""


@dataclass(frozen=True)
class SettingChanges:
    """A text file with one line for each time that the run was continued with other settings. Methods raise OSError."""

    file: Path

    def record(self, earlier_file: Path, spec: FederationSpec, history: Path) -> None:
        """Add the differences between the Federation in `earlier_file` and `spec`, if a round has been committed."""
        try:
            changes = _differences(load_federation(earlier_file).spec, spec)
            rounds = _committed_rounds(history)
        except SpecError, sqlite3.Error:
            return  # The controller reports a damaged folder.
        if changes and rounds:
            lines = [*self._lines(), f"from round {rounds + 1}, {', '.join(changes)}"]
            write_text(self.file, "\n".join(lines) + "\n")

    def warnings(self) -> list[WarningDocument]:
        """One warning with all changes so far, if there are any."""
        message = "; ".join(self._lines())
        return [WarningDocument(reason=WarningReason.SETTINGS_CHANGED.value, message=message)] if message else []

    def _lines(self) -> list[str]:
        return self.file.read_text(encoding="utf-8").splitlines() if self.file.exists() else []


def _differences(earlier: FederationSpec, current: FederationSpec) -> list[str]:
    """Describe each change between two specs that affects the rounds, such as a setting or a removed group."""
    earlier_groups = group_names(earlier)
    changes = [f"group {name} is removed" for name in sorted(earlier_groups - group_names(current))]
    for group in current.learner_groups:
        # A study is expected to gain sites, and the table of learners shows them.
        if group.name not in earlier_groups and not group.external:
            changes.append(f"group {group.name} is added")

    for path, change in field_changes(earlier, current).items():
        if _AFFECTS_ROUNDS.match(path):
            changes.append(change)
    return changes


def _committed_rounds(history: Path) -> int:
    with closing(sqlite3.connect(f"{history.absolute().as_uri()}?mode=ro", uri=True)) as database:
        (version,) = database.execute("SELECT max(version) FROM versions WHERE stored").fetchone()
    return int(version or 0)
