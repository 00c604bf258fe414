"""Says where a site keeps the records of its data sets, whatever the environment of the service or of a command.

`records.json` in the site's folder names their folder, and the files that were seen there. A record that has gone
missing is therefore an error, and its limits never begin anew. Functions raise OfferError and OSError.
"""

import os
from contextlib import suppress
from pathlib import Path

from pydantic import ValidationError

from metisfl.host.files import write_private
from metisfl.sites import ledger
from metisfl.sites.budget_file import RecordError
from metisfl.sites.record import LINK, Link, Record, records_folder
from metisfl.spec.fields import SpecModel
from metisfl_site.offers import OfferError
from metisfl_site.offers.folder import DamageError, SiteFolder
from metisfl_site.offers.settings import Site

FILE = "records.json"


class _Location(SpecModel):
    folder: Path
    """The folder of the records. It is relative if it is inside the site's folder, so that both can move together."""

    files: list[str] = []


def record_of(folder: SiteFolder, site: Site, dataset: str) -> Record:
    """Return the record of what a data set has spent.

    Raises OfferError if a file of it that was seen before is missing.
    """
    location = _location(folder)
    record = Record(folder.root / location.folder, site.spec.policy(dataset).dataset)
    for part in record.parts:
        if part.name in location.files and not _exists(part):
            raise OfferError(
                f"{part} records what data set {dataset} has spent, and is missing. Restore it from a backup or, if "
                f"it has moved, correct the folder in {folder.root / FILE}"
            )
    return record


def remember(folder: SiteFolder, site: Site) -> None:
    """Store the location of the records, and the names of the files that exist there now.

    Only the service calls this, so its environment decides the location, and not that of a steward's shell.
    """
    location = _location(folder)
    files = set(location.files)
    for dataset in site.spec.datasets:
        record = Record(folder.root / location.folder, site.spec.policy(dataset).dataset)
        files.update(part.name for part in record.parts if _exists(part))
    if files != set(location.files) or not (folder.root / FILE).exists():
        _write(folder, _Location(folder=location.folder, files=sorted(files)))


def _location(folder: SiteFolder) -> _Location:
    """Return the stored location of the records, or discover it if none is stored."""
    try:
        with suppress(FileNotFoundError):
            return _Location.model_validate_json((folder.root / FILE).read_bytes())
        return _discover(folder)
    except ValidationError as error:
        raise DamageError(f"{folder.root / FILE} is damaged; restore or remove it") from error
    except RecordError as error:
        raise OfferError(str(error)) from error


def _discover(folder: SiteFolder) -> _Location:
    """Find the folder of the records from the studies' links, and store it if there are any.

    It is the folder that the latest study has used. The records in other folders that studies have used are merged into
    it. Raises OfferError if the record of a study that has answered is missing.
    """
    # This is also the default of `metisfl join`, so that both share a data set's limits.
    default = records_folder(os.environ, None) or folder.root / "budgets"
    links = _links(folder)
    if not links:
        return _Location(folder=default)

    used_folders = [Path(link.folder).absolute() for link in links.values() if any(map(_exists, link.record.parts))]
    chosen, *other_folders = dict.fromkeys([*used_folders, default])
    files = set[str]()
    for dataset in {link.dataset for link in links.values()}:
        record = Record(chosen, dataset)
        for other in filter(_exists, other_folders):
            record.merge(Record(other, dataset))
        files.update(part.name for part in record.parts if _exists(part))

    # A study that has answered must be in the record. Otherwise, what it has spent would be forgotten.
    for state_dir, link in links.items():
        if not Record(chosen, link.dataset).has_counted(link.id) and ledger.has_answered(state_dir):
            raise OfferError(
                f"the record of what study {state_dir.parent.name} has spent was in {link.folder}, and is missing. "
                f'Restore it from a backup or, if it has moved, write {{"folder": "PATH"}} into {folder.root / FILE}'
            )

    location = _Location(folder=chosen, files=sorted(files))
    _write(folder, location)
    return location


def _links(folder: SiteFolder) -> dict[Path, Link]:
    """Return each study's link to its record, by the study's state directory, with the latest first."""
    studies = (folder.root / "studies").resolve()
    links = {}
    files = filter(Path.is_file, studies.glob(f"*/state/{LINK}"))
    for file in sorted(files, key=lambda path: path.stat().st_mtime, reverse=True):
        link = Link.read(file.parent)
        # A study writes this file, and must not move the record to where it can change it.
        if link is not None and not Path(os.path.realpath(link.folder)).is_relative_to(studies):
            links[file.parent] = link
    return links


def _exists(path: Path) -> bool:
    """Return whether a path exists.

    Unlike `Path.exists`, this returns False inside of a folder that cannot be entered.
    """
    return os.access(path, os.F_OK)


def _write(folder: SiteFolder, location: _Location) -> None:
    if location.folder.is_relative_to(folder.root):
        location = _Location(folder=location.folder.relative_to(folder.root), files=location.files)
    write_private(folder.root / FILE, location.model_dump_json(indent=2).encode())
