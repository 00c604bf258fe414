"""Start `metisfl run` as users do, as a process, with stand-ins for controller and learners."""

import json
import os
import re
import subprocess
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from metisfl.api.changes import ChangesDocument
from tests.support import commands
from tests.support.holds import Holds
from tests.support.waiting import HANG_SECONDS, eventually

ROOT = Path(__file__).parents[2]
FAKES = ROOT / "tests/integration/local/fakes"
HELD = "--set=learner.entrypoint=tests.integration.local.held_learner:HeldLearner"
"""With this option, the fixture `holds` can hold the learners of REAL_FEDERATION."""

FEDERATION = """
apiVersion: metisfl.dev/v1alpha1
kind: Federation
metadata: {name: fake}
spec:
  learner: {entrypoint: "nothing:Nothing"}
  termination: {maxRounds: 4}
  learnerGroups:
    - {name: silo-a, replicas: 2}
    - {name: silo-b, replicas: 1}
"""

REAL_FEDERATION = """
apiVersion: metisfl.dev/v1alpha1
kind: Federation
metadata: {name: lines}
spec:
  learner:
    entrypoint: line_learner:LineLearner
    parameters: {}
  training: {epochs: 5, learningRate: "0.1"}
  protocol: {synchronous: {quorumPercent: 60, roundDeadlineSeconds: 600}}
  termination: {maxRounds: 8}
  learnerGroups:
    - {name: silo-a, replicas: 2}
    - {name: silo-b, replicas: 1}
"""


def descendants(pid: int) -> list[int]:
    """The processes that a process has started, and theirs."""
    lists = Path(f"/proc/{pid}/task").glob("*/children")
    children = [int(child) for listed in lists for child in listed.read_text().split()]
    return children + [each for child in children for each in descendants(child)]


def alive(pid: int) -> bool:
    """Whether a process runs; one that ended and was not collected does not."""
    try:
        os.kill(pid, 0)
    except ProcessLookupError:
        return False
    stat = Path(f"/proc/{pid}/stat")
    try:
        return not stat.exists() or stat.read_text().rpartition(")")[2].split()[0] != "Z"
    except FileNotFoundError, ProcessLookupError:
        return False


def processes_of(output: Path) -> dict[str, int]:
    """Processes that run now for the run in `output`, by name, found by the logs that they write."""
    logs = (output / "logs").resolve()
    return {log.stem: pid for pid, log in standard_outputs() if log.parent == logs and alive(pid)}


def standard_outputs() -> Iterator[tuple[int, Path]]:
    """Every process that may be looked at, and where its standard output goes."""
    if Path("/proc").exists():
        for entry in Path("/proc").glob("[0-9]*"):
            with suppress(OSError):
                yield int(entry.name), (entry / "fd" / "1").readlink()
    else:  # macOS
        listed = subprocess.run(["lsof", "-w", "-a", "-d", "1", "-F", "pn"], capture_output=True, text=True).stdout
        for pid, file in re.findall(r"^p(\d+)\n(?:f1\n)?n(.*)$", listed, re.MULTILINE):
            yield int(pid), Path(file)


@dataclass
class Run:
    """One `metisfl run` and the folder it writes to."""

    process: commands.Command
    output: Path
    streams: tuple[Path, ...]
    """The files of standard output and standard error."""

    def finish(self, seconds: float = HANG_SECONDS) -> tuple[int, str, str]:
        """Exit status, standard output and standard error."""
        self.process.wait(seconds)
        out, err = (file.read_text() for file in self.streams)
        return self.process.returncode, out, err

    def printed(self) -> str:
        return "".join(file.read_text() for file in self.streams)

    def until(self, condition: Callable[[], Any], what: str) -> Any:
        """Fails at once, with the run's output, if the run ends first."""
        return eventually(condition, what, needs=[self.process], state=self.printed)

    def until_held(self, holds: Holds, name: str, round_number: int) -> None:
        self.until(lambda: holds.is_reached(name, round_number), f"{name} is held in round {round_number}")

    def pids(self) -> dict[str, list[int]]:
        """Every process that was ever started, by name."""
        found: dict[str, list[int]] = {}
        file = self.output / "fake-pids"
        for line in file.read_text().splitlines() if file.exists() else []:
            name, pid = line.split()
            found.setdefault(name, []).append(int(pid))
        return found

    def rounds(self) -> int:
        file = self.output / "fake-rounds.json"
        return len(json.loads(file.read_text())) if file.exists() else 0

    def assert_nothing_runs(self) -> None:
        everything = [pid for pids in self.pids().values() for pid in pids]
        assert everything, "no process was started at all"
        eventually(lambda: not any(map(alive, everything)), "every process of the run has ended")


class Starter:
    """Starts runs in a folder; ends those that a failed test leaves behind. `forked`: see `tests.support.commands`."""

    def __init__(self, folder: Path, federation: str, python_path: str, *, forked: bool = False) -> None:
        self.forked = forked
        self.folder = folder
        self.file = folder / "federation.yaml"
        self.file.write_text(federation)
        if federation == FEDERATION:
            (folder / "nothing.py").touch()  # The run would otherwise say that it keeps no code.
        self.python_path = python_path
        self.runs: list[Run] = []

    def __call__(
        self, *options: str, plan: dict[str, Any] | None = None, output: str = "out", encoding: str = "utf-8"
    ) -> Run:
        arguments = ["run", str(self.file), "--output", output, *options]
        environment = {
            "PYTHONPATH": os.pathsep.join(filter(None, [self.python_path, str(ROOT)])),
            "FAKE_PLAN": json.dumps(plan or {}),
            "METISFL_STATE_DIR": "/nowhere",
            "PYTHONIOENCODING": encoding,
            "OMP_NUM_THREADS": None,
        }
        # An interpreter reads its path and its encoding when it starts. The stand-ins only replace the run's children.
        forked = self.forked and self.python_path in ("", str(FAKES)) and encoding == "utf-8"
        streams = tuple(self.folder / f"{name}-{len(self.runs)}" for name in ("stdout", "stderr"))
        process = commands.start(arguments, self.folder, *streams, environment=environment, forked=forked)
        self.runs.append(Run(process, self.folder / output, streams))
        return self.runs[-1]

    def end(self) -> None:
        for run in self.runs:
            run.process.kill()
            run.process.wait()


def report_data(report: Path) -> ChangesDocument:
    """What the page of a finished run shows."""
    _, _, rest = report.read_text().partition('id="data">')
    return ChangesDocument.model_validate_json(rest.partition("</script>")[0])
