"""The copies of the learners' code and parameters that a run keeps, so that its models can be used without the project.

The controller adds a copy to the history whenever the code or the parameters change, so an archive has them too.
`metisfl.project.study` chooses its files.
"""

import json
import sqlite3
import zipfile
from pathlib import Path, PureWindowsPath
from typing import Annotated, Self

from pydantic import AfterValidator, BaseModel, ConfigDict

from metisfl.encryption.keys import contains_key
from metisfl.spec import FederationSpec
from metisfl.spec.best import BestSpec
from metisfl.user_code.credentials import is_secret_parameter
from metisfl.workspace import ARCHIVE

_READING_OPTION = "table."


def _checked_file_name(name: str) -> str:
    """Refuse a name that could lead out of the folder to which a copy is written. An archive may come from anywhere."""
    if PureWindowsPath(name).anchor or ".." in PureWindowsPath(name).parts:
        raise ValueError(f"{name!r} is not the name of a project's file")
    return name


_FileName = Annotated[str, AfterValidator(_checked_file_name)]


class _Document(BaseModel):
    model_config = ConfigDict(frozen=True, ser_json_bytes="base64", val_json_bytes="base64")


class CodeFiles(_Document):
    """The code behind an entrypoint or a command."""

    sha256: str = ""
    """The digest of the code. It is empty if the code is not known, for example because it is part of an image."""

    files: dict[_FileName, bytes] = {}
    """The content of each module, by its name. It is empty if the code is unknown, too large, or contains a secret."""

    settings: dict[_FileName, bytes] = {}
    """The content of each settings file, by its name."""

    script: _FileName = ""
    """The file of the training script, if this is the code of one. Copies of release 0.7.0 do not name it."""

    is_selected: bool = False
    """Whether it has only imported and listed files. Up to release 0.11.0, a run kept all Python files."""

    @property
    def contents(self) -> dict[str, bytes]:
        return self.files | self.settings

    def write(self, folder: Path) -> None:
        """Write all files below a folder. Raises OSError."""
        for name, content in self.contents.items():
            (folder / name).parent.mkdir(parents=True, exist_ok=True)
            (folder / name).write_bytes(content)


class CodeCopy(_Document):
    """The code and the settings that a run has used from some round on."""

    entrypoint: str
    code: CodeFiles = CodeFiles()
    parameters: dict[str, dict[str, str]] = {}
    """The parameters of each learner group that trains, without secrets. They include the reading options."""

    best: BestSpec | None = None
    """What makes a version the run's result."""

    table: str = ""
    """For analyses, whose results do not declare their columns: the text of `Recipe.declaration`."""

    cohorts: dict[str, str] = {}
    """The `where` of each analysis that has one."""

    @classmethod
    def of(cls, spec: FederationSpec, code: CodeFiles) -> Self:
        groups = spec.training_groups or spec.learner_groups
        return cls(
            entrypoint=spec.learner.entrypoint,
            code=code,
            parameters={group.name: _without_secrets(spec.learner.parameters | group.parameters) for group in groups},
            best=spec.best,
            table=spec.recipe.declaration() if spec.analyses and spec.recipe else "",
            cohorts={analysis.name: analysis.where for analysis in spec.analyses or () if analysis.where},
        )

    def to_json(self) -> str:
        return self.model_dump_json(by_alias=True, exclude_none=True)

    @property
    def reading_options(self) -> dict[str, str]:
        """The parameters that say how to read a table, as far as all groups have the same."""
        first, *others = self.parameters.values() or [{}]
        return {
            name: value
            for name, value in first.items()
            if name.startswith(_READING_OPTION) and all(other.get(name) == value for other in others)
        }

    @property
    def own_reading_options(self) -> list[str]:
        """The names of the reading options in which the groups differ. They describe the files of single sites."""
        names = {name for group in self.parameters.values() for name in group if name.startswith(_READING_OPTION)}
        return sorted(names - self.reading_options.keys())


class CodeHistory(_Document):
    """What a run knows about the code behind its versions. Runs of releases up to 0.6.0 have no copies."""

    copies: dict[int, CodeCopy] = {}
    """Each copy, by the first round that it applies to."""

    joined: list[tuple[str, int, str]] = []
    """The name, the first round and the digest with which learners have joined, oldest first."""

    @classmethod
    def read(cls, history: sqlite3.Connection) -> Self:
        """Read it from a history of any release. Raises sqlite3.Error, and ValueError if a copy is damaged."""
        tables = {name for (name,) in history.execute("SELECT name FROM sqlite_master")}
        fields: dict[str, object] = {}
        if "code_copies" in tables:
            rows = history.execute("SELECT first_round, CAST(document AS TEXT) FROM code_copies")
            fields["copies"] = {first_round: json.loads(document or "") for first_round, document in rows}
        if "learner_code" in tables:
            rows = history.execute("SELECT learner, first_round, sha256 FROM learner_code ORDER BY rowid")
            fields["joined"] = [tuple(row) for row in rows]
        return cls.model_validate_json(json.dumps(fields, default=repr))

    @property
    def latest(self) -> CodeCopy | None:
        return self.copies[max(self.copies)] if self.copies else None

    def digests_of(self, version: int | None) -> set[str]:
        """Return the digests of the code that the learners had when they made a version, by default the newest."""
        by_learner = {learner: sha256 for learner, first_round, sha256 in self.joined if _applies(first_round, version)}
        return set(by_learner.values())

    def copy_of(self, version: int | None) -> CodeCopy | None:
        """Return the copy that has made a version, by default the newest.

        What the learners have reported comes first, because up to release 0.10.0 an edit could reach a running study.
        """
        newest_first = sorted(self.copies.items(), reverse=True)
        earlier = [copy for first_round, copy in newest_first if _applies(first_round, version)]
        later = [copy for first_round, copy in newest_first if not _applies(first_round, version)]
        if earlier and not earlier[0].code.sha256:
            return earlier[0]
        digests = self.digests_of(version)
        confirmed = [copy for copy in (*earlier, *reversed(later)) if copy.code.sha256 in digests]
        return next(iter(confirmed or earlier), None)


def unpacked(folder: Path, scratch: Path) -> Path:
    """Return the folder itself, or `scratch` with the files of the folder's archive."""
    if not (folder / ARCHIVE).is_file():
        return folder
    with zipfile.ZipFile(folder / ARCHIVE) as archive:
        archive.extractall(scratch)
    return scratch


def _applies(first_round: int, version: int | None) -> bool:
    """Return whether code that applies from this round on came before a version. Version 0 belongs to round 1."""
    return version is None or first_round <= max(version, 1)


def _without_secrets(parameters: dict[str, str]) -> dict[str, str]:
    # The name of a reading option ends with that of a column, which may be `token`.
    return {
        name: value
        for name, value in parameters.items()
        if name.startswith(_READING_OPTION) or not (is_secret_parameter(name, value) or contains_key(value.encode()))
    }
