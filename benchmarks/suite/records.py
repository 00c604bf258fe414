"""Files of results: what was run, when, and what came of it."""

import json
import subprocess
from dataclasses import asdict, dataclass
from datetime import date
from pathlib import Path
from typing import Any

RESULTS = Path(__file__).resolve().parents[1] / "results"


@dataclass(frozen=True)
class Record:
    """One measurement. `result` is the JSON object that the command printed. If it failed, `failed` says how."""

    command: str
    day: str
    result: dict[str, Any] | None = None
    failed: str | None = None
    commit: str | None = None

    @classmethod
    def today(cls, command: str, result: dict[str, Any] | None = None, failed: str | None = None) -> Record:
        return cls(command, date.today().isoformat(), result, failed, current_commit())

    def write(self, folder: Path, name: str) -> None:
        folder.mkdir(parents=True, exist_ok=True)
        kept = {key: value for key, value in asdict(self).items() if value is not None}
        (folder / f"{name}.json").write_text(json.dumps(kept, indent=1) + "\n")


def current_commit() -> str | None:
    """The commit that is checked out; None without git or a repository."""
    command = ["git", "rev-parse", "--short=7", "HEAD"]
    try:
        done = subprocess.run(command, cwd=RESULTS.parent, capture_output=True, text=True, timeout=30, check=True)
    except OSError, subprocess.SubprocessError:
        return None
    return done.stdout.strip()


def read(folder: Path, name: str) -> Record | None:
    """Read the record of a measurement; None if it has not been measured."""
    path = folder / f"{name}.json"
    return Record(**json.loads(path.read_text())) if path.exists() else None


def figures_of(folder: Path, name: str) -> dict[str, Any]:
    """What the command printed; empty where it was not measured or failed."""
    record = read(folder, name)
    if record is None:
        return {}
    return record.result or {}
