"""Stops another process at a known point, so that a test can act during a round, however fast the machine is.

    holds.arm("silo-0", 2)                     # The learner calls hold("silo-0", task.round).
    run = start()
    run.until_held(holds, "silo-0", 2)
    ...
    holds.release("silo-0", 2)

The fixture `holds` names its folder in a variable, which the test's processes inherit. This file only imports the
standard library, so that they start quickly.
"""

import os
import time
from dataclasses import dataclass
from pathlib import Path

HOLDS_VARIABLE = "TEST_HOLDS"


@dataclass(frozen=True)
class Holds:
    folder: Path

    def arm(self, name: str, round_number: int) -> None:
        self._file(name, round_number, "armed").touch()

    def is_reached(self, name: str, round_number: int) -> bool:
        return self._file(name, round_number, "reached").exists()

    def release(self, name: str, round_number: int) -> None:
        self._file(name, round_number, "armed").unlink()

    def release_all(self) -> None:
        for file in self.folder.glob("*.armed"):
            file.unlink()

    def wait(self, name: str, round_number: int) -> None:
        armed = self._file(name, round_number, "armed")
        if armed.exists():
            self._file(name, round_number, "reached").touch()
        while armed.exists():
            time.sleep(0.02)

    def _file(self, name: str, round_number: int, state: str) -> Path:
        return self.folder / f"{name}-{round_number}.{state}"


def hold(name: str, round_number: int) -> None:
    """Block while the test has armed this point."""
    if HOLDS_VARIABLE in os.environ:
        Holds(Path(os.environ[HOLDS_VARIABLE])).wait(name, round_number)
