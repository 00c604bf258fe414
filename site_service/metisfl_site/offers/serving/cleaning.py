"""Removes the files of studies that are over, and keeps what shows what they did."""

from __future__ import annotations

from datetime import datetime
from pathlib import Path

from metisfl.sites import budget_file, ledger
from metisfl.sites.outcome import BEST_FILE, MODEL_FILE
from metisfl.sites.record import LINK, OWN_BUDGET
from metisfl_site.offers import working_folder
from metisfl_site.offers.folder import SiteFolder
from metisfl_site.offers.studies import CLOSED, State, Study

_RECORD = (ledger.FILE, budget_file.FILE, OWN_BUDGET, LINK)
"""The files in a state directory that `metisfl ledger` reads."""


def is_over(study: Study, now: datetime, *, served: bool) -> bool:
    """Return whether the study has run and is finished for good, so that no learner runs now or will be started."""
    stopping = served and study.progress is not None and study.progress.state in (State.RUNNING, State.UNREACHABLE)
    closed = study.state(now) in CLOSED or study.received.cleaned is not None
    return study.has_started and closed and study.work(now) is None and not stopping


def removable(folder: SiteFolder, study: Study, *, model: bool) -> list[Path]:
    """Return the paths that cleaning removes; with `model`, also the published model and what the study has saved.

    Links are listed, and not followed, because a study's code can have made them.
    """
    place = folder.workplace(study.key)
    state = place / "state"
    saved = working_folder.saved(place, study.offer.files)
    kept = {ledger.protected_file(state), *(state / name for name in _RECORD)}
    if not model:
        kept |= {place / MODEL_FILE, place / BEST_FILE, *saved}
    listed_by_entry = {state, *(path.parent for path in saved)}
    found = []
    for path in _inside(place):
        if path in listed_by_entry and not path.is_symlink():
            found.extend(_inside(path))
        else:
            found.append(path)
    found.sort(key=lambda path: path not in saved)  # A shortened list still names what the study has saved.
    return [path for path in found if path not in kept]


def remove(folder: SiteFolder, study: Study, paths: list[Path]) -> None:
    """Keep the study from running again, and remove these paths. Raises OfferError and OSError."""
    if not study.received.cleaned:
        folder.retire(study)
    for path in paths:
        working_folder.remove(path)


def _inside(path: Path) -> list[Path]:
    return sorted(path.iterdir()) if path.is_dir() and not path.is_symlink() else []
