"""Runs one system once, and watches its files and processes from outside, in the same way for every system."""

import itertools
import os
import signal
import statistics
import subprocess
import time
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple

from benchmarks.compare.children import POLL_SECONDS, CompareError, children
from benchmarks.compare.environments import ROOT
from benchmarks.compare.output import tell
from benchmarks.compare.training.cases import LIMIT_SECONDS
from benchmarks.compare.training.rounds import FOLDER_VARIABLE
from benchmarks.large.cases import Case, Job
from benchmarks.large.peaks import Peaks
from benchmarks.large.systems import System
from metisfl.host.platforms import usable_processors


class Run(NamedTuple):
    """One run of one system. Memory is the peak of a process's resident memory."""

    round_seconds: float
    """The median of `each_round_seconds`."""
    each_round_seconds: list[float]
    """The time from the end of each round to the end of the next."""
    controller_bytes: int
    site_bytes: int
    """The memory of the site that needed most."""
    disk_bytes: int
    """The peak of the files of the controller and all sites together."""


def measure(system: System, case: Case) -> Run:
    """Raises CompareError if the system fails or is not done within LIMIT_SECONDS, and BenchError if this machine
    allows no memory limit."""
    job = case.job
    # The files of the previous run must not be written back during this one.
    os.sync()
    with TemporaryDirectory(prefix="large-", ignore_cleanup_errors=True) as name:
        folder = Path(name)
        threads = max(1, usable_processors() // job.sites)
        environment = {"PYTHONPATH": str(ROOT), "OMP_NUM_THREADS": str(threads), "TMPDIR": name, FOLDER_VARIABLE: name}
        with (
            system.launch(case, folder) as launch,
            children(folder, environment | job.variables() | launch.environment) as started,
        ):
            peaks = _watch(started.start(*launch.command), system, job, folder, launch.cgroup)
            started.check()
            started.stop([signal.SIGKILL])

        ends = system.round_ends(job, folder)
        if len(ends) != job.rounds or len(peaks.controllers) != 1:
            for log in sorted(folder.glob("**/logs/*.log")):
                tell(log.read_text(errors="replace")[-2000:])
            raise CompareError(
                f"{len(ends)} of {job.rounds} rounds had all sites, and {len(peaks.controllers)} controllers started"
            )
    seconds = [later - earlier for earlier, later in itertools.pairwise(ends)]
    (controller,) = peaks.controllers.values()
    return Run(statistics.median(seconds), seconds, controller, max(peaks.sites.values()), peaks.disk_bytes)


def _watch(command: subprocess.Popen[bytes], system: System, job: Job, folder: Path, cgroup: Path | None) -> Peaks:
    peaks = Peaks(command.pid, folder, controller=system.controller, site=system.site)
    limited: set[int] = set()
    deadline = time.monotonic() + LIMIT_SECONDS
    while command.poll() is None:
        peaks.sample()
        if cgroup:
            limited.update(map(int, (cgroup / "cgroup.procs").read_text().split()))
        if system.is_over(job, folder, peaks):
            break
        if time.monotonic() > deadline:
            raise CompareError(f"not done after {LIMIT_SECONDS:g} s")
        time.sleep(POLL_SECONDS)
    if cgroup and not limited.issuperset(peaks.controllers):
        raise CompareError("the controller ran outside of its cgroup")
    return peaks
