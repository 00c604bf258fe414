"""Removes the files of studies that are over, and keeps what shows what they did."""

from datetime import datetime
from pathlib import Path

from metisfl.sites import budget_file, ledger
from metisfl.sites.output_folder import RESULT_FILES
from metisfl.sites.record import LINK, OWN_BUDGET
from metisfl_site.offers import working_folder
from metisfl_site.offers.folder import SiteFolder
from metisfl_site.offers.studies import CLOSED, State, Study

_RECORD = (ledger.FILE, budget_file.FILE, OWN_BUDGET, LINK)
"""The files in a state directory that `metisfl ledger` reads."""


def is_over(study: Study, now: datetime, *, served: bool) -> bool:
    """Return whether the study has run and is finished for good, so that no learner runs now or will be started."""
    has_learner = study.progress is not None and study.progress.state in (State.RUNNING, State.UNREACHABLE)
    is_stopping = served and has_learner
    is_closed = study.state(now) in CLOSED or study.received.cleaned is not None
    return study.has_started and is_closed and study.work(now) is None and not is_stopping


def removable(folder: SiteFolder, study: Study, *, model: bool) -> list[Path]:
    """Return the paths that cleaning removes; with `model`, also the published model and what the study has saved.

    Links are listed, and not followed, because a study's code can have made them.
    """
    place = folder.workplace(study.key)
    state_dir = place / "state"
    saved = working_folder.saved(place, study.offer.files)
    paths_to_keep = {ledger.protected_file(state_dir), *(state_dir / name for name in _RECORD)}
    if not model:
        paths_to_keep |= {*(place / name for name in RESULT_FILES), *saved}

    # These folders can contain paths to keep, so their entries are listed instead of the folders.
    folders_to_expand = {state_dir, *(path.parent for path in saved)}
    candidates = []
    for path in _inside(place):
        if path in folders_to_expand and not path.is_symlink():
            candidates.extend(_inside(path))
        else:
            candidates.append(path)
    candidates.sort(key=lambda path: path not in saved)  # A shortened list still names what the study has saved.
    return [path for path in candidates if path not in paths_to_keep]


def remove(folder: SiteFolder, study: Study, paths: list[Path]) -> None:
    """Keep the study from running again, and remove these paths. Raises OfferError and OSError."""
    if not study.received.cleaned:
        folder.retire(study)
    for path in paths:
        working_folder.remove(path)


def _inside(path: Path) -> list[Path]:
    """Return the sorted entries of a folder, or an empty list for a file or a link."""
    return sorted(path.iterdir()) if path.is_dir() and not path.is_symlink() else []
