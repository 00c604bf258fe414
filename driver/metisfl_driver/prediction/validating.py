"""Collects a model's answers to labelled examples, and validates them for `evaluate`. Pure."""

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple

import numpy as np

from metisfl.api.documents import ValidationDocument
from metisfl.metrics.paired import pseudo_values
from metisfl.metrics.validation import SITES, SIZES, Floats, Outcomes, validation_sums, with_merged_subgroups
from metisfl.spec.derived import MAX_SUBGROUPS
from metisfl_driver.prediction import PredictionError
from metisfl_driver.prediction.models import DIGEST, PERSON, Batch, Description, subgroup_key
from metisfl_reports.validation.building import validation_of
from metisfl_reports.validation.subgroups import merged_by_persons, merged_by_sites

_MOST_CLASSES_FOR_AUC = 32
"""The AUC needs all probabilities in memory."""

_SMALLEST_PROBABILITY = float(np.finfo(np.float32).eps)
"""Keeps the log loss finite, as scikit-learn does."""


class Answered(NamedTuple):
    outcomes: Outcomes
    losses: Floats
    """One number for each example, whose mean is the log loss or the RMSE."""

    subgroups: Mapping[str, Sequence[str]]
    """Each example's value, by column."""

    digests: Sequence[int] = ()
    """The digest of each row of a table, if it was asked for."""


def answered(batches: Iterable[Batch], classes: int, by: Sequence[str] = ()) -> Answered:
    """Collect at least one labelled batch. `classes` is 0 for a regression."""
    targets, predicted, risks, of_true_class = [], [], [], []
    texts: dict[str, list[str]] = {key: [] for key in (PERSON, *map(subgroup_key, by))}
    digests: list[int] = []
    for batch in batches:
        digests += batch.identifiers.get(DIGEST, ())
        assert batch.targets is not None
        targets.append(batch.targets)
        predicted.append(batch.predicted if classes else batch.outputs.astype(np.float64))
        if classes:
            of_true_class.append(batch.outputs[np.arange(len(batch.targets)), batch.targets])
        if 0 < classes <= _MOST_CLASSES_FOR_AUC:
            risks.append(batch.outputs)
        for key, column in texts.items():
            column.extend(batch.identifiers.get(key, ()))

    outcomes = Outcomes(np.concatenate(targets), np.concatenate(predicted), classes)
    if risks:
        of_columns = np.concatenate(risks, dtype=np.float64)[:, outcomes.columns].clip(0, 1)
        with np.errstate(divide="ignore"):
            outcomes = replace(outcomes, logits=np.log(of_columns) - np.log1p(-of_columns))
    if texts[PERSON]:
        # A row without a name is a person of its own.
        names = [name.strip().casefold() or f"\n{row}" for row, name in enumerate(texts[PERSON])]
        outcomes = replace(outcomes, persons=np.unique(names, return_inverse=True)[1])
    losses = _losses(np.concatenate(of_true_class if classes else predicted, dtype=np.float64), outcomes)
    return Answered(outcomes, losses, {column: texts[subgroup_key(column)] for column in by}, digests)


def shuffled_losses(batches: Iterable[Batch], intact: Outcomes) -> Iterator[tuple[str, Floats]]:
    """Yield each input that was shuffled in these batches, with the `Answered.losses` of the rows of `intact`."""
    values: dict[str, Floats] = defaultdict(lambda: np.empty(len(intact.targets)))
    counts: Counter[str] = Counter()
    for batch in batches:
        outputs, start = batch.outputs, counts[batch.shuffled]
        rows = slice(start, start + len(outputs))
        counts[batch.shuffled] = rows.stop
        if rows.stop > len(intact.targets):
            break
        values[batch.shuffled][rows] = (
            outputs[np.arange(len(outputs)), intact.targets[rows]] if intact.classes else outputs
        )
    if set(counts.values()) != {len(intact.targets)}:
        raise PredictionError("the table has changed while it was read; repeat the command")
    for name, each in values.items():
        yield name, _losses(each, intact)


def _losses(values: Floats, outcomes: Outcomes) -> Floats:
    """Return the losses, given the probabilities of the true classes, or the predicted numbers."""
    if outcomes.classes:
        return -np.log(values.clip(_SMALLEST_PROBABILITY, 1))
    return pseudo_values(replace(outcomes, predicted=values))["rmse"]


def validation_of_file(answers: Answered, model: Description) -> ValidationDocument:
    """Raises PredictionError for too many subgroups."""
    values: list[tuple[str, str]] = []
    members = []
    for column, texts in answers.subgroups.items():
        labels, codes = np.unique(texts, return_inverse=True)
        values += [(column, label or "missing") for label in labels.tolist()]
        if len(values) > MAX_SUBGROUPS:
            raise PredictionError(f"subgroups can have {MAX_SUBGROUPS} values in all, and '{column}' has {len(labels)}")
        members.append(codes[:, None] == np.arange(len(labels)))
    document = ValidationDocument(
        source="File",
        examples=len(answers.losses),
        site_count=1,
        has_persons=answers.outcomes.persons is not None,
        min_count=model.min_count,
        classes=list(model.classes),
    )
    sums = validation_sums(replace(answers.outcomes, subgroups=np.hstack(members) if members else None))
    if not sums:
        return document
    grouping = (
        merged_by_persons(merged_by_sites(values, sums[SITES], 1), sums[SIZES], model.min_count) if values else []
    )
    return validation_of(document, with_merged_subgroups(sums, grouping), values, grouping, is_own_data=True)
