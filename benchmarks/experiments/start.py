"""Times examples/study from the command to its end, against release 0.3.0: python -m benchmarks.experiments.start

The release comes from this repository's history. Both versions run their own example, in turn. The first run of each
is not counted, because it writes the bytecode that an installed package already has.
"""

from __future__ import annotations

import argparse
import os
import statistics
import subprocess
import sys
import time
from pathlib import Path
from tempfile import TemporaryDirectory

from benchmarks.experiments.runs import LIMIT_SECONDS, ROOT

RELEASE = "63d3b11af4c223186f8e1dfcc292fdebbb5958c6"
PACKAGES = ("core", "controller_service", "learner_image", "driver", "site_service", "cli")


def check_out(commit: str, folder: Path) -> Path:
    command = ["git", "archive", commit, *PACKAGES, "examples/study"]
    archive = subprocess.run(command, cwd=ROOT, stdout=subprocess.PIPE, timeout=LIMIT_SECONDS, check=True).stdout
    subprocess.run(["tar", "-x", "-C", folder], input=archive, timeout=LIMIT_SECONDS, check=True)
    return folder


def environment_of(code: Path, kernels: Path) -> dict[str, str]:
    """The environment for commands that use the packages in the folder `code`."""
    environment = {name: value for name, value in os.environ.items() if name != "PYTHONDONTWRITEBYTECODE"}
    path = os.pathsep.join(str(code / package) for package in PACKAGES)
    return environment | {"PYTHONPATH": path, "NUMBA_CACHE_DIR": str(kernels)}


def seconds_of(code: Path, kernels: Path) -> float:
    with TemporaryDirectory() as output:
        began = time.perf_counter()
        subprocess.run(
            [sys.executable, "-m", "metisfl", "run", "federation.yaml", "--output", f"{output}/run"],
            cwd=code / "examples/study",
            env=environment_of(code, kernels),
            stdout=subprocess.DEVNULL,
            check=True,
        )
        return time.perf_counter() - began


def measure(commit: str, runs: int) -> None:
    with TemporaryDirectory() as name:
        release = check_out(commit, Path(name))
        kernels = Path(name) / "kernels"
        pairs = []
        for run in range(runs + 1):
            pairs.append((seconds_of(ROOT, kernels), seconds_of(release, kernels)))
            print(f"  run {run}: {pairs[-1][0]:.2f} s against {pairs[-1][1]:.2f} s{'' if run else ', not counted'}")
    now, before = map(statistics.median, zip(*pairs[1:], strict=True))
    print(f"examples/study  {now:.2f} s  {commit[:8]} {before:.2f} s  ratio {now / before:.2f}")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--runs", type=int, default=4)
    parser.add_argument("--against", metavar="COMMIT", default=RELEASE)
    arguments = parser.parse_args()
    measure(arguments.against, arguments.runs)
