"""The coordinator's folder. Each file has one writer, so that the commands and the service share no lock.

coordinator.yaml               the settings
coordinator, .pub and .crt     the signing key, its public key, and that as a root certificate
sites/                         the sites' public files and descriptions
inbox/                         what sites download
studies/NAME/                  the folder of the study's run
projects/NAME/1/, 2/, ...      the revisions: copies of the project, which never change
projects/NAME/request.json     what the commands `start` and `stop` ask for
projects/NAME/progress.json    what the service has done about it
projects/NAME/attendance.json  whom the study waits for
projects/NAME/*.log            the output of `metisfl run` and `metisfl offer`
"""

import json
import re
from collections.abc import Iterable
from dataclasses import dataclass
from enum import StrEnum
from pathlib import Path

from pydantic import AwareDatetime, ValidationError

from metisfl.host.files import write_private
from metisfl.spec.fields import SpecModel
from metisfl_coordinator.settings import Coordinator, CoordinatorSpec
from metisfl_driver.local.folder.run_folder import RunFolder
from metisfl_site.offers import OfferError
from metisfl_site.offers.daemon import service_lock
from metisfl_site.offers.settings import read

FEDERATION = "federation.yaml"
"""The name of the Federation file in a revision."""

_COPIED_MODEL = re.compile(r'(?<="file":)"[^"]*/(initial-[0-9a-f]{16}[^"/]*(?:/[^"/]+\.index\.json)?)"')


class Request(SpecModel):
    """The coordinator's last command about a study."""

    at: AwareDatetime
    revision: int
    digest: str
    """The digest of the revision's files and options."""

    overrides: list[str] = []
    include: list[str] = []
    lists_files: bool = False
    """False up to release 0.10.0, which has copied and offered settings files without `learner.files`."""

    key_file: str | None = None
    days: int
    sites: list[str]
    """The external groups."""

    optional_sites: list[str] = []
    """The sites that the study never waits for, because they evaluate beside others that train."""

    stopped: bool = False


class State(StrEnum):
    STARTING = "starting"
    RUNNING = "running"
    STOPPED = "stopped"
    COMPLETE = "complete"
    FAILED = "failed"

    @property
    def is_active(self) -> bool:
        return self in (State.STARTING, State.RUNNING)


class Offered(SpecModel):
    revision: int
    bundles: str
    """The digest of the bundles, which changes with the address and the certificates."""

    expires: AwareDatetime


class Progress(SpecModel):
    """What the service has done about the request of the time `requested`."""

    requested: AwareDatetime | None = None
    revision: int = 0
    began: AwareDatetime | None = None
    """When the revision was first requested. Its number is used again if a study is removed and started anew."""

    state: State = State.STARTING
    ending: str = ""
    """How the study has become complete, or why it has failed."""

    problem: str = ""
    """Why the last attempt to run, offer or withdraw it has failed, while the service tries again."""

    is_announced: bool = False
    """Whether the inbox has the offer or the withdrawal that the request asks for."""

    offered: Offered | None = None


class Attendance(SpecModel):
    """The sites that are missing from a study, each with the time since which that is known."""

    awaited: dict[str, AwareDatetime] = {}
    declined: dict[str, AwareDatetime] = {}
    left: dict[str, AwareDatetime] = {}
    not_joined: list[str] = []
    absent: dict[str, AwareDatetime] = {}
    """The sites that have neither declined nor left, and are not there, whether or not the study waits for them."""


@dataclass(frozen=True)
class StudyFolder:
    """The files of one study. Methods raise OfferError and OSError."""

    name: str
    root: Path
    run: RunFolder

    def revision(self, number: int) -> Path:
        return self.root / str(number)

    def relocated(self, overrides: Iterable[str]) -> list[str]:
        """Return a request's overrides with today's path of the initial model's copy, as the folder may have moved."""
        return [_COPIED_MODEL.sub(lambda copy: json.dumps(str(self.root / copy[1])), text) for text in overrides]

    def log(self, command: str) -> Path:
        return self.root / f"{command}.log"

    @property
    def request_file(self) -> Path:
        return self._file(Request)

    def request(self) -> Request | None:
        return self._read(Request)

    def progress(self) -> Progress:
        return self._read(Progress) or Progress()

    def attendance(self) -> Attendance:
        return self._read(Attendance) or Attendance()

    def write(self, content: Request | Progress | Attendance) -> None:
        write_private(self._file(type(content)), content.model_dump_json(by_alias=True, exclude_none=True).encode())

    def _file(self, model: type[SpecModel]) -> Path:
        return self.root / f"{model.__name__.lower()}.json"

    def _read[Stored: SpecModel](self, model: type[Stored]) -> Stored | None:
        file = self._file(model)
        try:
            return model.model_validate_json(file.read_bytes())
        except FileNotFoundError:
            return None
        except ValidationError as error:
            raise OfferError(
                f"{file} is damaged, or from a later release; remove it, and start the study again"
            ) from error


@dataclass(frozen=True)
class CoordinatorFolder:
    root: Path

    @property
    def settings_file(self) -> Path:
        return self.root / "coordinator.yaml"

    @property
    def signing_key(self) -> Path:
        return self.root / "coordinator"

    @property
    def sites(self) -> Path:
        return self.root / "sites"

    @property
    def inbox(self) -> Path:
        return self.root / "inbox"

    @property
    def projects(self) -> Path:
        return self.root / "projects"

    @property
    def studies(self) -> Path:
        return self.root / "studies"

    def settings(self) -> CoordinatorSpec:
        """Read the settings. Raises OfferError."""
        file = self.settings_file
        if not file.exists():
            raise OfferError(
                f"{self.root} has no {file.name}; name the coordinator's folder with --dir, or create one with "
                "`metisfl coordinator init`"
            )
        return read(file, Coordinator, "Coordinator", "file of a coordinator").spec

    def names(self) -> list[str]:
        """Return the names of the studies. Raises OSError."""
        return sorted(path.name for path in self.projects.iterdir() if path.is_dir())

    def study(self, name: str) -> StudyFolder:
        return StudyFolder(name, self.projects / name, RunFolder(self.studies / name))

    def is_served(self) -> bool:
        return service_lock.is_held(self.root)
