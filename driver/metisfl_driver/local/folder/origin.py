"""Records how a run was started, so that `metisfl resume` can continue it from any folder."""

from contextlib import suppress
from pathlib import Path
from typing import Self

from pydantic import BaseModel, ValidationError

from metisfl.host.files import write_text
from metisfl_driver.local.folder.marker import RunIdentity
from metisfl_driver.local.folder.run_folder import RunFolder, RunFolderError


class Origin(BaseModel, frozen=True):
    """The settings of a run that are not part of its Federation. All paths are absolute."""

    directory: Path
    """The working directory, to which the learners' paths are relative."""

    project: Path
    """The folder with the learners' code."""

    file: Path | None = None
    """The user's Federation file."""

    import_paths: tuple[Path, ...] = ()
    key_file: Path | None = None
    startup_timeout: float | None = None

    selects_modules: bool = False
    """False for a run that release 0.11.0 or an earlier one has started. See `offers_all_modules`."""

    @classmethod
    def read(cls, folder: RunFolder) -> Self | None:
        """Read a run's origin. Returns None for a run of release 0.4.0 or earlier. Raises RunFolderError."""
        try:
            return cls.model_validate_json(folder.origin.read_bytes())
        except FileNotFoundError:
            return None
        except (OSError, ValidationError) as error:
            raise RunFolderError(f"{folder.origin} cannot be read; continue with `metisfl run --resume`") from error

    @property
    def is_served(self) -> bool:
        """Whether the coordinator's service runs this study, from its copy of the project beside the request."""
        return self.project.name.isdecimal() and (self.project.parent / "request.json").is_file()

    def save(self, folder: RunFolder) -> None:
        """Store the origin in the folder of a run. Raises OSError."""
        write_text(folder.origin, self.model_dump_json(indent=2))


def offers_all_modules(folder: RunFolder) -> bool:
    """Return whether a folder has a run whose offers have had all Python files.

    Sites have approved these files, and would stop the study if a renewed offer lacked some.
    """
    with suppress(RunFolderError):
        origin = Origin.read(folder)
        return RunIdentity.of(folder.root) is not None and not (origin and origin.selects_modules)
    return False


def continuing_command(folder: RunFolder, otherwise: str) -> str:
    """Return the command that continues a study of the coordinator's service, and `otherwise` for any other run."""
    with suppress(RunFolderError, OSError):
        if (origin := Origin.read(folder)) and origin.is_served:
            return "metisfl coordinator start FILE"
    return otherwise
