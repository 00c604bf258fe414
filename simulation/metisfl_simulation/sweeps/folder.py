"""The folder of a sweep, which has a folder for each run, and records what each was started with."""

import glob
import hashlib
import os
from collections.abc import Mapping
from functools import lru_cache
from pathlib import Path
from typing import Self

from pydantic import BaseModel

from metisfl import __version__
from metisfl.host.files import write_text
from metisfl.project.study import Study
from metisfl.spec import FederationSpec
from metisfl.spec.flat import flat_fields
from metisfl_driver.local.folder.run_folder import CHOOSE_ANOTHER, RunFolder, RunFolderError, new_folder
from metisfl_driver.local.results.record import SummaryError, read_record
from metisfl_driver.local.results.rows import LabelledRun

MANIFEST = "sweep.json"
OUTDATED = "outdated"


class Manifest(BaseModel):
    """The content of sweep.json. All keys are the names of runs."""

    labels: dict[str, Mapping[str, str]] = {}
    """The labels of the runs of the last command."""

    digests: dict[str, str] = {}
    """The `digest_of` each run that has a folder, also from earlier commands."""

    data_folders: dict[str, str] = {}
    """The digests of each run's `data_folders`, as its last sweep has left them."""

    problems: dict[str, str] = {}
    """Why runs have failed."""

    @classmethod
    def read(cls, root: Path) -> Self:
        """Read the manifest in a folder, which may also be empty. Raises RunFolderError and OSError."""
        if not any(root.iterdir()):
            return cls()
        try:
            return cls.model_validate_json((root / MANIFEST).read_bytes())
        except FileNotFoundError, ValueError:
            raise RunFolderError(f"{root} is not empty, and has no valid {MANIFEST}; {CHOOSE_ANOTHER}") from None

    def save(self, root: Path) -> None:
        write_text(root / MANIFEST, self.model_dump_json(indent=2))

    def results(self, root: Path) -> list[LabelledRun]:
        """Return the runs of the last command, with their records if they have any."""
        runs = []
        for name, labels in self.labels.items():
            try:
                runs.append(LabelledRun(name, labels, read_record(RunFolder(root / name).summary)))
            except SummaryError:
                runs.append(LabelledRun(name, labels, None, self.problems.get(name, "")))
        return runs


def set_aside(root: Path, name: str) -> None:
    """Move a run's folder to a new one in `outdated`, so that no result is ever deleted."""
    (root / name).replace(new_folder(root / OUTDATED, name.replace("/", ",")))


def digest_of(study: Study, population: object) -> str:
    """Return a digest of what decides a run's result: the release, the study, and its data files. Raises OSError."""
    # The study's own digest lacks the listed files that are not frozen, such as large ones.
    frozen = {study.project / name for name in study.files}
    listed = [str(path) for path in study.listing.listed if path not in frozen and path.is_file()]
    contents = map(_content, [str(population), *flat_fields(study.spec).values(), *listed])
    return hashlib.sha256(ascii([__version__, study.digest, *contents]).encode()).hexdigest()


def data_folders(spec: FederationSpec, root: Path) -> list[Path]:
    """Return the folders that the learners' parameters name, except those that contain the sweep's folder `root`."""
    parameters = [spec.learner.parameters, *(group.parameters for group in spec.learner_groups)]
    values = {value for of_part in parameters for value in (of_part or {}).values()}
    folders = {Path(value).resolve() for value in values if os.path.isdir(value)}  # noqa: PTH112 - accepts any text
    return sorted(folder for folder in folders if not root.resolve().is_relative_to(folder))


def folder_digest(folder: Path) -> str:
    """Return a digest of the names, sizes and times of a folder's files, which may be too large to read.

    Raises OSError.
    """
    digest = hashlib.sha256()
    for name in sorted(glob.iglob("**", root_dir=folder, recursive=True)):  # noqa: PTH207 - follows linked folders
        if (folder / name).is_file():
            status = (folder / name).stat()
            digest.update(ascii((name, status.st_size, status.st_mtime_ns)).encode())
    return digest.hexdigest()


def _content(value: str) -> str:
    """Return the digest of the file that a value names, or else the value."""
    is_file = os.path.isfile(value)  # noqa: PTH113 - unlike the method of Path, this accepts any text
    return _file_digest(value, Path(value).stat().st_mtime_ns) if is_file else value


@lru_cache
def _file_digest(path: str, modified_at: int) -> str:
    with Path(path).open("rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()
