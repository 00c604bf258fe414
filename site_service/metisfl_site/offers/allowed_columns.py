"""Enforces a policy's `table.columns` by giving a study's code a copy of the table with only these columns."""

from collections.abc import Mapping, Sequence
from pathlib import Path

from metisfl.sites.policy import PolicySpec
from metisfl_site.offers import OfferError
from metisfl_site.offers.child import read_in_child
from metisfl_site.offers.format.offer import Offer
from metisfl_site.offers.settings import Site

FOLDER = "data"
"""The subfolder of a study's folder that holds the copy while the learner runs."""

IMPOSSIBLE = (
    "table.columns: the study's code would read all of the data, because no copy with only the allowed columns can be "
    "made. The parameter data must name a table in CSV, JSON, Parquet or .xlsx"
)


def of_policy(policy: PolicySpec) -> list[str] | None:
    """The columns that a study may read; None if it may read all."""
    if policy.table is None or policy.table.columns is None:
        return None
    return sorted({*policy.table.columns, *filter(None, [policy.table.person])})


def of_study(site: Site, offer: Offer) -> list[str] | None:
    """Return the columns to copy for a study, or None if it reads the site's own file.

    Built-in analyses get no copy. They enforce the policy themselves, and need all cells of a row to recognise the rows
    that earlier studies have used.
    """
    terms = offer.terms
    if offer.is_built_in or terms.dataset not in site.spec.datasets:
        return None
    return of_policy(site.spec.policy(terms.dataset))


def copy(parameters: Mapping[str, str], columns: Sequence[str], folder: Path | None) -> dict[str, str]:
    """Copy the table with only `columns` into `folder`, and return the site's parameters for reading the copy.

    Without a folder, only check that this is possible. Raises OfferError, whose message can quote a cell.
    """
    if not parameters.get("data"):
        raise OfferError("the data set has no parameter data")
    question = {"parameters": dict(parameters), "columns": columns, "folder": folder and str(folder)}
    return dict(read_in_child("site_copy", question, "the allowed columns cannot be copied"))


def locate(parameters: Mapping[str, str], columns: Sequence[str]) -> list[list[str]]:
    """Return, for each column of the site's table, the names among `columns` that refer to it.

    Raises OfferError, whose message can quote a cell.
    """
    if not parameters.get("data"):
        raise OfferError("the data set has no parameter data")
    question = {"parameters": dict(parameters), "columns": columns}
    return list(read_in_child("site_headings", question, "table.columns cannot be applied to the data"))
