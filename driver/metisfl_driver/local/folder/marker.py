"""The file that marks a folder as the folder of a run. Only one run can create it."""

import json
from dataclasses import asdict, dataclass
from pathlib import Path

from metisfl.project import RUN_MARKER
from metisfl.spec import SpecError, load_federation

MARKER = RUN_MARKER


@dataclass(frozen=True)
class RunIdentity:
    """The name and the UID of the federation that runs in a folder."""

    federation: str
    uid: str

    def mark(self, folder: Path) -> None:
        """Create the marker. Raises FileExistsError if the folder already belongs to a run, and other OSErrors."""
        with (folder / MARKER).open("x", encoding="utf-8") as file:
            try:
                json.dump(asdict(self), file)
                file.flush()
            except OSError:
                (folder / MARKER).unlink()
                raise

    @classmethod
    def of(cls, folder: Path) -> RunIdentity | None:
        """The identity of the run in a folder; None if there is none."""
        try:
            return cls(**json.loads((folder / MARKER).read_text(encoding="utf-8")))
        except OSError, ValueError, TypeError:
            return _of_first_release(folder)


def _of_first_release(folder: Path) -> RunIdentity | None:
    """Recognise a run of release 0.1.0, which wrote no marker.

    A user's own folder may contain a federation.yaml, too, but no token or history.
    """
    if not any((folder / name).is_file() for name in ("api-token", "history.sqlite")):
        return None
    try:
        metadata = load_federation(folder / "federation.yaml").metadata
    except OSError, SpecError:
        return None
    return RunIdentity(metadata.name, metadata.uid) if metadata.uid else None
