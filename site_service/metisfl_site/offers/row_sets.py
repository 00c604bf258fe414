"""Tells a steward before approval what `rowSets` would refuse and what the learner would warn of, and grants the
exception for such a refusal."""

import tempfile
from collections.abc import Sequence
from datetime import UTC, datetime
from pathlib import Path
from typing import NamedTuple

from metisfl.sites.study_terms import StudyTerms
from metisfl_site.offers import OfferError, allowed_columns, review
from metisfl_site.offers.child import read_in_child
from metisfl_site.offers.folder import SiteFolder
from metisfl_site.offers.format.offer import Offer
from metisfl_site.offers.journal import Entry, Event
from metisfl_site.offers.records import record_of
from metisfl_site.offers.settings import Site

OPTION = "--allow-similar-rows"

_UNKNOWN = "whether rowSets refuses this study is only known when it runs"


class Preview(NamedTuple):
    """What `rowSets` would refuse of a study, and the warnings that its learner would log before it answers.

    `exception` is the study's name for `rowSetExceptions`. `doubt` says why the rows could not be compared.
    """

    exception: str = ""
    refused: Sequence[str] = ()
    doubt: str = ""
    similar_rows: Sequence[str] = ()
    """What `rowSets` would only warn of. This quotes no cell of the table."""

    table_warnings: Sequence[str] = ()
    """These can quote cells."""

    def lines(self) -> list[str]:
        """Return lines for the steward, which quote no cell of the table."""
        if self.doubt:
            return [self.doubt]
        return [f"rowSets would refuse it: {refusal}" for refusal in self.refused]


def preview(folder: SiteFolder, site: Site, offer: Offer) -> Preview:
    """Read the table as the offer's learner would, and compare its rows with those of earlier analyses.

    This reads the table of the offer's data set, which the site must have. It runs none of the offer's code.
    """
    terms = offer.terms
    if terms.table is None:
        return Preview()
    # Only a policy that refuses similar analyses does that so often that a doubt is worth a warning.
    may_refuse = site.spec.policy(terms.dataset).refuses_similar_rows and _has_row_sets(terms)
    if any(analysis.entrypoint for analysis in terms.analyses or ()):
        return Preview(doubt=f"{_UNKNOWN}, because its own code chooses rows" if may_refuse else "")
    parameters = folder.parameters(site.spec.datasets[terms.dataset])
    columns = allowed_columns.of_study(site, offer)
    try:
        with tempfile.TemporaryDirectory(dir=folder.root) as scratch:
            if columns is not None:
                parameters = allowed_columns.copy(parameters, columns, Path(scratch))
            question = {
                "policy": review.policy_file(folder, site, offer),
                "parameters": {**terms.parameters, **parameters},
                "records": str(record_of(folder, site, terms.dataset).folder),
            }
            exception, refused, answered, warnings = read_in_child("site_row_sets", question, _UNKNOWN)
    except OfferError, OSError:
        return Preview(doubt=f"{_UNKNOWN}, because the table or the record cannot be read" if may_refuse else "")
    return Preview(exception, refused=refused, similar_rows=answered, table_warnings=warnings)


def can_be_refused(site: Site, terms: StudyTerms) -> bool:
    """Return whether `rowSets` can refuse the study, for the site's file or for the rows that the study chooses."""
    policy = site.spec.policy(terms.dataset)
    sums_file = bool(terms.analyses) or terms.has_statistics
    return (sums_file and policy.row_sets != "Warn") or (policy.refuses_similar_rows and _has_row_sets(terms))


def allow(folder: SiteFolder, offer: Offer, exception: str) -> None:
    """Grant the exception for this offer, after it is in the journal. Raises OfferError and OSError."""
    dataset = offer.terms.dataset
    text = f"{offer.terms.study} ({offer.short_digest}) has the exception {exception} to rowSets of data set {dataset}"
    folder.record(entries=[Entry(kind=Event.WEAKENED, key=text, at=datetime.now(UTC), dataset=dataset, text=text)])
    folder.grant_exception(offer, exception)


def _has_row_sets(terms: StudyTerms) -> bool:
    """Return whether a learner compares this study's rows with those of earlier analyses; see `Gate.accept_rows`."""
    if terms.differential_privacy is not None and terms.differential_privacy.private_evaluations:
        return False
    return terms.chooses_rows
