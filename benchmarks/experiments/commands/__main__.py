"""Times commands beside plain code: python -m benchmarks.experiments.commands

Three sites share invented data. `run` and `sweep` train for two rounds, and the plain code for as many epochs on the
pooled data. Processor seconds include those of all child processes that were awaited. Memory is that of the largest
process.
"""

import argparse
import ast
import os
import shutil
import subprocess
import sys
import time
from collections.abc import Sequence
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory, TemporaryFile
from typing import NamedTuple

import yaml

USUAL_SIZES = {"tables": 20_000, "texts": 2_000, "images": 500}
COMMANDS = ("new", "check", "run", "predict", "evaluate", "sweep")
_ROUNDS = 2
_RATES = ("0.001", "0.005")
_METISFL = (sys.executable, "-m", "metisfl")
_PLAIN = (sys.executable, str(Path(__file__).with_name("plain.py")))


class Cost(NamedTuple):
    seconds: float
    processor_seconds: float
    megabytes: float


def cost_of(command: Sequence[str], folder: Path) -> Cost:
    """Run a command in `folder`. Raises RuntimeError with its output if it fails."""
    with TemporaryFile("w+") as output:
        began = time.monotonic()
        process = subprocess.Popen(command, cwd=folder, stdin=subprocess.DEVNULL, stdout=output, stderr=output)
        _, status, usage = os.wait4(process.pid, 0)
        seconds = time.monotonic() - began
        process.returncode = os.waitstatus_to_exitcode(status)
        if process.returncode:
            output.seek(0)
            raise RuntimeError(f"{' '.join(command)} has failed:\n{output.read()}")
    return Cost(seconds, usage.ru_utime + usage.ru_stime, usage.ru_maxrss / 1024)


class Case:
    """The data of one kind and size in `folder`, and the commands that work on them."""

    def __init__(self, kind: str, size: int, folder: Path) -> None:
        self.kind = kind
        self.size = size
        self.folder = folder / f"{kind}-{size}"
        suffix = "" if kind == "images" else ".csv"
        self._pooled = f"pooled{suffix}"
        if not self.folder.exists():
            # A child's peak memory is at least that of its parent, so this process must stay small.
            data = Path(__file__).with_name("data.py")
            subprocess.run([sys.executable, data, kind, str(size), self.folder], check=True)
        self._sites = sorted(path.name for path in self.folder.glob(f"site?{suffix}"))

    def prepare(self, command: str) -> None:
        """Create the project and the models that `command` needs, unless the folder has them."""
        if command != "new" and not (self.folder / "project").exists():
            self.ours("new")
        if command in ("predict", "evaluate"):
            if not (self.folder / "trained").exists():
                self.ours("run")
            if not (self.folder / "plain.pickle").exists():
                self.plain("run")

    def ours(self, command: str) -> Cost:
        rounds = f"--set=termination.maxRounds={_ROUNDS}"
        of_texts = ["--target=label", "--text=text", "--no-person"]
        columns = {"tables": ["--target=label"], "texts": of_texts, "images": []}[self.kind]
        federation = "project/federation.yaml"
        arguments = {
            "new": ["project", *(f"--data={site}" for site in self._sites), *columns],
            "check": [federation],
            "run": [federation, rounds, "--output=trained"],
            "predict": ["trained", self._pooled, "--output=predictions.csv"],
            "evaluate": ["trained", self._pooled, "--accept=HeldOutExamplesTrained"],
            "sweep": [federation, rounds, "--output=swept", f"--vary=training.learningRate={','.join(_RATES)}"],
        }
        if output := {"new": "project", "run": "trained", "sweep": "swept"}.get(command):
            shutil.rmtree(self.folder / output, ignore_errors=True)
        return cost_of([*_METISFL, command, *arguments[command]], self.folder)

    def plain(self, command: str) -> Cost:
        arguments = []
        if command in ("check", "run", "sweep"):
            project = self.folder / "project"
            (self.folder / "network.py").write_text(without_metisfl((project / "learner.py").read_text()))
            training = yaml.safe_load((project / "federation.yaml").read_text())["spec"]["training"]
            epochs = 0 if command == "check" else _ROUNDS * training["epochs"]
            rates = _RATES if command == "sweep" else [training["learningRate"]]
            arguments = [str(epochs), str(training["batchSize"]), *rates]
        return cost_of([*_PLAIN, self.kind, command, self._pooled, *arguments], self.folder)


def without_metisfl(learner: str) -> str:
    """Return the source of a project's learner.py without its learner, so that the plain code has the same network."""
    module = ast.parse(learner)
    module.body = [
        node
        for node in module.body
        if getattr(node, "name", "") != "MyLearner" and not getattr(node, "module", "").startswith("metisfl")
    ]
    return ast.unparse(module)


def table_row(case: Case, command: str, repeats: int) -> str:
    """Run a command and its plain code in turn, and return the medians as a row of Markdown."""
    case.prepare(command)
    pairs = [(case.ours(command), case.plain(command)) for _ in range(repeats)]
    ours, plain = (Cost(*map(median, zip(*costs, strict=True))) for costs in zip(*pairs, strict=True))
    cells = [
        f"{case.size:,} {'rows' if case.kind == 'tables' else case.kind}",
        f"`{command}`",
        f"{ours.seconds:.1f} / {plain.seconds:.1f} = {ours.seconds / plain.seconds:.1f}",
        f"{ours.processor_seconds:.1f} / {plain.processor_seconds:.1f} = "
        f"{ours.processor_seconds / plain.processor_seconds:.1f}",
        f"{ours.megabytes:,.0f} / {plain.megabytes:,.0f}",
    ]
    return f"| {' | '.join(cells)} |"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--kinds", nargs="+", choices=USUAL_SIZES, default=list(USUAL_SIZES))
    parser.add_argument("--commands", nargs="+", choices=COMMANDS, default=COMMANDS)
    parser.add_argument(
        "--sizes", nargs="+", type=int, help="numbers of examples; default: a usual one, and ten times it"
    )
    parser.add_argument("--repeats", type=int, default=3)
    parser.add_argument("--folder", type=Path, help="keeps the data and the models for the next time")
    options = parser.parse_args()

    print("| data | command | seconds, ours / plain | processor seconds | MB |\n|---|---|--:|--:|--:|")
    with TemporaryDirectory(prefix="metisfl-commands-") as scratch:
        for kind in options.kinds:
            for size in options.sizes or (USUAL_SIZES[kind], 10 * USUAL_SIZES[kind]):
                case = Case(kind, size, (options.folder or Path(scratch)).absolute())
                for command in options.commands:
                    print(table_row(case, command, options.repeats), flush=True)


if __name__ == "__main__":
    main()
