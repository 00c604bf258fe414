"""The code of each release, as it was committed."""

import io
import os
import subprocess
import sys
import tarfile
import tomllib
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from multiprocessing.forkserver import ForkServer
from pathlib import Path
from typing import Any
from unittest.mock import patch

from tests.support.waiting import HANG_SECONDS

COMMITS = {
    "0.1.0": "b126b3d832351c72c03bff2d70c0b935fb3f03f1",
    "0.2.0.dev": "62cb6b30d58b9f6f952169a62e41914ad651014c",
    "0.2.0": "a85f540eac681cdcafbcf7e506cad911b8a6796f",
    "0.3.0": "63d3b11af4c223186f8e1dfcc292fdebbb5958c6",
    "0.4.0": "bb9049a170c0b2c8a6a787da26cd6f42602a0dcc",
    "0.5.0": "529979270316165ec8141d60fc1657f987761437",
    "0.6.0": "61f5261505d2e4bf42b96dafaa201a0b7ada1b36",
    "0.7.0": "4f10d112bd61d2fc4a2215aea9c2052678751c15",
    "0.8.0": "c74cf9419ee86933e1ae94e23af75841b60a75aa",
    "0.9.0": "42575f30bc613e151a2294afaa921e97eb4dde09",
    "0.10.0": "0bb5ba5a3dff25b063ec343a73a56a25992a606b",
    "0.11.0": "890b74aa3b4094cce1e3ce09bc827d9774fab271",
}
"""The commit of each version. 0.2.0.dev was released between 0.1.0 and 0.2.0, and still calls itself 0.1.0."""

LAST = list(COMMITS)[-1]
"""The release whose programs must keep working."""

METISFL = (sys.executable, "-m", "metisfl")
ROOT = Path(__file__).parents[3]
_PACKAGES = (
    "core",
    "analytics",
    "controller_service",
    "learner_image",
    "operator",
    "benchmarks",
    "simulation",
    "cli",
    "driver",
    "site_service",
)
"""A release has only some of these folders. The simulator of 0.2.0 is in `benchmarks`."""


def since(version: str) -> list[str]:
    """This release and all later ones."""
    versions = list(COMMITS)
    return versions[versions.index(version) :]


class HistoryMissingError(Exception):
    """This clone does not reach back to the release."""


@dataclass(frozen=True)
class Release:
    """A release's packages in a folder; they win over the installed ones."""

    folder: Path
    server: ForkServer | None = None
    """Forks the release's commands, which saves their imports. Without it, each one is a new interpreter."""

    @property
    def search_path(self) -> list[str]:
        return [str(self.folder / package) for package in _PACKAGES]

    @property
    def environment(self) -> dict[str, str]:
        return os.environ | {"PYTHONPATH": os.pathsep.join(self.search_path)}

    @contextmanager
    def forking(self) -> Iterator[bool]:
        """Let `tests.support.commands` fork from the release's server. Yields whether there is one."""
        if self.server is None:
            yield False
            return
        with (
            patch("multiprocessing.forkserver.connect_to_new_process", self.server.connect_to_new_process),
            patch.object(sys, "path", [*self.search_path, *sys.path]),
        ):
            yield True

    def run(self, code: str, *arguments: str) -> str:
        """What a program prints that is written against this release."""
        return output_of([sys.executable, "-c", code, *arguments], environment=self.environment)

    def metisfl(self, folder: Path, *arguments: str) -> str:
        """What this release's command prints in `folder`."""
        return output_of([*METISFL, *arguments], folder, self.environment)


def output_of(command: list[str], folder: Path | None = None, environment: dict[str, str] | None = None) -> str:
    """What a command prints that must succeed."""
    done = subprocess.run(
        command, cwd=folder, env=environment, capture_output=True, text=True, timeout=HANG_SECONDS, check=False
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def release_in(folder: Path, version: str) -> Release:
    """Unpack a release from the history of this repository. Raises HistoryMissingError."""
    commit = COMMITS[version]

    def git(*arguments: str) -> bytes:
        done = subprocess.run(["git", *arguments], cwd=ROOT, capture_output=True, timeout=HANG_SECONDS, check=False)
        if done.returncode != 0:
            raise HistoryMissingError(
                f"commit {commit[:7]} is not here; fetch the whole history: {done.stderr.decode().strip()}"
            )
        return done.stdout

    folders = git("ls-tree", "--name-only", commit, *_PACKAGES, "charts", "pyproject.toml").decode().split()
    with tarfile.open(fileobj=io.BytesIO(git("archive", commit, *folders))) as archive:
        _extract(archive, folder)
    _declare_entry_points(folder)
    release = Release(folder)
    where = release.run("import metisfl, metisfl_learner; print(metisfl.__file__, metisfl_learner.__file__)")
    assert all(Path(file).is_relative_to(folder) for file in where.split()), where
    return release


def _declare_entry_points(folder: Path) -> None:
    """Releases up to 0.4.0 find some of their commands through the entry points of an installed package."""
    lines = []
    for group, entries in (
        tomllib.loads((folder / "pyproject.toml").read_text())["project"].get("entry-points", {}).items()
    ):
        lines += [f"[{group}]", *(f"{name} = {target}" for name, target in entries.items())]
    metadata = folder / "core" / "released_commands-0.dist-info"
    metadata.mkdir()
    (metadata / "METADATA").write_text("Name: released-commands\nVersion: 0\n")
    (metadata / "entry_points.txt").write_text("\n".join(lines))


def unpacked(stored: Path, folder: Path, part: str = "") -> Path:
    """Unpack an archive of what a release stored into `folder`, or only its subfolder `part`. Returns that."""
    with tarfile.open(stored) as archive:
        _extract(archive, folder, part)
    return folder / part


def _extract(archive: tarfile.TarFile, folder: Path, part: str = "") -> None:
    archive.extractall(folder, (entry for entry in archive if Path(entry.name).is_relative_to(part)))


def assert_contains(now: Any, before: Any, path: str = "") -> None:
    """Today's JSON says all that a release's said. Its objects may have more keys."""
    if isinstance(before, dict):
        for key, value in before.items():
            assert key in now, f"{path}.{key} is missing"
            assert_contains(now[key], value, f"{path}.{key}")
    elif isinstance(before, list):
        for index, pair in enumerate(zip(now, before, strict=True)):
            assert_contains(*pair, f"{path}[{index}]")
    else:
        assert now == before, f"{path} was {before!r}, and is now {now!r}"
