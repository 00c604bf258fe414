"""All criteria for the end of one federation, and the metrics that they have received."""

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace

from metisfl.api.reasons import RunReason
from metisfl.faults import Fault, check
from metisfl.metrics.bounds import Reading, bounded_names
from metisfl.metrics.events import is_loss
from metisfl.metrics.pooled import CELL_METRICS
from metisfl.sites.floors import MIN_EXAMPLES
from metisfl.spec.termination import MetricSource
from metisfl.text import listed
from metisfl_controller.rounds.plan import Plan
from metisfl_controller.rounds.policies.termination.conclusion import Conclusion, metric_name
from metisfl_controller.rounds.policies.termination.plateau import PlateauWatch
from metisfl_controller.rounds.policies.termination.target import TargetMetric
from metisfl_controller.rounds.policies.termination.too_few_learners import TooFewLearners
from metisfl_controller.rounds.policies.termination.work import Work, one_round_each
from metisfl_controller.rounds.values.evaluation import EvaluationReport
from metisfl_controller.rounds.values.panels import Comparison, Panel
from metisfl_controller.rounds.values.votes import Lead


@dataclass(frozen=True)
class Observed:
    """Final metrics of one version."""

    source: MetricSource
    version: int
    values: Mapping[str, float]
    panel: Panel = field(default_factory=Panel)
    undefined: Collection[str] = ()
    """The metrics that may only lack a value for this version."""

    def reading(self, metric: str) -> Reading | None:
        return Reading.of(self.values, metric, self.version)


@dataclass
class _Judgement:
    """A criterion that depends on a metric, with the comparable versions and how many of them it has received."""

    watch: TargetMetric | PlateauWatch
    versions: Sequence[int]
    received: int = 0


