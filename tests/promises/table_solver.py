"""Enumerates the counts that fit everything that a published table prints. It shares no code with the rules."""

from itertools import combinations

import numpy as np
import pandas as pd

from metisfl.api.analyses import AnalysesDocument
from metisfl_reports.publication import publication_of
from tests.support.analyses_in_memory import run


def drawn_counts(seed):
    """Return a minCount, and counts of shape (groups, values) of which many are near its limits."""
    random = np.random.default_rng(seed)
    limit = int(random.choice([5, 11, 11]))
    shape = random.integers(1, 4), random.integers(2, 5)
    near_limits = random.choice([0, 1, 1, 2, 3, limit - 2, limit - 1, limit - 1, limit, limit + 1], shape)
    counts = np.where(random.random(shape) < 0.4, near_limits, random.integers(limit, 70, shape))
    counts[counts.sum(axis=1) < limit, 0] += limit
    return limit, counts


def printed(counts, limit):
    """Return the texts of each line of the published table. The last of `counts` are missing values."""
    groups, values = counts.shape
    group, value = np.divmod(np.repeat(np.arange(counts.size), counts.ravel()), values)
    column = pd.Categorical.from_codes(np.where(value == values - 1, -1, value), range(max(values - 1, 2)))
    frame = pd.DataFrame({"arm": pd.Categorical(group), "x": column})
    result = run(frame, limit, type="Table", by="arm" if groups > 1 else None, columns=["x"])
    table = publication_of(AnalysesDocument({"it": result})).analysis_views["it"].blocks[0]
    lines = {row.cells[0]: row.cells[1:] for row in table.rows[1:]}
    return [lines.get(name, ["0"] * groups) for name in (*map(str, range(values - 1)), "missing")]


def possible_counts(counts, group, lines, limit):
    """Return all counts of a group that fit the lines, for a reader who even knows the `counts` of all other groups."""
    sizes = counts.sum(axis=1)
    candidates = _of_group([line[group] for line in lines], sizes[group], limit)
    tables = np.tile(counts, (len(candidates), 1, 1))
    tables[:, group] = candidates
    for index, line in enumerate(lines):
        if len(line) > len(sizes):
            total, difference = line[-2:]
            cells = tables[:, :, index]
            fits = _is_count(cells.sum(axis=1), total, sum(sizes))
            tables = tables[fits & _is_within(_difference(cells / sizes), difference, 0.005)]
    return tables[:, group]


def _of_group(texts, size, limit):
    """The reader knows that zeros are shown, that inexact counts are large, and that those beside them are small."""
    is_inexact = ["≈" in text or " to " in text for text in texts]
    counts = np.arange(size + 1)
    candidates = []
    for text, inexact in zip(texts, is_inexact, strict=True):
        if text == "-":
            candidates.append(counts[1:limit] if any(is_inexact) else counts[1:])
        else:
            candidates.append(counts[_is_count(counts, text, size) & (counts >= limit * inexact)])
    last = candidates.pop()
    others = np.stack(np.meshgrid(*candidates), axis=-1).reshape(-1, len(candidates))
    rest = size - others.sum(axis=1)
    return np.column_stack([others, rest])[np.isin(rest, last)]


def _is_count(counts, text, size):
    count, _, percent = text.removesuffix(")").partition(" (")
    return _is_within(counts, count.lstrip("≈"), 2 * ("≈" in count)) & _is_within(100.0 * counts / size, percent, 0.05)


def _is_within(values, text, rounding):
    if text in ("", "-", "∞"):
        return np.ones(len(values), bool)
    ends = [float(end) for end in text.split(" to ")]
    margin = 1e-9 + rounding * (len(ends) == 1)
    return (values >= ends[0] - margin) & (values <= ends[-1] + margin)


def _difference(shares):
    pairs = combinations(shares.T, 2)
    return np.max([abs(p - q) / np.sqrt((p * (1 - p) + q * (1 - q)) / 2 + 1e-30) for p, q in pairs], axis=0)


def possibilities(seed):
    """Yield how many values are possible for each small count of a drawn table."""
    limit, counts = drawn_counts(seed)
    lines = printed(counts, limit)
    for group, true in enumerate(counts):
        possible = possible_counts(counts, group, lines, limit)
        assert (possible == true).all(axis=1).any(), f"seed {seed}: the true counts do not fit the table"
        yield from (len(np.unique(values)) for values in possible.T[(true > 0) & (true < limit)])
