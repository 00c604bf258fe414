"""What `spec.confinement` means for a site's studies, and how the steward is told."""

import os
from collections.abc import Iterator, Sequence
from contextlib import suppress
from functools import cache
from pathlib import Path

from metisfl.host.files import write_text
from metisfl.sites import SITE_KEY
from metisfl.sites.study_terms import StudyTerms
from metisfl_site.confinement import system
from metisfl_site.confinement.gaps import NOT_CONFINED, ConfinementError, Gap, check_accepted, described, in_order
from metisfl_site.confinement.probe import probe
from metisfl_site.confinement.supervisor import Confinement
from metisfl_site.offers import OfferError, allowed_columns, working_folder
from metisfl_site.offers.folder import SiteFolder
from metisfl_site.offers.settings import Dataset, Site

_SERVED_GAPS = "gaps"

ADVICE = (
    "this site's studies are not confined, and have the rights of its service. To change that, set "
    "spec.confinement: Required in site.yaml"
)


@cache
def gaps() -> frozenset[Gap]:
    """Return the gaps of this machine. Raises OfferError."""
    try:
        return probe().gaps
    except ConfinementError as error:
        raise OfferError(str(error)) from error


def check(site: Site) -> None:
    """Check that this machine can confine studies as the site requires. Raises OfferError if it cannot."""
    if site.spec.confines:
        try:
            check_accepted(gaps(), site.spec.accepted_gaps, "spec.acceptedGaps of site.yaml")
        except ConfinementError as error:
            raise OfferError(str(error)) from error


def remember_gaps(folder: SiteFolder) -> None:
    """Store the confinement gaps that the service has found, so that the steward's commands can show them.

    Under systemd or AppArmor, the service can have other gaps than the steward's shell.
    """
    with suppress(OSError):
        write_text(folder.root / _SERVED_GAPS, " ".join(in_order(gaps())))


def gaps_of(site: Site, terms: StudyTerms | None = None, served: SiteFolder | None = None) -> list[Gap]:
    """Return the confinement gaps that a study would have.

    If `served` is given and its service has run, these are the gaps that the service has found. Otherwise, they are the
    gaps of this process. Raises OfferError.
    """
    machine_gaps = gaps()
    if served is not None:
        with suppress(OSError, ValueError):
            machine_gaps = frozenset(map(Gap, (served.root / _SERVED_GAPS).read_text(encoding="utf-8").split()))
    has_network = Gap.SCRIPT_NETWORK in site.spec.accepted_gaps and (terms is None or terms.script is not None)
    # A launcher can take features of the kernel away, and the learner then starts with any gap that is accepted.
    if site.spec.launcher:
        machine_gaps |= {*site.spec.accepted_gaps}
    return in_order(machine_gaps if has_network else machine_gaps - {Gap.SCRIPT_NETWORK})


def applied(site: Site, terms: StudyTerms | None = None) -> str:
    """Say in a few words how the site's studies are confined. Raises OfferError."""
    return described(gaps_of(site, terms)) if site.spec.confines else NOT_CONFINED


def rights(found: Sequence[Gap] | None) -> Iterator[str]:
    """Yield lines that tell the steward what a study's code can do.

    `found` has the gaps of its confinement, and is None if the site does not confine studies.
    """
    if found is None:
        yield "Approved code has the rights of the learner's process. It can read what that can read, open"
        yield "connections, and bypass the policy and the ledger. The list above holds only for code that does not."
        yield f"Note that {ADVICE}."
        return
    yield f"Approved code is {described(found)}."
    yield "It can still bypass the policy and the ledger, and send rows of its data set to its controller."
    yield "The list above holds only for code that does none of this."
    yield from (f"  {gap.explanation}" for gap in found)


def of_study(folder: SiteFolder, site: Site, dataset: Dataset, place: Path, *, has_copy: bool = False) -> Confinement:
    """Return the confinement of a study whose folder is `place`.

    With `has_copy`, the study reads a copy of the allowed columns instead of the data. Raises OfferError.
    """
    check(site)
    readable = _readable_paths(folder, dataset)
    if folder.root.resolve() in readable:
        raise OfferError(f"a confined study cannot read the site's folder; move its data out of {folder.root}")
    hidden = [*_site_paths(folder), *_paths_of_other_datasets(folder, site, dataset)]
    if has_copy and (data := dataset.parameters.get("data")):
        original = (folder.root / data).resolve()
        hidden.append(original)
        readable = [place / allowed_columns.FOLDER, *(path for path in readable if path != original)]
    return Confinement(
        readable=readable,
        code=place / working_folder.WORK,
        hidden=hidden,
        accepted_gaps=site.spec.accepted_gaps,
        variables=site.spec.variables,
        parameters=folder.parameters(dataset),
    )


def without_data(folder: SiteFolder, site: Site) -> Confinement:
    """Return the confinement of a learner that only tells its controller that the site takes no part."""
    return Confinement(hidden=_site_paths(folder), accepted_gaps=site.spec.accepted_gaps)


def _site_paths(folder: SiteFolder) -> list[Path]:
    """Return the site's folder and its secret parts, each of which can be a link to another disk."""
    parts = (SITE_KEY, folder.settings_file.name, "studies", "offers", "approved")
    return [folder.root, *(folder.root / name for name in parts)]


def _paths_of_other_datasets(folder: SiteFolder, site: Site, own: Dataset) -> Iterator[Path]:
    """Yield the paths of the other data sets' data and keys, which must be hidden from a study on `own`.

    They can be inside of a folder that this study may read, such as /usr/local/share.
    """

    def resolved(*names: str | Path | None) -> list[Path]:
        return [(folder.root / name).resolve() for name in names if name]

    own_data = resolved(own.parameters.get("data"))
    own_paths = _readable_paths(folder, own)
    own_keys = resolved(*_key_files(own))
    # Do not hide what this study needs anyway, such as /usr, even if another data set lists it in `readable`.
    needed = resolved(*system.readable(os.environ), *own_keys, own.identity.peers if own.identity else None)

    for other in site.spec.datasets.values():
        readable = (path for path in resolved(*other.readable) if path not in needed)
        for path in (*resolved(other.parameters.get("data")), *readable):
            # A path inside of this study's own data stays readable. One inside of another readable folder, such as a
            # folder of models, is hidden.
            if path not in own_paths and not any(map(path.is_relative_to, own_data)):
                yield path
        yield from (path for path in resolved(*_key_files(other)) if path not in own_keys)


def _readable_paths(folder: SiteFolder, dataset: Dataset) -> list[Path]:
    """Return the paths that a data set's studies may read. A study's own parameters could name any file."""
    return [(folder.root / name).resolve() for name in (dataset.parameters.get("data"), *dataset.readable) if name]


def _key_files(dataset: Dataset) -> list[str]:
    """Return the names of the files with a data set's model key and private identity key, if it has them."""
    return [name for name in (dataset.model_key, dataset.identity and dataset.identity.key) if name]
