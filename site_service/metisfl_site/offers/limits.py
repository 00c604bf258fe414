"""What remains of the limits in the policies of a site's data sets."""

from collections.abc import Collection, Iterable, Iterator
from datetime import datetime
from typing import NamedTuple

from metisfl.sites.budget_file import RecordError
from metisfl.sites.policy import PolicySpec
from metisfl.sites.record import LIMITS, NOUNS, Link, Record, limits_of
from metisfl.sites.study_terms import StudyTerms
from metisfl_site.offers import OfferError
from metisfl_site.offers.folder import SiteFolder
from metisfl_site.offers.journal import Entry, Event
from metisfl_site.offers.records import record_of
from metisfl_site.offers.settings import Site
from metisfl_site.record_text import left_of

EPSILON = "maxEpsilon"

_NEARLY_SPENT = 0.2


class Limit(NamedTuple):
    """The use of one limit. `name` is the policy's field. `used` is None if unknown, and `most` without a limit."""

    name: str
    used: float | None
    most: float | None
    share_left: float

    @property
    def text(self) -> str:
        used = "an unknown part" if self.used is None else f"{self.used:.10g}"
        return f"{used} used, no limit" if self.most is None else f"{used} of {self.most:.10g} used"


class Demand(NamedTuple):
    """The tasks that a study plans, without repeated ones, and what is left of the limit `name` on them."""

    name: str
    planned: int
    left: int
    most: int

    @property
    def is_too_large(self) -> bool:
        return self.planned > self.left

    @property
    def text(self) -> str:
        comparison = f"{self.name}: the study plans up to {self.planned}, with {self.left} of {self.most} left"
        return f"{comparison}, so this site may have to stop before its end" if self.is_too_large else comparison


def needed(policy: PolicySpec, terms: StudyTerms) -> dict[str, int | str]:
    """Return the limits of the policy that the study is certain to use, by their names.

    How often a site is selected or evaluates depends on the controller.
    """
    max_epsilon = policy.differential_privacy.max_epsilon if policy.differential_privacy else None
    candidates = (
        ("maxTrainings", policy.max_trainings, terms.trains),
        ("maxEvaluations", policy.max_evaluations, terms.kind.facts.has_model),
        ("maxStatistics", policy.max_statistics, terms.has_statistics),
        ("maxSums", policy.max_sums, bool(terms.analyses)),
        (EPSILON, max_epsilon, terms.trains),
    )
    return {name: most for name, most, is_needed in candidates if is_needed and most is not None}


def spent(dataset_limits: Iterable[Limit]) -> list[str]:
    """Return the names of the limits of which nothing is left."""
    return [limit.name for limit in dataset_limits if limit.share_left <= 0]


def conflicts(policy: PolicySpec, terms: StudyTerms, spent_names: Collection[str]) -> Iterator[str]:
    """Yield a conflict for each limit that the study needs, and that is spent."""
    nouns = {name: NOUNS[kind] for kind, name in LIMITS.items()}
    for name, most in needed(policy, terms).items():
        if name == EPSILON and name in spent_names:
            yield "differentialPrivacy.maxEpsilon: the site's privacy budget is spent"
        elif name in spent_names:
            yield f"{name}: all {most} {nouns[name]} have been used"


def demands(terms: StudyTerms, dataset_limits: list[Limit]) -> Iterator[Demand]:
    """Compare a study with what is left of `maxTrainings` and `maxEvaluations`, as far as the policy sets them."""
    planned = {LIMITS["trainings"]: terms.planned_trainings, LIMITS["evaluations"]: terms.planned_evaluations}
    for limit in dataset_limits:
        if limit.most is not None and planned.get(limit.name):
            left = max(0, limit.most - (limit.used or 0))
            yield Demand(limit.name, planned[limit.name], int(left), int(limit.most))


def of_dataset(folder: SiteFolder, site: Site, dataset: str) -> list[Limit]:
    """Return how much of each limit a data set has used. Raises OfferError."""
    try:
        return of_record(site.spec.policy(dataset), record_of(folder, site, dataset))
    except RecordError as error:
        raise OfferError(str(error)) from error


def of_record(policy: PolicySpec, record: Record) -> list[Limit]:
    """Return how much of each limit a record has used. Raises RecordError."""
    usage = left_of(Link("", str(record.folder), policy.dataset, limits_of(policy)))
    dataset_limits = []
    for kind, name in LIMITS.items():
        used = usage[kind]["used"]
        maximum = usage[kind]["limit"]
        share_left = 1.0 if maximum is None else usage[kind]["left"] / max(maximum, 1)
        dataset_limits.append(Limit(name, used, maximum, share_left))
    if (epsilon := usage.get("epsilon")) is not None:
        used = epsilon["used"] and round(epsilon["used"], 3)
        dataset_limits.append(Limit(EPSILON, used, epsilon["limit"], max(0.0, epsilon["shareLeft"])))
    return dataset_limits


def nearly_spent(folder: SiteFolder, site: Site, dataset: str, now: datetime) -> Iterator[Entry]:
    """Yield a journal entry for each limit of the data set of which at most a fifth is left.

    The entry's key changes when nothing is left, so the journal records each limit twice: nearly spent, and spent.
    Raises OfferError.
    """
    for limit in of_dataset(folder, site, dataset):
        if limit.most and limit.share_left <= _NEARLY_SPENT:
            condition = "nearly spent" if limit.share_left else "spent"
            text = f"{limit.name} of data set {dataset} is {condition}: {limit.text}"
            yield Entry(
                kind=Event.LIMIT,
                key=f"{dataset} {limit.name} {limit.most} {condition}",
                at=now,
                dataset=dataset,
                text=text,
            )
