"""What `spec.confinement` means for a site's studies, and how the steward is told."""

from __future__ import annotations

from collections.abc import Iterator
from functools import cache
from pathlib import Path

from metisfl.confinement.gaps import NOT_CONFINED, ConfinementError, Gap, check_accepted, described, in_order
from metisfl.confinement.probe import probe
from metisfl.confinement.supervisor import Confinement
from metisfl.offers import OfferError
from metisfl.offers.folder import SiteFolder
from metisfl.offers.settings import Dataset, Site
from metisfl.sites import SITE_KEY
from metisfl.sites.study_terms import StudyTerms

ADVICE = (
    "this site's studies are not confined, and have the rights of its service. To change that, set "
    "spec.confinement: Required in site.yaml"
)


@cache
def gaps() -> frozenset[Gap]:
    """Of this machine. Raises OfferError."""
    try:
        return probe().gaps
    except ConfinementError as error:
        raise OfferError(str(error)) from error


def check(site: Site) -> None:
    """Raises OfferError if the site requires more than this machine enforces."""
    if site.spec.confines:
        try:
            check_accepted(gaps(), site.spec.accepted_gaps, "spec.acceptedGaps of site.yaml")
        except ConfinementError as error:
            raise OfferError(str(error)) from error


def gaps_of(site: Site, terms: StudyTerms | None = None) -> list[Gap]:
    """Those that a study would have. Raises OfferError."""
    has_network = Gap.SCRIPT_NETWORK in site.spec.accepted_gaps and (terms is None or terms.script is not None)
    return in_order(gaps() if has_network else gaps() - {Gap.SCRIPT_NETWORK})


def applied(site: Site, terms: StudyTerms | None = None) -> str:
    """A few words. Raises OfferError."""
    return described(gaps_of(site, terms)) if site.spec.confines else NOT_CONFINED


def rights(site: Site, terms: StudyTerms) -> Iterator[str]:
    """Lines about what the code of a study can do. Raises OfferError."""
    if not site.spec.confines:
        yield "Approved code has the rights of the learner's process. It can read what that can read, open"
        yield "connections, and bypass the policy and the ledger. The list above holds only for code that does not."
        yield f"Note that {ADVICE}."
        return
    yield f"Approved code is {applied(site, terms)}."
    yield "It can still bypass the policy and the ledger, and send rows of its data set to its controller."
    yield "The list above holds only for code that does none of this."
    yield from (f"  {gap.explanation}" for gap in gaps_of(site, terms))


def of_study(folder: SiteFolder, site: Site, dataset: Dataset, place: Path) -> Confinement:
    """Raises OfferError."""
    check(site)
    own = _paths(folder, dataset)
    if folder.root.resolve() in own:
        raise OfferError(f"a confined study cannot read the site's folder; move its data out of {folder.root}")
    others = (
        (folder.root / name).resolve() for each in site.spec.datasets.values() if (name := each.parameters.get("data"))
    )
    # Data sets and keys can be in a folder that all studies read, such as /usr/local/share.
    keys = (folder.root / name for each in site.spec.datasets.values() for name in _keys(each))
    own_keys = {(folder.root / name).resolve() for name in _keys(dataset)}
    # Another data set can be a part of this one. It is not a part of a folder of models.
    data = [(folder.root / name).resolve() for name in [dataset.parameters.get("data")] if name]
    hidden = [path for path in others if path not in own and not any(map(path.is_relative_to, data))]
    hidden += [path for path in keys if path.resolve() not in own_keys]
    return Confinement(
        readable=own,
        # Scripts and frameworks write into the current folder. The code is unpacked again at each start.
        code=place / "code",
        hidden=[*_of_site(folder), *hidden],
        accepted_gaps=site.spec.accepted_gaps,
        parameters=folder.parameters(dataset),
    )


def without_data(folder: SiteFolder, site: Site) -> Confinement:
    """For a learner that only tells its controller that the site takes no part."""
    return Confinement(hidden=_of_site(folder), accepted_gaps=site.spec.accepted_gaps)


def _of_site(folder: SiteFolder) -> list[Path]:
    """A part of the site's folder can be a link to another disk."""
    parts = (SITE_KEY, folder.settings_file.name, "studies", "offers", "approved")
    return [folder.root, *(folder.root / name for name in parts)]


def _paths(folder: SiteFolder, dataset: Dataset) -> list[Path]:
    """Only the site's own parameter counts, because a study could name any file in its own."""
    return [(folder.root / name).resolve() for name in (dataset.parameters.get("data"), *dataset.readable) if name]


def _keys(dataset: Dataset) -> list[str]:
    return [name for name in (dataset.model_key, dataset.identity and dataset.identity.key) if name]
