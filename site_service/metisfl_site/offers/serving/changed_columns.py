"""Stops a study whose code would get other columns than those from which it has already sent results.

Code that finds columns by their positions would go on with the wrong ones, and rows that it has trained on would be
held out. The cause is an edit of the policy's `table.columns`, or an upgrade from a release that made no copies.
"""

from contextlib import suppress

from pydantic import ValidationError

from metisfl.host.files import write_private
from metisfl.sites.ledger import has_answered
from metisfl.spec.fields import SpecModel
from metisfl_site.offers import OfferError, allowed_columns
from metisfl_site.offers.folder import SiteFolder
from metisfl_site.offers.settings import Site
from metisfl_site.offers.studies import Study


class _Stored(SpecModel):
    """The columns `allowed` at the study's last start, and the changes for which it has been stopped since then.

    None stands for all columns, which the studies of earlier releases have read.
    """

    allowed: list[str] | None = None
    announced: list[list[str] | None] = []


def admit(folder: SiteFolder, site: Site, study: Study) -> bool:
    """Check, before a learner starts, whether the study's code would get other columns than before.

    Returns whether the study continues with changed columns, because the steward has resumed it.

    Raises OfferError the first time that a change is found, which stops the study. Raises OSError.
    """
    file = folder.root / "progress" / f"{study.key}.columns"
    stored = _Stored()
    with suppress(FileNotFoundError, ValidationError):
        stored = _Stored.model_validate_json(file.read_bytes())
    allowed = allowed_columns.of_study(site, study.offer)
    is_resumed = allowed in stored.announced
    if not is_resumed and _is_affected(folder, site, study, stored.allowed, allowed):
        stopped = _Stored(allowed=stored.allowed, announced=[*stored.announced, allowed])
        write_private(file, stopped.model_dump_json().encode())
        raise OfferError(
            "table.columns now gives its code other columns than before. Their positions and the held-out rows would "
            "change, so the model can be wrong and its metrics too good. Ask the coordinator for a new run, or "
            f"continue anyway with: metisfl site resume {study.id}"
        )
    started = _Stored(allowed=allowed)
    if started != stored:
        file.parent.mkdir(mode=0o700, exist_ok=True)
        write_private(file, started.model_dump_json().encode())
    return is_resumed


def _is_affected(folder: SiteFolder, site: Site, study: Study, before: list[str] | None, now: list[str] | None) -> bool:
    """Return whether a change of the allowed columns from `before` to `now` can make the study's results wrong.

    That needs a study that has already sent results, and a column of the table that is added or removed.
    """
    terms = study.offer.terms
    if before == now or not has_answered(folder.workplace(study.key) / "state"):
        return False
    if terms.table is not None and terms.table.person:  # It finds columns by their headings, and holds out persons.
        return False
    parameters = folder.parameters(site.spec.datasets[terms.dataset])
    names_by_column = allowed_columns.locate(parameters, sorted({*(before or ()), *(now or ())}))
    return any(_allows(before, names) != _allows(now, names) for names in names_by_column)


def _allows(allowed: list[str] | None, names: list[str]) -> bool:
    """Return whether a column with these `names` is allowed. If `allowed` is None, all columns are."""
    return allowed is None or any(name in allowed for name in names)
