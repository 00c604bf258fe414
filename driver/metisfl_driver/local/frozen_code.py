"""Gives a frozen study to the processes of this machine."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory

from metisfl.project.overlay import overlay
from metisfl.project.study import Study, script_names
from metisfl.text import listed
from metisfl.user_code.script_command import Command
from metisfl.variables import LearnerVariable


@dataclass(frozen=True)
class FrozenCode:
    """Where the files of a study are while it runs."""

    study: Study
    folder: Path
    """The `overlay` of the project."""

    kept: Path
    """The file with the copy that the controller keeps."""

    @property
    def import_paths(self) -> list[Path]:
        """The overlay, and then the study's folders, of which those in the project lead into the overlay."""
        project = self.study.project
        paths = [self.folder]
        for folder in map(Path.resolve, self.study.folders):
            paths.append(self.folder / folder.relative_to(project) if folder.is_relative_to(project) else folder)
        return list(dict.fromkeys(paths))

    def variables(self) -> dict[str, str]:
        """Return the learners' variables, other than PYTHONPATH and those of the command."""
        variables = unlisted_files(self.study)
        if self.study.script and not self._script_argument:
            variables["PYTHONSAFEPATH"] = "1"  # `python -m` would prefer the modules in its working folder.
        return variables

    def command(self) -> Command:
        """Return the command of a script. It runs in the project, so that it saves its files there at once.

        A shell script finds its Python files in its working folder, so it runs in the overlay, as does a ConfigMap.
        """
        study = self.study
        script = str(self.folder / study.script)
        arguments = [script if word == self._script_argument else word for word in study.spec.learner.command or ()]
        is_in_project = study.script and all((study.project / name).exists() for name in study.files)
        return Command(arguments, study.project if is_in_project else self.folder)

    @property
    def _script_argument(self) -> str | None:
        """The word of the command that is the path of the script. A script that is started with -m has none."""
        words = (word for word, name in script_names(self.study.spec, self.study.project) if name == self.study.script)
        return next((word for word in words if word.endswith(".py")), None)


@contextmanager
def frozen_code(study: Study, notify: Callable[[str], None]) -> Iterator[FrozenCode]:
    """Write the files of a study for the time of the block. Raises OSError."""
    with overlay(study.files, study.project, notify) as folder, TemporaryDirectory(prefix="metisfl-kept-") as name:
        kept = Path(name, "code.json")
        kept.write_text(study.kept.model_dump_json(), encoding="utf-8")
        for note in study.notes():
            notify(note)
        yield FrozenCode(study, folder, kept)
    if edited := study.edited_settings():
        notify(f"warning: {listed(edited)} changed during the run; only a path from __file__ has led to the run's copy")


def unlisted_files(study: Study) -> dict[str, str]:
    """Return the variable with which learners warn if they read a file that the run does not keep."""
    paths = {name: str((study.project / name).resolve()) for name in study.unlisted}
    return {LearnerVariable.UNLISTED_FILES: json.dumps(paths)} if paths else {}
