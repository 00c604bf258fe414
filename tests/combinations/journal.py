"""Files in which all processes of a run record what they were given and what they sent, one JSON object a line."""

import json
import re
from dataclasses import dataclass
from pathlib import Path
from types import SimpleNamespace as Entry
from typing import Any


@dataclass(frozen=True)
class Journal:
    """Every entry has `event`, `learner` and `continued`, which is true after the run's interruption."""

    folder: Path

    @property
    def continued(self) -> bool:
        return (self.folder / "continued").exists()

    def mark_continued(self) -> None:
        (self.folder / "continued").touch()

    def write(self, event: str, learner: str, **fields: Any) -> None:
        entry = {"event": event, "learner": learner, "continued": self.continued, **fields}
        line = json.dumps(entry, default=lambda array: array.astype(float).tolist()) + "\n"
        # A single write, so that lines of different processes do not mix.
        with self._file(event).open("ab", buffering=0) as file:
            file.write(line.encode())

    def read(self, event: str, **conditions: Any) -> list[Entry]:
        """The entries whose fields have these values, oldest first."""
        file = self._file(event)
        lines = file.read_text().split("\n")[:-1] if file.exists() else []
        return [Entry(**entry) for entry in map(json.loads, lines) if conditions.items() <= entry.items()]

    def _file(self, event: str) -> Path:
        return self.folder / f"{event}.jsonl"


def learner_name(state_dir: Path) -> str:
    """The plan's name for the process with this state directory. Ids do not suffice: they repeat in every group."""
    path = f"/{state_dir.absolute().relative_to(Path.cwd())}"
    return "/".join([*re.findall(r"/([abe]-\d+)", path), *re.findall(r"/learners-(\d+)", path)])