class Termination:
    """Applies the criteria for the end of a federation. `observed` are the metrics that earlier controllers recorded,
    oldest first. They do not include the version with which this controller started, because it is evaluated again."""

    def __init__(self, plan: Plan, observed: Iterable[Observed] = (), work: Work = one_round_each) -> None:
        self._work = work
        self.learners_take_turns = False
        """Whether the connected learners are only a sample, as in a simulation of a large population."""
        self.lead: Lead | None = None
        """The outcome of the latest evaluation's vote, if it had one."""
        self.accepted_missing_metric = ""
        """The description of a required metric that the run goes on without."""
        self._seen: dict[MetricSource, dict[int, Observed]] = {source: {} for source in MetricSource}
        self._comparisons = {source: Comparison() for source in MetricSource}
        self._metric_names: dict[MetricSource, set[str]] = {}
        self._evaluating_learners: set[str] = set()
        self.adopt(plan)
        for version_metrics in observed:
            self._record(version_metrics)

    def adopt(self, plan: Plan) -> None:
        """Apply a changed plan, also to all earlier metrics."""
        self._too_few = TooFewLearners(plan.min_learners, plan.too_few_learners)
        self._plan = plan
        self._judgements: dict[type, _Judgement] = {}
        self.relax(plan)

    def relax(self, plan: Plan) -> None:
        """Apply only the time limits of a changed plan. A time without enough learners goes on counting."""
        self._max_duration = plan.max_duration
        self._max_active = plan.max_active
        self._too_few = replace(self._too_few, minimum=plan.min_learners, seconds=plan.too_few_learners)

    def by_rounds(self, version: int) -> Conclusion | None:
        """Return a conclusion if the newest version is the last one. Round r creates version r."""
        plan = self._plan
        if version < plan.max_rounds:
            return None
        unit = "round" if plan.buffering is None else "version"
        return Conclusion(RunReason.MAX_ROUNDS_REACHED, f"all {plan.max_rounds} {unit}s are done")

    def by_time(self, started_at: float | None, now: float, active_seconds: float = 0.0) -> Conclusion | None:
        """Return a conclusion if a time limit has been reached. `started_at` is when the first round began, possibly
        with an earlier controller, or None before that."""
        duration, active = self._max_duration, self._max_active
        if duration is not None and started_at is not None and now - started_at >= duration:
            return Conclusion(RunReason.MAX_DURATION_REACHED, f"{duration:g} seconds have passed")
        if active is not None and active_seconds >= active:
            return Conclusion(RunReason.MAX_ACTIVE_TIME_REACHED, f"the run has been active for {active:g} seconds")
        return None

    def by_ready_learners(self, ready: Collection[str], now: float, awaited: Collection[str] = ()) -> Conclusion | None:
        """Return a conclusion if there have been too few learners for too long. Call this at every step."""
        return self._too_few.judge(ready, now, awaited)

    def by_votes(self) -> Conclusion | None:
        """Return a conclusion if the latest evaluation's vote completes a plateau."""
        plan = self._plan
        return plan.plateau.by_votes(self.lead, plan.voted_on, self._work) if plan.plateau and self.lead else None

    def panel_of(self, reports: Mapping[str, EvaluationReport]) -> Panel:
        """Return the panel of a version for which learners have sent these reports."""
        plan = self._plan
        if plan.evaluates_a_sample or self.learners_take_turns:
            return Panel.of_sample(reports, plan.group_sizes or {})
        gone = {name for name in self._evaluating_learners if name in plan.departed or not plan.is_member(name)}
        return Panel.of(reports, frozenset(gone), plan.criteria.values())

    @property
    def comparison(self) -> Comparison:
        """The comparison of the versions that learners have evaluated."""
        return self._comparisons[MetricSource.LEARNERS]

    def observe(self, observed: Observed) -> Conclusion | None:
        """Return a conclusion if the metrics end the federation. For each source, each version counts once, and only if
        it is newer than the previous ones and can be compared with them."""
        if not self._record(observed):
            return None
        missing = self._missing_metric(observed)
        if failure := self._unless_accepted(missing):
            return failure
        self.accepted_missing_metric = missing
        conclusions = [
            self._judge(watch, observed.version)
            for watch in self._new_watches()
            if watch.source is observed.source and observed.reading(watch.metric)
        ]
        return next(filter(None, conclusions), None)

    def _unless_accepted(self, problem: str) -> Conclusion | None:
        """Return the failure for a problem with a required metric, if there is one and the spec does not accept it."""
        if stop := check(Fault.TERMINATION_METRIC_MISSING, problem, self._plan.accept):
            return Conclusion(RunReason.TERMINATION_METRIC_MISSING, stop.message, complete=False, fault=stop.fault)
        return None

    def _missing_metric(self, observed: Observed) -> str:
        """Describe a required metric that a trained version lacks, and all earlier ones. Empty if there is none."""
        if observed.version == 0 or not observed.values:
            return ""
        reported = self._metric_names[observed.source]
        for path, metric in self._plan.required_metrics.get(observed.source, {}).items():
            if metric not in reported and metric not in observed.undefined:
                remedy = "check whether the sites' policies withhold it"
                if metric in CELL_METRICS:
                    remedy = (
                        "note that an external site reports it for each version only if it allows metricDetails, or "
                        "with privacy.secureAggregation.metrics Masked"
                    )
                elif is_loss(metric):
                    remedy += ". A site with few events sends its loss only with masks, or if it allows metricDetails"
                return (
                    f"{path} depends on {metric}, which {observed.source.lower()} do not report; choose one of "
                    f"{', '.join(sorted(reported))}, or {remedy}"
                )
        return ""

    @property
    def remark(self) -> str:
        """A remark if a metric that a criterion needs is missing in all reports so far, or if its bounds leave open
        whether the target is reached; empty otherwise."""
        for watch in self._new_watches():
            reported = self._metric_names.get(watch.source)
            # If a site has few events, the first loss is that of version 1.
            is_too_early = is_loss(watch.metric) and self._seen[watch.source].keys() == {0}
            if reported is not None and watch.metric not in reported and not is_too_early:
                names = ", ".join(metric_name(name, watch.source) for name in sorted(reported)) or "none"
                return (
                    f"termination depends on {metric_name(watch.metric, watch.source)}, which has not been "
                    f"reported; reported metrics: {names}"
                )
        if (target := self._plan.target) and (seen := self._seen[target.source]):
            reading = seen[max(seen)].reading(target.metric)
            if reading and target.may_be_met_by(reading) and not target.met_by(target.worst(reading)):
                return (
                    f"{target} may have been reached, but sites send only bounds of it; it is exact with "
                    "privacy.secureAggregation.metrics Masked, or if they allow metricDetails"
                )
        return ""

    def without_metrics(self, reports: Collection[EvaluationReport]) -> str:
        """Return a warning about reports without any metric, unless none is expected or earlier versions had some."""
        plan = self._plan
        has_figures = self._seen[MetricSource.LEARNERS] or self.lead
        if not reports or has_figures or any(report.may_follow for report in reports):
            return ""
        # An aggregator whose group has no held-out examples reports one example.
        has_examples = any(report.examples > 1 for report in reports)
        if plan.on_request or not (plan.criteria or (has_examples and not plan.evaluators)):
            return ""

        effect = f"{listed(plan.criteria)} cannot work" if plan.criteria else "nothing shows how good the model is"
        if not has_examples:
            remedy = "the learners need held-out examples"
        elif plan.masks_metrics:
            remedy = f"the policies of at least {plan.min_contributors} sites must list them in maskedMetrics"
        else:
            remedy = (
                f"a site withholds them if it holds out fewer than {MIN_EXAMPLES} examples or persons, or if its "
                "policy says so. To get their total, set privacy.secureAggregation.metrics to Masked in a new "
                "federation, and ask the sites whose policies withhold them to list them in maskedMetrics"
            )
        return f"no metrics have arrived from the learners, so {effect}; {remedy}"

    def by_lack_of_metrics(self, reports: Collection[EvaluationReport]) -> Conclusion | None:
        """Return a conclusion if the run needs metrics, and these reports without any are those of all learners."""
        plan = self._plan
        if plan.stops_without_metrics and plan.criteria and len(reports) >= plan.expected_learners:
            return self._unless_accepted(self.without_metrics(reports))
        return None

    def _record(self, observed: Observed) -> bool:
        """Keep a version's metrics if it is newer than the previous ones of its source, and return whether it is."""
        seen = self._seen[observed.source]
        if observed.version <= next(reversed(seen), -1):
            return False
        seen[observed.version] = observed
        self._comparisons[observed.source].add(observed.version, observed.panel)
        self._metric_names.setdefault(observed.source, set()).update(observed.values, bounded_names(observed.values))
        if observed.source is MetricSource.LEARNERS and not observed.panel.is_sample:
            self._evaluating_learners.update(observed.panel.sizes)
        return True

    def _new_watches(self) -> list[TargetMetric | PlateauWatch]:
        """Return the criteria that depend on a metric, in their initial state."""
        watches: list[TargetMetric | PlateauWatch] = []
        if self._plan.target is not None:
            watches.append(TargetMetric(self._plan.target, self._work))
        if self._plan.plateau is not None:
            watches.append(PlateauWatch(self._plan.plateau, self._work))
        return watches

    def _judge(self, watch: TargetMetric | PlateauWatch, newest: int) -> Conclusion | None:
        """Return a criterion's conclusion if the newest version is one of the comparable ones.

        The new `watch` takes over whenever other versions are compared than the last time.
        """
        versions = self._comparisons[watch.source].versions()
        if versions[-1] != newest:
            return None
        judgement = self._judgements.get(type(watch))
        if judgement is None or judgement.versions is not versions:
            judgement = self._judgements[type(watch)] = _Judgement(watch, versions)

        conclusion = None
        for version in versions[judgement.received :]:
            if reading := self._seen[watch.source][version].reading(watch.metric):
                conclusion = judgement.watch.observe(version, reading)
        judgement.received = len(versions)
        return conclusion
