"""The paragraph on the method for a paper, from what the run has really done. Pure."""

from collections.abc import Iterator

import metisfl
from metisfl.api.documents import ValidationDocument
from metisfl.display.formatting import shape
from metisfl.display.held_out import held_out_text
from metisfl.display.training import local_training
from metisfl.metrics.intervals import OBSERVED_EXPECTED, SLOPE
from metisfl.spec.gradient_steps import LOCAL_TRAINING_KEPT, steps_of
from metisfl.text import listed, plural
from metisfl_driver.local.results.record import RunRecord


def methods_text(record: RunRecord) -> str:
    """Return the paragraph, or an empty text for a run without a validation."""
    validations = record.validations
    table = record.federation.spec.table
    planned = (table and table.subgroups) or []
    sentences = [*_training(record), *(text for each in validations for text in _examples(each, planned))]
    return " ".join([*sentences, *_statistics(validations), *record.faults.sentences]) + "\n" if validations else ""


def _training(record: RunRecord) -> Iterator[str]:
    document, spec = record.document, record.federation.spec
    release = f"MetisFL {record.versions.get('metisfl', metisfl.__version__)}"
    if not document.committed_rounds:
        yield f"A given model was validated with {release}, without training."
        return
    rounds = plural(document.committed_rounds, "round")
    yield f"The model was trained with {release} for {rounds} ({shape(record.federation, record.simulated_clients)})."
    kept_local = any(warning.message.startswith(LOCAL_TRAINING_KEPT) for warning in record.warnings)
    steps = None if kept_local else steps_of(spec)
    if steps is None or steps.local_rounds:
        yield f"The sites trained locally ({local_training(spec)})."
    if steps and document.committed_rounds > steps.local_rounds:
        last = min(document.committed_rounds, steps.last_round or document.committed_rounds)
        yield (
            f"Each of the rounds {steps.local_rounds + 1} to {last} was one step of the optimiser SOAP with the mean "
            "of the sites' gradients, without local training."
        )
    if document.trained_on:
        yield f"The training used {document.trained_on}."
    if spec.scheme.facts.masked:
        yield "The sites' updates were added up with secure aggregation."
    if held_out := held_out_text(spec):
        yield f"Examples were held out {held_out.partition(', so ')[0]}."
    best = document.best
    if best is not None and best.version == document.result_version:
        yield (
            f"The reported model is that of round {best.version}, which was chosen by its {best.metric} on the "
            f"held-out examples of the {best.source.lower()}, so its metrics on these are slightly optimistic."
        )
    else:
        yield "The reported model is that of the last round."


def _examples(validation: ValidationDocument, planned_subgroups: list[str]) -> Iterator[str]:
    examples = plural(validation.examples, "example")
    if validation.persons:
        examples += f" of {plural(validation.persons, 'person')}"
    if validation.overall and validation.overall.events:
        examples += f", with {plural(validation.overall.events, 'event')},"
    kind = "took no part in the training" if validation.source == "Evaluators" else "held them out"
    yield f"It was evaluated on {examples} at {plural(validation.site_count, 'site')} that {kind}."
    if columns := list(dict.fromkeys(str(row.column) for row in validation.subgroups)):
        yield f"There, subgroups were formed by {listed(columns, len(columns))}."
    if withheld := [column for column in planned_subgroups if column not in columns]:
        yield f"Subgroups by {listed(withheld, len(withheld))} were planned, but could not be reported there."


def _statistics(validations: list[ValidationDocument]) -> Iterator[str]:
    rows = [row for each in validations for row in (each.overall, *each.sites) if row]
    names = {name.partition("/")[0] for row in rows for name in row.metrics}
    unit = "person" if any(each.has_persons for each in validations) else "example"
    if any(each.overall for each in validations):
        yield "The metrics of all sites were computed from the totals of their sums, without pooling any rows."
    if names:
        yield f"The 95 % confidence intervals use sandwich variances by {unit} and Student's t."
    if "accuracy" in names:
        yield "Those of proportions were computed on the logit scale, and the most probable class was predicted."
    if "auc" in names:
        yield f"The AUC has {'Obuchowski' if unit == 'person' else 'DeLong'}'s variance, also on the logit scale."
    if any(len(each.classes) > 2 for each in validations) and names - {"accuracy"}:
        yield (
            "Each class was compared with all others. Apart from the accuracy and the log loss, a metric of all "
            "classes is the unweighted mean of theirs, and its variance includes their covariances."
        )
    if SLOPE in names:
        yield "The calibration slope is that of a logistic regression of the outcome on the logit of the risk."
    if OBSERVED_EXPECTED in names:
        yield "The interval of the ratio of observed to expected events was computed on the log scale."
    if "rmse" in names:
        yield "The intervals of the RMSE, the MAE and 1 - R² were computed on the log scale."
    if any(each.net_benefits for each in validations):
        yield "Clinical utility was assessed by the net benefit in a decision curve."
    if compared := sum(bool(row.metrics) for each in validations for row in each.gains):
        yield (
            f"At {plural(compared, 'training site')}, the model was compared with one trained on that site's data "
            "alone, by paired differences; that model's round was chosen on the same examples, which favours it."
        )
    least = max(each.min_count for each in validations)
    yield f"Results were merged or withheld where they would have revealed a count below {least}."
