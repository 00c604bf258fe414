"""Says which sites would have done better alone."""

from metisfl.api.documents import ValidationRow
from metisfl.display.formatting import printable
from metisfl.display.intervals import verdict
from metisfl.sites.gains import paired_gains
from metisfl.spec.best import baseline_criterion
from metisfl.text import listed, plural
from metisfl_driver.local.folder.run_folder import RunFolder
from metisfl_driver.local.results.record import RunRecord
from metisfl_reports.validation.view import FAVOURS_BASELINE, metric_names, with_site_labels


def with_gains(record: RunRecord, folder: RunFolder) -> RunRecord:
    """Add the paired gains of the learners on this machine to the record's validation. External sites keep theirs."""
    result = record.document.result
    gains = []
    for each in record.evaluations:
        if result and each.version == result.version and each.best_baseline_round is not None:
            intervals = paired_gains(folder.learner_state(each.learner), each.version, each.best_baseline_round)
            gains.append(ValidationRow.of(each.learner, each.examples, None, intervals))
    if result is None or not result.validations or not any(row.metrics for row in gains):
        return record
    of_learners, *others = result.validations
    result = result.model_copy(update={"validations": [of_learners.model_copy(update={"gains": gains}), *others]})
    return record.model_copy(update={"document": record.document.model_copy(update={"result": result})})


def _verdicts(gains: list[ValidationRow]) -> str:
    name = metric_names(gains)[0]
    sites: dict[str, list[str]] = {"better": [], "worse": [], "cannot tell": []}
    for row in gains:
        gain = row.metrics.get(name)
        sites[verdict(name, gain.lower, gain.upper) if gain else "cannot tell"].append(row.label)
    found = "; ".join(f"{word} at {listed(names)}" for word, names in sites.items() if names)
    return f"the result's {name} against training alone: {found}; {FAVOURS_BASELINE}"


def better_alone(record: RunRecord) -> str:
    """Return a line for the run's summary, or an empty text if no site has reported a local baseline."""
    if record.validations and record.validations[0].gains:
        return printable(_verdicts(with_site_labels(record.validations[0]).gains))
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
    names = record.document.sites
    sites = [names.get(learner, learner) for learner in is_better if is_better[learner]]
    count = f"a better {criterion.metric} at {len(sites)} of {plural(len(is_better), 'reporting site')}"
    if sites:
        count += f": {listed(sites)}"
    return f"{count}; each site's log says whether that can be chance" if record.validations else count
