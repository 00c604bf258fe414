"""No result gives a planted person or site away, each rule is needed for that, and honest studies keep theirs."""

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


def leaks(reader):
    return any(reader(np.random.default_rng(seed)) for seed in SEEDS)


@pytest.mark.parametrize("reader", [*studies.READERS, extreme_in_statistics], ids=lambda each: each.__name__)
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
    known = {each.__name__: each for each in (*studies.READERS, extreme_in_statistics)}
    assert [name for name in readers if leaks(known[name])] == readers


def test_without_the_rules_a_heavy_weight_shows_its_row(monkeypatch):
    monkeypatch.setattr(studies, "run", partial(studies.run, min_count=1))
    assert leaks(studies.one_heavy_weight)


@pytest.mark.parametrize("seed", SEEDS)
def test_honest_studies_keep_their_results(seed):
    assert not studies.stopped(seed)
