"""Runs a local federation with given limits, and collects what it reports."""

import json
import os
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from metisfl.spec import Federation, load_federation
from metisfl_driver.display.interface import Snapshot
from metisfl_driver.local.folder.preparation import prepare_run
from metisfl_driver.local.folder.run_folder import RunFolder
from metisfl_driver.local.plan import HostSettings
from metisfl_driver.local.results.outcome import Outcome
from metisfl_driver.local.results.record import RunRecord
from metisfl_driver.local.run import ReportWriter, run_federation
from metisfl_driver.local.session import Limits
from tests.support.local_runs import FAKES, FEDERATION, ROOT, processes_of


@dataclass
class Notes:
    """A display that keeps what must not be missed."""

    texts: list[str] = field(default_factory=list)

    def open(self, federation: Federation, output: str) -> None:
        """Nothing to show."""

    def show_address(self, address: str) -> None:
        """Nothing to show."""

    def update(self, snapshot: Snapshot) -> None:
        """Nothing to show."""

    def note(self, text: str) -> None:
        self.texts.append(text)

    def progress(self, step: str, done: int, total: int) -> None:
        """Nothing to show."""

    def close(self) -> None:
        """Nothing to close."""


def _no_report(record: RunRecord, target: Path) -> None:
    target.write_text(record.ending)


def run_with(
    tmp_path: Path,
    plan: dict[str, Any],
    limits: Limits,
    notes: Notes | None = None,
    write_report: ReportWriter = _no_report,
) -> tuple[Outcome, Notes]:
    file = tmp_path / "federation.yaml"
    file.write_text(FEDERATION)
    federation = load_federation(file)
    folder = RunFolder(tmp_path / "out")
    uid = prepare_run(folder, federation, resume=False)
    environment = dict(os.environ) | {"PYTHONPATH": f"{FAKES}{os.pathsep}{ROOT}", "FAKE_PLAN": json.dumps(plan)}
    host = HostSettings(environment, 2, [tmp_path])
    notes = notes or Notes()
    try:
        return run_federation(federation, folder, uid, host, notes, write_report, limits, notes.show_address), notes
    finally:
        assert processes_of(folder.root) == {}
