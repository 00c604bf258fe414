"""Evaluations with masked metrics (`metisfl.wire.masked_metrics`): which total is opened, and the wait for it.

Consecutive versions have similar or equal metrics, so totals over sets that differ by one site would show that site's
values. All totals therefore cover exactly the sites of the first one.
"""

from collections import Counter
from collections.abc import Callable, Collection, Iterator, Mapping, Set
from dataclasses import dataclass, field
from itertools import combinations, islice

from metisfl.secure_aggregation.roster import alias_of
from metisfl.text import listed, plural
from metisfl.wire.masked_metrics import MetricsQuestion
from metisfl_controller.rounds import messages as m
from metisfl_controller.rounds.values.evaluation import Evaluation, EvaluationReport, OfferedMetrics

REMOVED_SITE = "a removed site"
"""Stands for a site of the first total that the federation does not have."""

_LATE = (
    "its held-out examples are not in the masked metrics, which keep to the sites of the first evaluation, or of the "
    "study whose model this one starts from; without selection.minLearners, the first evaluation waits for all groups"
)
_WITHHELD = "its held-out examples are not in the masked metrics; see maskedMetrics and minExamples in its policy"
_MAX_CANDIDATES = 16
"""Each costs a refused question for every version. This many cover four sites that do not know the model."""


class TotalWait:
    """Lets an evaluation wait for its masked total, and then replaces its reports."""

    def __init__(self, emit: Callable[[m.Command], None]) -> None:
        self._emit = emit
        self._evaluation: Evaluation | None = None

    def waits_for(self, evaluation: Evaluation) -> bool:
        """Return whether an evaluation still lacks its total. The first call settles it, and asks for the total."""
        if not any(report.awaits_total for report in evaluation.reports.values()):
            return False
        if evaluation is not self._evaluation:
            self._evaluation = evaluation
            evaluation.settled = True
            self._emit(m.SumMetrics(evaluation.version, dict(evaluation.reports)))
        return True

    def summed(self, reports: Mapping[str, EvaluationReport]) -> None:
        if self._evaluation is not None:
            self._evaluation.reports = dict(reports)


@dataclass
class TotalChoice:
    """The total to open, if any."""

    sites: Set[str]
    question: MetricsQuestion | None = None
    absent: Set[str] = frozenset()
    """The sites of the first total that are missing now."""

    gaps: dict[str, str] = field(default_factory=dict)
    """What else the metrics lack, by the learner that is the cause. The key is empty if no single one is."""


def choose_total(
    version: int,
    offered: Mapping[str, OfferedMetrics],
    names: Mapping[str, str],
    *,
    least: int,
    needed: Collection[str],
    earlier_sites: Set[str] = frozenset(),
) -> TotalChoice:
    """Choose the sites and the metrics of a version's total, from what the present learners hold.

    `least` is minContributors, and `needed` are the metrics of the run's criteria. `names` has the learners' names
    by their aliases. `earlier_sites` have refused a first total with others, because of an earlier study.
    """
    willing = {site for site in offered if offered[site].sizes}
    with_needed = {site for site in willing if offered[site].sizes.keys() >= set(needed)}
    if len(with_needed) >= least:
        willing = with_needed

    # The sites remember the first total, so it also holds for a controller that was restored from a backup.
    remembered = Counter(metrics.first_sites for metrics in offered.values() if metrics.first_sites)
    aliases = {site: alias_of(site) for site in willing}
    first_sites = remembered.most_common(1)[0][0] if remembered else frozenset(map(alias_of, earlier_sites or willing))
    absent = {names.get(alias, REMOVED_SITE) for alias in first_sites.difference(aliases.values())}
    sites = {site for site in willing if aliases[site] in first_sites}

    choice = TotalChoice(sites, absent=absent)
    choice.gaps = {site: _LATE if site in willing else _WITHHELD for site in offered.keys() - sites}
    if absent:
        return choice
    if len(sites) < least:
        choice.gaps[""] = f"{plural(len(sites), 'site')} could add to the masked metrics, and {least} are needed"
        return choice

    holders = Counter(metric for site in sites for metric in offered[site].sizes.items())
    sizes = {name: size for (name, size), count in sorted(holders.items()) if count == len(sites)}
    if partial_names := sorted({name for name, _ in holders} - sizes.keys()):
        choice.gaps[""] = f"there is no total of {listed(partial_names)}, which not all sites allow and report alike"

    if sizes:
        by_tokens = tuple(name for name in sizes if all(offered[site].has_tokens.get(name) for site in sites))
        choice.question = MetricsQuestion(version, sorted(first_sites), sizes, by_tokens)
    return choice


def candidates_for_earlier_sites(refusing: Set[str], asked: Set[str], *, least: int) -> Iterator[Set[str]]:
    """Return the sets that may be the sites of the study whose model this one starts from, the smallest first.

    The sites that are `refusing` a total over all of `asked` belong to them, but do not name the others. One that was
    absent at that study's end does not know the model, and so answers like a new site.
    """
    others = sorted(asked - refusing) if refusing else []
    sizes = range(max(0, least - len(refusing)), len(others))
    return islice(({*refusing, *more} for size in sizes for more in combinations(others, size)), _MAX_CANDIDATES)


def choose_voters(
    version: int, rival: int | None, metric: str, offered: Mapping[str, OfferedMetrics], *, least: int
) -> Set[str]:
    """Return the sites that can compare two versions by a metric, or none if they are fewer than `least`."""
    versions = {version} if rival is None else {version, rival}
    voters = {site for site in offered if metric in offered[site].sizes and versions <= offered[site].scored_versions}
    return voters if len(voters) >= least else frozenset()
