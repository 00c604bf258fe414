"""An environment for each of the other systems, in a folder that git ignores, and the processes that run in them."""

from __future__ import annotations

import contextlib
import json
import os
import subprocess
import sys
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from benchmarks.compare.children import CompareError, stop
from benchmarks.compare.isolation import in_namespace, offline_settings
from benchmarks.compare.plan import Setup
from benchmarks.compare.work import Work

ROOT = Path(__file__).parents[2]
CACHE = Path(__file__).parent / ".cache"
SHORT_WAITS = Path(__file__).parent / "short_waits"

START_SECONDS = 60
INSTALL_SECONDS = 900
SPARE_SECONDS = 120
"""For a system's process beyond the work's own limit: it ends by itself unless something hangs."""


@dataclass(frozen=True)
class Package:
    """What pip installs for a system."""

    requirement: str
    others: tuple[str, ...] = ("numpy",)
    pythons: tuple[str, ...] = ()
    """The interpreters that it has wheels for. If this is empty, it uses the one that runs the benchmark."""

    excludes_python: bool = False
    """Whether its metadata exclude that interpreter, although it works there."""

    @property
    def name(self) -> str:
        return self.requirement.partition("==")[0]


PEERS = {
    "metisfl_cpp": Package(
        "metisfl==1.0.0", ("grpcio", "protobuf<5"), ("python3.10", "python3.9"), excludes_python=True
    ),
    "flower": Package("flwr==1.47.0", ("flwr[simulation]", "numpy")),
    "nvflare": Package("nvflare==2.9.0"),
    "pfl": Package("pfl==0.6.0", excludes_python=True),
}


class NoInterpreterError(CompareError):
    """This machine has no Python that the system runs on."""


_VERSIONS = """
import importlib.metadata, json, sys
def version(name):
    try: return importlib.metadata.version(name)
    except importlib.metadata.PackageNotFoundError: return None
print(json.dumps({name: version(name) for name in sys.argv[1:]}))
"""


def python_of(system: str, tell: Callable[[str], None]) -> Path:
    """The interpreter that has this system; installs it with pip when it is not there. Raises CompareError."""
    if system not in PEERS:
        return Path(sys.executable)
    package = PEERS[system]
    requirement = package.requirement
    name, version = requirement.split("==")
    folder = CACHE / system
    python = folder / "bin" / "python"
    if python.exists() and versions(python, name)[name] == version:
        return python
    base = _first_that_runs(package.pythons) if package.pythons else sys.executable
    tell(f"installing {requirement}, a minute or two")
    _install([base, "-m", "venv", "--clear", str(folder)], requirement)
    pip = [str(python), "-m", "pip", "install", "--quiet"]
    if package.excludes_python:
        # Alone: pip would ignore what the packages that it needs say of Python, too.
        _install([*pip, "--ignore-requires-python", "--no-deps", requirement], requirement)
    _install([*pip, requirement, *package.others], requirement)
    return python


def add_package(python: Path, name: str, version: str, tell: Callable[[str], None]) -> None:
    """Install this release of a package for an interpreter, unless it is there. Raises CompareError."""
    release = _release(version)
    if _release(versions(python, name)[name] or "") == release:
        return
    requirement = f"{name}=={release}"
    tell(f"installing {requirement}, a minute or two")
    _install([str(python), "-m", "pip", "install", "--quiet", requirement], requirement)


def add_folder(python: Path, packages: Path) -> None:
    """Let an environment import the packages that it lacks from a folder. They must be built for its Python."""
    (own,) = python.parents[1].glob("lib/python*/site-packages")
    (own / "further-packages.pth").write_text(f"{packages}\n")


def versions(python: Path, *packages: str) -> dict[str, str | None]:
    """Versions of packages in an interpreter's environment; None where one is missing."""
    result = subprocess.run([python, "-c", _VERSIONS, *packages], stdout=subprocess.PIPE, text=True, check=True)
    found: dict[str, str | None] = json.loads(result.stdout)
    return found


def torchrun(workers: int) -> list[str]:
    """The interpreter's arguments that start the module after them once for each worker, as pfl-research expects."""
    return ["-m", "torch.distributed.run", f"--nproc-per-node={workers}", "--master-addr=127.0.0.1"]


def measure(python: Path, mode: str, setup: Setup, work: Work) -> list[dict[str, Any]]:
    """Results of a system's own process: `mode` is a part, such as stress. Raises CompareError."""
    options = setup.options
    if setup.system == "metisfl_cpp":
        # Its learners speak through this project's client; only its controller needs the other interpreter.
        options = (str(python),)
        python = Path(sys.executable)
    command = [str(python), "-m", f"benchmarks.compare.systems.{setup.system}", mode, work.to_json(), *options]
    path = [str(SHORT_WAITS)] * setup.short_waits + [str(ROOT)]
    environment = {**os.environ, "PYTHONPATH": os.pathsep.join(path)}
    if setup.system not in PEERS:
        return _results(command, environment, work)
    with offline_settings() as settings:
        return _results(in_namespace(*command), environment | settings, work)


def _results(command: list[str], environment: dict[str, str], work: Work) -> list[dict[str, Any]]:
    with subprocess.Popen(command, cwd=ROOT, env=environment, stdout=subprocess.PIPE, text=True) as process:
        try:
            output, _ = process.communicate(timeout=work.seconds + SPARE_SECONDS)
        except BaseException as error:
            stop(process)
            if isinstance(error, subprocess.TimeoutExpired):
                raise CompareError(f"not done after {work.seconds + SPARE_SECONDS:g} s") from None
            raise
    if process.returncode:
        raise CompareError(f"the process ended with status {process.returncode}")
    answer: dict[str, Any] = json.loads(output.splitlines()[-1])
    if "error" in answer:
        raise CompareError(answer["error"])
    results: list[dict[str, Any]] = answer["results"]
    return results


def _release(version: str) -> str:
    """A version without its local part, such as +cpu, which PyPI does not know."""
    return version.partition("+")[0]


def _first_that_runs(pythons: Sequence[str]) -> str:
    for python in pythons:
        # pyenv has a command for every version that it knows, which fails unless that version is chosen.
        with contextlib.suppress(OSError, subprocess.SubprocessError):
            subprocess.run([python, "--version"], check=True, capture_output=True, timeout=START_SECONDS)
            return python
    raise NoInterpreterError(f"there is no {' or '.join(pythons)} on this machine")


def _install(command: list[str], requirement: str) -> None:
    try:
        subprocess.run(command, check=True, timeout=INSTALL_SECONDS, stdout=sys.stderr)
    except (subprocess.CalledProcessError, subprocess.TimeoutExpired) as error:
        raise CompareError(f"{requirement} could not be installed: {error}") from error
