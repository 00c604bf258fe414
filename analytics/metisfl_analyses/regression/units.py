"""Lets each site compare its columns with those of all sites, so that it notices another unit. Pure.

Sites send nothing for this. The moments are those of a model's first query, and sites get them only after the review
has found that no few rows or sites make them up.
"""

import math

import numpy as np

from metisfl.extensions.analysis import Arrays, Question, Rows
from metisfl.tables.rescaled import Comparison, share_of
from metisfl.tables.units import Spread
from metisfl_analyses.built_in import LARGEST_VALUE, Floats, significant
from metisfl_analyses.regression.description import Description

MOMENTS = "pooled_moments"
"""The key of the number of rows, and the mean and deviation of each numeric column of a model. The outcome is last."""


def pooled_moments(description: Description, totals: Arrays) -> Floats:
    """Return the array MOMENTS from the total of the description, with the shape (numeric columns, 3).

    The line of a column with only codes has zeros, because its moments would give the counts of the codes.
    """
    rows = int(totals["rows"])
    code_counts = [counts for column, counts in description.counts_of_levels(totals) if column.is_number]
    lines = []
    for counts, (total, squares) in zip(code_counts, totals["moments"], strict=True):
        mean = total / rows
        deviation = math.sqrt(max(squares / rows - mean**2, 0))
        lines.append((0, 0, 0) if counts.sum() == rows else (rows, mean, deviation))
    if description.model.has_events:
        events = share_of(int(totals["events"]), rows)
        lines.append((rows, significant(events.mean), significant(events.deviation)))
    return np.array(lines, np.float64).reshape(-1, 3)


def comparisons(
    description: Description, rows: Rows, question: Question
) -> tuple[dict[str, Comparison], list[Comparison]]:
    """Compare a site's terms, and its outcome, with the question's MOMENTS. Raises AnalysisError."""
    model = description.model
    reader = description.reader
    own = [(column.name, reader.values(rows, column.name)) for column in description.described if column.is_number]
    if model.has_events:
        own.append(("", 1.0 * (model.outcome(rows) != 0)))
    moments = question.checked(MOMENTS, (len(own), 3), -LARGEST_VALUE, 2 * LARGEST_VALUE).tolist()

    terms = {column.name for column in reader.variables}
    inputs = {}
    outcomes = []
    for (name, values), (count, mean, deviation) in zip(own, moments, strict=True):
        if count and len(values):
            comparison = Comparison.of(values, Spread(mean, deviation), int(count))
            if name in terms:
                inputs[name] = comparison
            elif name:
                outcomes.append(comparison)
            else:
                outcomes.append(comparison._replace(is_suspect=False))  # A share of events has no unit.
    return inputs, outcomes
