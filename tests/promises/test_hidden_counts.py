"""Each small count of a published table has several possible values, whatever else that table prints."""

from collections import Counter, defaultdict
from itertools import product

import numpy as np
import pandas as pd
import pytest

from metisfl.api.analyses import AnalysesDocument
from metisfl_reports.publication import publication_of
from tests.promises.table_solver import possibilities, possible_counts, printed
from tests.support.analyses_in_memory import patients, run


@pytest.mark.parametrize("tables", [150, pytest.param(2000, marks=pytest.mark.slow)])
def test_a_solver_finds_several_values_for_each_hidden_count(tables):
    found = Counter(count for seed in range(tables) for count in possibilities(seed))
    print(f"{found.total()} hidden counts, by their number of possible values: {sorted(found.items())}")
    assert found.total() > tables
    assert min(found) > 1


def test_the_solver_finds_the_count_that_a_rounded_total_reveals():
    lines = [["36", "≈35", "≈75", "-"], ["0", "-", "-", "-"]]
    assert possible_counts(np.array([[36, 0], [37, 3]]), 1, lines, 11).tolist() == [[37, 3]]


def test_ranges_follow_from_the_exact_counts():
    line, missing = printed(np.array([[36, 0], [37, 3]]), 11)
    assert line[:3] == ["36 (100.0)", "30 to 39 (75.0 to 97.5)", "66 to 75 (86.8 to 98.7)"]
    assert missing[:3] == ["0 (0.0)", "-", "-"]


@pytest.mark.parametrize("size", [6, 7, 8, 11, 12, 17])
def test_a_reader_who_knows_the_rules_finds_several_values_too(size):
    """This reader publishes every group of one size, and compares the pages."""
    alike = defaultdict(list)
    for first, second in product(range(size + 1), repeat=2):
        if first + second <= size:
            counts = [first, second, size - first - second]
            alike[str(printed(np.array([counts]), 5))].append(counts)
    for groups in alike.values():
        assert not any(len(set(values)) == 1 and 0 < values[0] < 5 for values in zip(*groups, strict=True)), groups


def test_a_mean_does_not_tell_that_one_of_twelve_values_is_missing():
    ages = patients(12).age
    one, six = (run(pd.DataFrame({"age": ages.mask(ages.index < count)}), type="Table") for count in (1, 6))
    assert one == six


@pytest.mark.parametrize(
    "entry", [{"type": "Table", "columns": ["age"]}, {"type": "KaplanMeier", "time": "time", "event": "died"}]
)
def test_the_number_of_rows_does_not_depend_on_a_hidden_group(entry):
    frames = [patients(212)[: 202 + size].assign(arm=lambda each: pd.Categorical(each.index > 201)) for size in (1, 10)]
    one, ten = (run(frame, by="arm", **entry) for frame in frames)
    assert (one.rows, one.rounded_rows) == (None, ten.rounded_rows)
    model = run(frames[0], type="Glm", family="Gaussian", outcome="pressure", terms=["age"])
    assert publication_of(AnalysesDocument({"groups": one, "model": model})).left_out == ["model"]
