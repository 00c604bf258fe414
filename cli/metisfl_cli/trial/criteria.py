"""Compares the metrics that a study needs for its result, its end and its intervals with the sites' policies. Pure."""

from collections.abc import Iterator, Mapping
from typing import NamedTuple

from metisfl.metrics.pooled import CELL_METRICS
from metisfl.sites.policy import PolicySpec
from metisfl.spec import FederationSpec
from metisfl.spec.termination import MetricSource
from metisfl.text import listed
from metisfl_learner.privacy.rules import PolicyRules
from metisfl_learner.privacy.validation import metrics_behind

_KEEPS_CELLS = (
    "it keeps the counts behind {metric} to itself, so {paths} cannot work: choose loss, accuracy or auc, set "
    "privacy.secureAggregation.metrics to Masked, or ask the site to allow metricDetails"
)


class Withheld(NamedTuple):
    """A site withholds the metric of a criterion. `defeats_criterion` says that too few others send it."""

    site: str
    message: str
    defeats_criterion: bool


def withheld_metrics(spec: FederationSpec, policies: Mapping[str, PolicySpec]) -> Iterator[Withheld]:
    """Yield what the sites with these `policies` withhold. Other learners are assumed to send every metric."""
    if not spec.kind.facts.has_rounds:
        return
    for source, groups in (
        (MetricSource.LEARNERS, spec.training_groups),
        (MetricSource.EVALUATORS, spec.evaluator_groups),
    ):
        masking = spec.secure_aggregation if spec.masks_metrics and source is MetricSource.LEARNERS else None
        rules = {group.name: PolicyRules(policies[group.name]) for group in groups if group.name in policies}
        criteria = spec.criteria(source)
        for metric in dict.fromkeys(criteria.values()):
            paths = " and ".join(path for path in criteria if criteria[path] == metric)
            withholding = [site for site in rules if not rules[site].allows_metric(metric, masked=bool(masking))]
            senders = sum(group.size for group in groups if group.name not in withholding)
            defeats = senders < (masking.min_contributors if masking else 1)
            effect = "cannot work" if defeats else "will not consider its examples"
            for site in withholding:
                remedy = _remedy(spec, source, rules[site], metric)
                yield Withheld(site, f"its policy withholds {metric}, so {paths} {effect}: {remedy}", defeats)
            if metric in CELL_METRICS and not masking:
                for site in rules:
                    if site not in withholding and not policies[site].metric_details:
                        yield Withheld(site, _KEEPS_CELLS.format(metric=metric, paths=paths), defeats_criterion=True)


def withheld_intervals(spec: FederationSpec, policies: Mapping[str, PolicySpec]) -> Iterator[Withheld]:
    """Yield the sites whose policies allow intervals, but not all metrics behind those of a table's model."""
    table = spec.derived_table
    if table is None or table.event or not spec.kind.facts.has_rounds or spec.differential_privacy:
        return
    if (target := table.target_column) is None:
        return
    needed = list(metrics_behind(bool(target.values), has_scores=bool(target.values)))
    for site, policy in policies.items():
        is_masked = spec.masks_metrics or not policy.metric_details
        lacking = [metric for metric in needed if not PolicyRules(policy).allows_metric(metric, masked=is_masked)]
        if policy.intervals and lacking:
            message = (
                f"its policy withholds {listed(lacking)}, so the metrics of all sites will have no intervals: ask the "
                f"site to add that to its policy's {'maskedMetrics' if is_masked else 'metrics'}"
            )
            yield Withheld(site, message, defeats_criterion=False)


def _remedy(spec: FederationSpec, source: MetricSource, rules: PolicyRules, metric: str) -> str:
    request = f"ask the site to add {metric} to its policy's"
    if source is MetricSource.EVALUATORS or not spec.scheme.facts.masked:
        return f"{request} metrics"
    if spec.masks_metrics:
        return f"{request} maskedMetrics"
    setting = "set privacy.secureAggregation.metrics to Masked"
    return setting if rules.allows_metric(metric, masked=True) else f"{setting}, and {request} maskedMetrics"
