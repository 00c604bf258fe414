"""Writes the folder `publication` on this machine."""

from pathlib import Path

from metisfl.api.warnings import WarningReason
from metisfl_driver.local.results.methods import methods_text
from metisfl_driver.local.results.record import RunRecord
from metisfl_reports.publication import Publication, publication_of
from metisfl_reports.result_files.publication import PAGE, publication_files
from metisfl_reports.result_files.tables import ROUNDED_MARK, write_texts
from metisfl_reports.validation.view import file_stem


def publication_of_run(record: RunRecord) -> Publication:
    """Return the rounded results of a run. Raises NoPublicationError.

    A publication is passed on without the run, so it repeats the warnings that put all of its numbers in doubt.
    """
    expected = [entry.name for entry in record.federation.spec.analyses or ()]
    publication = publication_of(record.analyses, record.statistics, expected, record.validations, faults=record.faults)
    reasons = (WarningReason.MOCK_RUN, WarningReason.STATISTICS_INCOMPLETE, WarningReason.DISCLOSURE_NOT_CHECKED)
    warnings = [f"{warning.reason}: {warning.message}." for warning in record.warnings if warning.reason in reasons]
    return publication.model_copy(update={"notes": [*warnings, *publication.notes], "methods": methods_text(record)})


def check_folder(publication: Publication, folder: Path) -> None:
    """Check that a publication can be written to `folder`. Raises ValueError if it has other results or tables.

    These could be overwritten, or be passed on together with the publication.
    """
    own_file_names = set()
    if (folder / PAGE).exists():
        own_file_names = {
            *publication_files(publication),
            *(file.name for file in _earlier_tables(publication, folder)),
        }
    for file in sorted(folder.glob("*")):
        if file.suffix in (".json", ".csv", ".html") and file.name not in own_file_names:
            raise ValueError(f"{file} is not part of this publication; choose an empty or new folder with --output")


def write_publication(publication: Publication, folder: Path) -> list[Path]:
    """Write the publication and return its files. Raises OSError, and ValueError for a name that no spec allows."""
    files = publication_files(publication)
    for file in _earlier_tables(publication, folder):
        file.unlink()
    return write_texts(files, folder)


def _earlier_tables(publication: Publication, folder: Path) -> list[Path]:
    """Return the published files of the same results. An earlier run or release may have written more of them."""
    names = {*publication.analyses.root, *publication.left_out}
    stems = set(map(file_stem, publication.validations))
    tables = [file for file in folder.glob("*.csv") if file.stem.partition("_")[0] in names | stems]
    figures = [file for file in folder.glob("*.svg") if file.stem.partition("_")[0] in stems]
    return [*filter(_is_marked_as_rounded, tables), *figures]


def _is_marked_as_rounded(table: Path) -> bool:
    """Return whether the header of a CSV file has the column that marks a published table."""
    header = table.read_bytes().partition(b"\n")[0]
    return f',"{ROUNDED_MARK}"'.encode() in header
