"""No result gives a planted person or site away, each rule is needed for that, and honest studies keep theirs."""

import math
from functools import partial

import numpy as np
import pytest

from metisfl.disclosure import sites, span, values
from metisfl.tables import statistics as shown
from metisfl_analyses.descriptive import result as baseline
from metisfl_analyses.regression import heterogeneity, performance, value_counts
from metisfl_analyses.regression.admit import RegressionAdmission
from metisfl_analyses.regression.result import RegressionResultBuilder
from metisfl_analyses.survival import curves
from metisfl_analyses.trees.forest import Forest
from tests.promises import studies
from tests.support.table_statistics import NUMBER, statistics

SEEDS = range(6)


def extreme_in_statistics(random):
    numbers = studies.extreme_values(random, 400)
    numbers[1:] += random.normal(0, 1e-3, 399)
    (column,) = statistics(NUMBER, *np.array_split(numbers, 3)).columns
    return studies.solves_extreme(numbers, column.mean, column.deviation)


def _with_outlier(random, count):
    """Skewed values, of which the first has a quarter to three quarters of the variance."""
    numbers = random.gamma(6, 18, count)
    numbers[0] = numbers.mean() + numbers.std() * np.sqrt(count * random.uniform(1 / 3, 3))
    return numbers


def _solves_outlier(numbers, mean, deviation):
    """Whether the moments give the first value to a reader who knows the others' spread, as from a histogram."""
    if mean is None:
        return False
    squares = len(numbers) * deviation**2 - np.square(numbers[1:] - mean).sum()
    return abs(mean + np.sqrt(max(squares, 0)) - numbers[0]) < 0.002 * numbers[0]


def outlier_in_statistics(random):
    numbers = _with_outlier(random, 3000)
    (column,) = statistics(NUMBER, *np.array_split(numbers, 3)).columns
    assert 0.7 < column.deviation / numbers.std() < 1.42  # It still scales the column.
    return _solves_outlier(numbers, column.mean, column.deviation)


def outlier_in_a_table(random):
    frame = studies.cohort(random)
    frame = frame.loc[frame.index.repeat(5)].reset_index(drop=True)
    frame["dose"] = numbers = _with_outlier(random, len(frame))
    cell = studies.run(frame, min_sites=3, type="Table", columns=["dose"]).characteristics[0].cells[0]
    return _solves_outlier(numbers, cell.mean, (cell.deviation or 0) * np.sqrt(1 - 1 / len(frame)))


READERS = (*studies.READERS, extreme_in_statistics, outlier_in_statistics, outlier_in_a_table)


def leaks(reader):
    return any(reader(np.random.default_rng(seed)) for seed in SEEDS)


@pytest.mark.parametrize("reader", READERS, ids=lambda each: each.__name__)
def test_no_secret_follows_from_a_result(reader):
    assert not leaks(reader)


def _exact_nodes(self, node, sums, rate, min_count):
    self.cover[-1, node], self.value[-1, node] = sums[2], -rate * sums[1] / (sums[2] + 1)


_REMOVED = [
    (span, "of_few_rows", lambda cells, *_: np.zeros(len(cells), bool), ["rare_cell", "twin_columns"]),
    (span, "of_few_rows", lambda cells, *_: np.zeros(len(cells), bool), ["rare_cell_of_an_interaction"]),
    (span, "of_few_rows", lambda cells, *_: np.zeros(len(cells), bool), ["rows_of_one_person"]),
    (heterogeneity, "_least", lambda _: 1, ["estimates_of_two_sites", "estimate_of_the_site_that_objects"]),
    (RegressionAdmission, "allows_own_estimates", lambda *_: True, ["events_at_a_consenting_site"]),
    (performance, "_FEW_RISKS", 0, ["events_in_a_bin_of_risks"]),
    (RegressionAdmission, "_small_cell", lambda *_: None, ["rare_events"]),
    (
        value_counts.ValueCounts,
        "withheld",
        lambda *_: set(),
        ["events_of_a_value", "events_of_one_site", "cell_of_two_columns"],
    ),
    (RegressionResultBuilder, "shows_events", lambda *_: True, ["further_events"]),
    (values, "exceptions", lambda *_: 0, ["extreme_in_a_table", "extreme_in_trees", "extreme_among_held_out_rows"]),
    (shown, "exceptions", lambda *_: 0, ["extreme_in_statistics"]),
    (values, "has_outlier", lambda *_, **__: False, ["outlier_in_a_table"]),
    (shown, "has_outlier", lambda *_: False, ["outlier_in_statistics"]),
    (values, "has_rare_value", lambda *_: False, ["third_value"]),
    (
        baseline,
        "hidden_parts",
        lambda counts, *_, **__: (counts > 0) & (counts < 11),
        ["small_count", "ward_as_a_value"],
    ),
    (baseline, "hidden_parts", lambda counts, *_, **__: counts < 0, ["small_count_in_a_total"]),
    (values, "may_show_rank", lambda *_: True, ["exception_as_a_median"]),
    (curves, "spaced", lambda _, places, __: sorted(places), ["events_between_times", "censored_between_times"]),
    (Forest, "_set", _exact_nodes, ["nodes_of_trees"]),
    (sites, "are_few", lambda total, _: total[0] < 0, ["ward_as_a_group", "ward_as_a_value", "ward_in_trees"]),
    (sites, "are_few", lambda total, _: total[0] < 0, ["constants_elsewhere", "missing_at_one_site"]),
    (values, "is_solvable", lambda _: False, ["dose_of_one_site"]),
    (sites, "direction_of_few", lambda *_: None, ["ward_as_a_term"]),
]


@pytest.mark.parametrize(("owner", "rule", "nothing", "readers"), _REMOVED, ids=[each[1] for each in _REMOVED])
def test_without_a_rule_its_readers_find_the_secret(monkeypatch, owner, rule, nothing, readers):
    monkeypatch.setattr(owner, rule, nothing)
    if rule == "exceptions":  # A single extreme value is an outlier, too.
        monkeypatch.setattr(owner, "has_outlier", lambda *_, **__: False)
    known = {each.__name__: each for each in READERS}
    assert [name for name in readers if leaks(known[name])] == readers


def test_without_the_rules_a_heavy_weight_shows_its_row(monkeypatch):
    monkeypatch.setattr(studies, "run", partial(studies.run, min_count=1))
    assert leaks(studies.one_heavy_weight)


@pytest.mark.parametrize("seed", SEEDS)
def test_honest_studies_keep_their_results(seed):
    assert not studies.stopped(seed)


@pytest.mark.parametrize("seed", SEEDS)
def test_a_skewed_column_keeps_its_moments(seed):
    numbers = np.random.default_rng(seed).lognormal(0, 1, 1000)
    (column,) = statistics(NUMBER, *np.array_split(numbers, 3)).columns
    assert (column.mean, column.deviation) == pytest.approx((numbers.mean(), numbers.std()))


@pytest.mark.parametrize("visits", [4, 8, 25])
def test_the_rows_of_one_person_do_not_hide_each_other(visits):
    heights = _with_outlier(np.random.default_rng(visits), 3000)
    table = NUMBER.model_copy(update={"min_count": 2 ** math.ceil(math.log2(10 * visits))})
    (column,) = statistics(table, *np.array_split(heights.repeat(visits), 3)).columns
    assert not _solves_outlier(heights, column.mean, column.deviation)
