"""Gives a frozen study to the processes of this machine. `frozen_imports` is their side."""

import json
import marshal
import shutil
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from metisfl.project import frozen_imports
from metisfl.project.study import Study
from metisfl.variables import LearnerVariable
from metisfl_driver.local.folder.run_folder import RunFolder


@dataclass(frozen=True)
class FrozenCode:
    """Where the files of a study are while it runs."""

    study: Study
    import_paths: list[Path]
    folder: Path
    """A process that has this folder first in its PYTHONPATH imports the frozen modules."""

    @property
    def files(self) -> Path:
        """The folder with the study's files, for digests."""
        return self.folder / "study-files"

    @property
    def kept(self) -> Path:
        """The file with the copy that the controller keeps."""
        return self.folder / "code.json"


@contextmanager
def frozen_code(study: Study, folder: RunFolder, notify: Callable[[str], None]) -> Iterator[FrozenCode]:
    """Write the files of a study to a run's folder for the time of the block. Raises OSError."""
    import_paths = list(study.folders)
    if study.embedded:
        folder.write_source(study.embedded)
        import_paths.insert(0, folder.source)
    code = FrozenCode(study, [path.absolute() for path in import_paths], folder.frozen.absolute())

    shutil.rmtree(code.folder, ignore_errors=True)  # A killed run has left it.
    code.folder.mkdir(mode=0o700)
    try:
        for name, content in study.files.items():
            (code.files / name).parent.mkdir(parents=True, exist_ok=True)
            (code.files / name).write_bytes(content)
        real_paths = {name: str((study.project / name).resolve()) for name in study.files if name not in study.embedded}
        contents = {path: study.files[name] for name, path in real_paths.items()}
        modules = {path for name, path in real_paths.items() if name in study.modules}
        listed = {str(path): content for path, content in study.watched.items()}
        (code.folder / frozen_imports.CONTENTS).write_bytes(marshal.dumps((contents, modules, listed)))
        # With its own file name, this code counts as MetisFL's when an error is located.
        hook = Path(frozen_imports.__file__)
        startup = f"exec(compile({hook.read_bytes()!r}, {str(hook)!r}, 'exec'))"
        (code.folder / "sitecustomize.py").write_text(startup, encoding="utf-8")
        code.kept.write_text(study.kept.model_dump_json(), encoding="utf-8")
        for note in study.notes():
            notify(note)
        yield code
    finally:
        shutil.rmtree(code.folder, ignore_errors=True)


def unlisted_files(study: Study) -> dict[str, str]:
    """Return the variable with which learners warn if they read a file that the run does not keep."""
    paths = {name: str((study.project / name).resolve()) for name in study.unlisted}
    return {LearnerVariable.UNLISTED_FILES: json.dumps(paths)} if paths else {}
