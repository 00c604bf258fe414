"""Says which sites would have done better alone. Pure."""

from __future__ import annotations

from metisfl.spec.best import baseline_criterion
from metisfl.text import listed, plural
from metisfl_driver.local.results.record import RunRecord


def better_alone(record: RunRecord) -> str:
    """Return a line for the run's summary, or an empty text if no site has reported a local baseline."""
    of_result = [each for each in record.evaluations if each.version == record.document.result_version]
    baselines = [(each, each.best_baseline) for each in of_result if each.best_baseline]
    if not baselines:
        return ""
    criterion = baseline_criterion(record.federation.spec.best)
    is_better = {
        each.learner: criterion.cost(alone) < criterion.cost(each.metrics)
        for each, alone in baselines
        if criterion.metric in alone and criterion.metric in each.metrics
    }
    if not is_better:
        return ""
    sites = [site for site in is_better if is_better[site]]
    count = f"a better {criterion.metric} at {len(sites)} of {plural(len(is_better), 'reporting site')}"
    return f"{count}: {listed(sites)}" if sites else count
