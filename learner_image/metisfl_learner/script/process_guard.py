"""`python process_guard.py FOLDER COMMAND…`: runs a command, and ends all its processes when standard input closes.

The learner holds the other end of that pipe, so this also works if the learner is killed. The command's exit status is
written to FOLDER/status. Only the standard library is imported.
"""

import ctypes
import os
import re
import select
import shutil
import signal
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

STATUS = "status"
GRACE_SECONDS = 10.0
"""The time between SIGTERM and SIGKILL."""

_PR_SET_CHILD_SUBREAPER = 36
_CLOCK_SECONDS = 60
"""How far the clock of Slurm's controller may be behind."""

_SlurmJob = tuple[str, str]
"""The cluster, which is empty for the default one, and the job's id."""


def main(folder: Path, command: list[str]) -> None:
    """Run the command until standard input closes or SIGTERM arrives, then end its processes and Slurm jobs."""
    if sys.platform == "linux":
        # Processes whose launcher has died become children of this one, so that they are still found.
        ctypes.CDLL(None).prctl(_PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
    stopped = threading.Event()
    signal.signal(signal.SIGTERM, lambda *_: stopped.set())

    began = time.time()
    is_sbatch = Path(command[0]).name == "sbatch"
    output = subprocess.PIPE if is_sbatch else None
    process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=output, process_group=0)
    jobs: set[_SlurmJob] = set()
    reader = threading.Thread(target=_find_jobs, args=(process.stdout or (), jobs), daemon=True)
    reader.start()

    try:
        _watch(process, folder, stopped)
    finally:
        # A script that has run to its end may have submitted jobs of its own, which stay.
        finished = process.poll() == 0 and (folder / "rank-0").exists()
        _end(process)
        reader.join(1)

        # Ending `sbatch --wait` does not cancel its job.
        if not jobs and not finished:
            jobs = _jobs_of_session(began)
        for cluster, number in jobs:
            options = [f"--clusters={cluster}"] if cluster else []
            _slurm("scancel", "--quiet", *options, number)
        shutil.rmtree(folder, ignore_errors=True)


def _watch(process: subprocess.Popen[bytes], folder: Path, stopped: threading.Event) -> None:
    """Record the command's exit status and the learner's signs of life, until `stopped` or the end of the input."""
    last_touched = 0.0
    while not stopped.is_set() and not _input_closes_within(0.1):
        with suppress(OSError):
            if process.returncode is None and process.poll() is not None:
                (folder / f"{STATUS}.tmp").write_text(str(process.returncode))
                (folder / f"{STATUS}.tmp").replace(folder / STATUS)
            if time.monotonic() - last_touched > 5:
                last_touched = time.monotonic()
                os.utime(folder / "alive")


def _input_closes_within(seconds: float) -> bool:
    # The learner writes nothing, so standard input only becomes readable when it is closed.
    readable, _, _ = select.select([0], [], [], seconds)
    return bool(readable)


def _find_jobs(lines: Iterable[bytes], jobs: set[_SlurmJob]) -> None:
    """Add the jobs that the output of sbatch names, also with --parsable, to `jobs`, and pass the output on."""
    for line in lines:
        if found := re.fullmatch(rb"(?:Submitted batch job )?(\d+)(?:(?:;| on cluster )(\S+))?\s*", line):
            job_id = found[1].decode()
            cluster = (found[2] or b"").decode()
            jobs.add((cluster, job_id))
        with suppress(OSError):
            os.write(1, line)


def _jobs_of_session(began: float) -> set[_SlurmJob]:
    """Return the jobs that the command has submitted, also with --quiet or through a wrapper. Slurm records the host
    and the session of each submission, and this process leads a session of its own."""
    query = ["squeue", "--noheader", "--all", f"--user={os.getuid()}"]
    query.append("--Format=ArrayJobID:32,AllocSID:32,AllocNodes:256,SubmitTime:32")
    host = socket.gethostname().partition(".")[0]
    cluster = ""
    jobs = set()
    # Other clusters are only known with an accounting database.
    for line in (_slurm(*query, "--clusters=all") or _slurm(*query)).splitlines():
        match line.split():
            case ["CLUSTER:", name]:
                cluster = name
            case [number, session, node, submitted] if session == str(os.getsid(0)) and submitted.isdecimal():
                # An earlier session may have had the same number.
                if node.partition(".")[0] == host and int(submitted) >= began - _CLOCK_SECONDS:
                    jobs.add((cluster, number))
    return jobs


def _slurm(*command: str) -> str:
    """Return the output of one of Slurm's programs; empty if it fails or is not installed."""
    # The user's SQUEUE_STATES and the like would hide jobs.
    variables = {name: value for name, value in os.environ.items() if not name.startswith(("SQUEUE_", "SCANCEL_"))}
    variables["SLURM_TIME_FORMAT"] = "%s"
    try:
        done = subprocess.run(command, env=variables, capture_output=True, text=True, timeout=GRACE_SECONDS, check=True)
    except OSError, subprocess.SubprocessError:
        return ""
    return done.stdout


def _end(process: subprocess.Popen[bytes]) -> None:
    """End the process and all descendants with SIGTERM, and with SIGKILL if they outlast the grace period."""
    for signal_number in (signal.SIGTERM, signal.SIGKILL):
        # torchrun starts each rank in a process group of its own.
        targets = _descendants()
        if not targets and process.poll() is None:
            targets = [-process.pid]  # A negative id signals the whole process group.
        for target in targets:
            with suppress(OSError):
                os.kill(target, signal_number)
        deadline = time.monotonic() + GRACE_SECONDS
        while (process.poll() is None or _descendants()) and time.monotonic() < deadline:
            time.sleep(0.05)


def _descendants() -> list[int]:
    """Return the ids of this process's descendants that still run. The list is empty on systems without /proc."""
    children: dict[int, list[int]] = {}
    for entry in Path("/proc").glob("[0-9]*"):
        with suppress(OSError, ValueError):
            # The file reads "pid (name) state parent …", and the name may contain spaces and parentheses.
            after_name = (entry / "stat").read_bytes().rpartition(b")")[2]
            state, parent = after_name.split()[:2]
            is_zombie = state == b"Z"
            if not is_zombie:
                children.setdefault(int(parent), []).append(int(entry.name))

    # Search breadth first: the list grows while the loop reads it.
    family = [os.getpid()]
    for pid in family:
        family.extend(children.get(pid, ()))
    return family[1:]


if __name__ == "__main__":
    main(Path(sys.argv[1]), sys.argv[2:])
