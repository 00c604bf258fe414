"""Exact sums, and the statistics that follow from them, against NumPy on all rows."""

import random
from functools import partial
from pathlib import Path

import numpy as np
import pytest
from click.testing import CliRunner

from metisfl import logs
from metisfl.api.statistics import StatisticsDocument
from metisfl.disclosure.persons import histogram, least_rows
from metisfl.spec.table import MAX_COLUMNS, TableSpec
from metisfl.tables.counted import Counted
from metisfl.tables.kept_scaling import with_scaling_of
from metisfl.tables.preparation import Preparation, rescaled_columns
from metisfl.tables.questions import Grid, Histograms, Moments, Ranges
from metisfl.wire.limits import MAX_MESSAGE_BYTES
from metisfl.wire.sums import MAX_COUNT, MAX_WIDE, Shape, SumError, Summands, signed_words
from metisfl_cli.main import main
from metisfl_driver.display.statistics import statistics_lines
from metisfl_learner.tables.site_rows import SiteRows
from metisfl_learner.tables.split import TableSplit
from metisfl_learner.tables.splitting import Share
from metisfl_reader.reading import TableRows
from tests.support.table_statistics import NUMBER, statistics, total_of

CATEGORY = TableSpec.model_validate({"columns": [{"name": "n", "type": "Category", "values": list("abcde")}]})


@pytest.mark.parametrize("typos", [3, 60])
@pytest.mark.parametrize("factor", [1e3, -1e9])
@pytest.mark.parametrize("digits", [2, 9])
def test_a_few_extreme_values_blur_neither_quantiles_nor_bins(typos: int, factor: float, digits: int) -> None:
    values = np.random.default_rng(typos).normal(7.38, 0.05, 3000).round(digits)
    values[:typos] *= factor
    (column,) = statistics(NUMBER, *np.array_split(values, 3)).columns
    expected = {str(percent): np.percentile(values, percent) for percent in (5, 25, 50, 75, 95)}
    assert column.quantiles == pytest.approx(expected, abs=0.003)
    counts = [each.count for each in column.histogram]
    assert (sum(counts), min(filter(None, counts)) >= 11, max(counts) < 1000) == (3000, True, True)
    assert column.rounded or typos > 10


def test_a_thousand_learners_add_wide_numbers_exactly() -> None:
    chance = random.Random(0)
    numbers = [(-1, MAX_WIDE // 1000, chance.randrange(-MAX_WIDE, MAX_WIDE) // 1000) for _ in range(1000)]
    total = total_of([Summands(each, np.array([1 << 20])) for each in numbers], Shape(3, 1))
    assert (total.wide, total.counts.tolist()) == (tuple(map(sum, zip(*numbers, strict=True))), [1000 << 20])
    assert Summands.from_bytes(total.words().tobytes(), Shape(3, 1)).wide == total.wide


def test_overflow_and_left_over_masks_are_refused() -> None:
    for wide, count in ((MAX_WIDE, 0), (0, MAX_COUNT), (0, -1)):
        with pytest.raises(SumError, match="too large"):
            Summands((wide,), np.array([count])).words()
    with pytest.raises(SumError, match="a mask was left over"):
        Summands.of(signed_words(np.random.default_rng(0).bytes(80), Shape(1, 0)), Shape(1, 0), 1000)
    with pytest.raises(SumError, match="tables have 4294967296 rows"):
        Moments().totals(NUMBER, Summands((1 << 32, 0, 0), np.zeros(4, np.int64)))


def test_the_largest_table_fits_into_a_message() -> None:
    table = TableSpec.model_validate({"columns": [{"name": f"c{n}"} for n in range(MAX_COLUMNS)]})
    question = Histograms(grids={column.name: Grid(centre=0, width=1) for column in table.columns})
    ranges = Ranges(ranges={column.name: [(0, 1)] * 5 for column in table.columns})
    assert 4 * max(question.shape(table).words, ranges.shape(table).words) < MAX_MESSAGE_BYTES - 1000


@pytest.mark.parametrize(("centre", "width"), [(0, 1), (-5e-12, 1e-13), (1.7e9, 3), (1.7e18, 1e12), (0, 1e22)])
def test_moments_and_quantiles_are_those_of_all_rows(centre: float, width: float) -> None:
    chance = np.random.default_rng(0)
    sites = [centre + width * (shift + chance.lognormal(size=size)) for shift, size in ((0, 4000), (3, 700), (-2, 30))]
    everything = np.concatenate(sites)
    (column,) = statistics(NUMBER, *sites).columns
    assert column.mean == pytest.approx(everything.mean(), rel=1e-12, abs=0)
    assert column.deviation == pytest.approx(everything.std(), rel=1e-7, abs=0)
    assert len(column.quantiles) == 5
    for percent, value in column.quantiles.items():
        assert abs(value - np.percentile(everything, int(percent))) < 0.02 * everything.std()
    edges = [-np.inf, *(each.upper for each in column.histogram[:-1]), np.inf]
    assert [each.count for each in column.histogram] == np.histogram(everything, edges)[0].tolist()


def test_quantiles_of_counts_are_whole_numbers() -> None:
    visits = np.random.default_rng(0).poisson(2, 600).astype(np.float64)
    (column,) = statistics(NUMBER, visits).columns
    assert list(column.quantiles.values()) == np.percentile(visits, [5, 25, 50, 75, 95], method="inverted_cdf").tolist()


@pytest.mark.extended
@pytest.mark.parametrize("seed", range(30))
def test_quantiles_are_within_the_bounds_and_exact_if_enough_rows_share_them(seed: int) -> None:
    chance = np.random.default_rng(seed)
    size, scale = int(chance.integers(250, 4000)), 10.0 ** chance.integers(-6, 6)
    values = scale * chance.lognormal(0, chance.choice([0.1, 1, 3]), size).round(seed % 4)
    for value in (0, *chance.choice(values, 2)):
        values[chance.random(size) < chance.choice([0.02, 0.3, 0.8])] = value
    values[:2] = np.median(values) * (1 + 1e-7), scale * 1e-9
    table = TableSpec.model_validate({"columns": [{"name": "n", "min": "0"}]})
    (column,) = statistics(table, *np.array_split(values, 20)).columns
    assert len(column.quantiles) == 5
    for percent, found in column.quantiles.items():
        expected = np.sort(values)[-(-size * int(percent) // 100) - 1]
        assert found >= 0
        assert abs(found - expected) <= (0 if (values == expected).sum() >= 11 else 0.04 * values.std())


@pytest.mark.extended
@pytest.mark.parametrize("seed", range(30))
def test_every_small_number_of_missing_values_fits_the_mean(seed: int) -> None:
    chance = np.random.default_rng(seed)
    size, missing, unit = int(chance.integers(100, 3000)), int(chance.integers(1, 11)), [1, 0.1, 250][seed % 3]
    values = unit * chance.integers(0, chance.choice([2, 5, 70, 300]), size).astype(np.float64)
    document = statistics(NUMBER, np.append(values, [np.nan] * missing))
    (column,) = document.columns
    assert "rounded, to hide a small count: n" in "".join(statistics_lines(document))
    assert (column.mean, column.deviation) == pytest.approx((values.mean(), values.std()), abs=30 * values.std() / size)
    for count in range(document.rows - 10, document.rows):
        # A column with this count, whose sum is the closest possible one, is shown with the same mean.
        other = np.resize(values, count)
        units = round((column.mean * count - other.sum()) / unit)
        movable = np.flatnonzero(other < values.max() if units > 0 else other > 0)[: abs(units)]
        other[movable] += np.sign(units) * unit
        other = unit * (other / unit).round()
        assert statistics(NUMBER, np.append(other, [np.nan] * (document.rows - count))).columns[0].mean == column.mean


def test_neither_edges_nor_quantiles_depend_on_the_digits_of_the_mean() -> None:
    ages = np.random.default_rng(0).integers(20, 90, 500).astype(np.float64)
    (one,), (other,) = (statistics(NUMBER, np.append(ages[: 500 - n], [np.nan] * n)).columns for n in (3, 4))
    assert [each.upper for each in one.histogram] == [each.upper for each in other.histogram]
    assert all(value == round(value) for value in one.quantiles.values())


def test_a_few_exceptions_from_one_value_do_not_follow_from_the_mean() -> None:
    found = {statistics(NUMBER, [0.0] * (500 - ones) + [1.0] * ones).to_json() for ones in range(1, 11)}
    assert len(found) == 1
    (column,) = statistics(NUMBER, [0.0] * 499 + [83_412.0]).columns
    assert (column.mean, column.deviation, column.rounded) == (0, 10_000, True)
    assert statistics(NUMBER, [0.0] * 489 + [1.0] * 11).columns[0].mean == pytest.approx(11 / 500)


def test_min_count_applies_to_persons() -> None:
    for persons, count in ((10, 0), (11, 2000)):
        counted = Counted(NUMBER, {"n": np.ones(2000)}, np.arange(2000), np.arange(2000) * persons // 2000)
        assert (counted.size, len(counted.values("n"))) == (count, count)


def test_a_constant_column_is_not_magnified() -> None:
    document = statistics(NUMBER, [0.1] * 33, [0.1] * 170)
    assert Preparation.of(NUMBER, document).numbers["n"].scale == 1
    assert set(document.columns[0].quantiles.values()) == {0.1}


@pytest.mark.parametrize("seed", range(40))
def test_no_small_count_is_shown_or_follows_from_the_total(seed: int) -> None:
    chance = np.random.default_rng(seed)
    size, missing = int(chance.integers(11, 300)), int(chance.choice([0, 1, 10, 11]))
    numbers = np.append(chance.pareto(1.5, size).round(seed % 3), [np.nan] * missing)
    codes = np.append(chance.choice(5, size, p=chance.dirichlet([0.4] * 5)), [-1] * missing).astype(np.int32)
    for document in (statistics(NUMBER, numbers), statistics(CATEGORY, codes)):
        (column,) = document.columns
        counts = [*(each.count for each in (*column.histogram, *column.categories)), column.missing or 0]
        assert all(count == 0 or count >= 11 for count in counts)
        assert sum(counts) == document.rows
        assert (column.count is None) == (0 < missing < 11)
        assert "n" in "".join(statistics_lines(document))
    for each in column.categories:
        members = ["abcde".index(value) for value in each.values] + [-1] * each.includes_missing
        assert each.count == np.isin(codes, members).sum()


def test_the_command_names_a_folder_without_a_run_and_merged_values(tmp_path: Path) -> None:
    result = CliRunner().invoke(main, ["statistics", str(tmp_path)])
    assert (result.exit_code, "nor the folder or archive of a run" in result.output) == (1, True)
    lines = list(statistics_lines(statistics(CATEGORY, np.array([0] * 40 + [1] * 9 + [2] * 2 + [-1], np.int32))))
    assert [line.split() for line in lines[2:]] == [
        ["n", "(missing:", "<11)"],
        ["a", "40", "█" * 20],
        ["d", "0"],
        ["e", "0"],
        ["b", "or", "c", "or", "missing", "12", "█" * 6],
    ]


def test_a_learner_with_few_values_adds_nothing() -> None:
    document = statistics(NUMBER, np.arange(20.0), [1000.0] * 10)
    (column,) = document.columns
    assert (document.rows, column.learners, column.count, column.mean) == (20, 1, 20, 9.5)
    with pytest.raises(ValueError, match="column 'n' cannot be scaled"):
        Preparation.of(NUMBER, statistics(NUMBER, [1.0] * 10))


def test_preparations_are_similar_unless_their_scaling_differs() -> None:
    sites = (np.arange(100.0), np.arange(101.0), np.arange(100.0) + 20)
    one, near, far = (Preparation.of(NUMBER, statistics(NUMBER, site)).to_json() for site in sites)
    assert (len(rescaled_columns(one, near)), len(rescaled_columns(one, far))) == (0, 1)


@pytest.mark.parametrize("factor", [1, 10, 0.1])
@pytest.mark.parametrize("skewed", [False, True])
def test_a_site_with_another_unit_is_told(factor: float, skewed: bool, caplog: pytest.LogCaptureFixture) -> None:
    chance = np.random.default_rng(0)
    draw = partial(chance.lognormal, 2, 0.7) if skewed else partial(chance.normal, 14, 3.5)
    sites = {name: draw(size) for name, size in (("a", 230), ("b", 140), ("c", 90))}
    sites["b"] *= factor
    document = statistics(NUMBER, *sites.values())
    for name, values in sites.items():
        rows = TableRows(name, {"n": values}, np.arange(len(values)), np.zeros(len(values), np.uint64))
        SiteRows(NUMBER, TableSplit.of(rows, NUMBER, Share(0, 0)), logs.logger("test")).compare(document)
    assert [record.getMessage()[:13] for record in caplog.records] == ["b: column 'n'"] * (factor != 1)


def test_a_site_compares_itself_with_the_current_rows_if_an_earlier_scaling_is_kept() -> None:
    chance = np.random.default_rng(0)
    trained = Preparation.of(NUMBER, statistics(NUMBER, chance.normal(20, 11, 1000)))
    large, small = chance.normal(26, 11, 900), chance.normal(26, 11, 100)
    document = statistics(NUMBER, large, small)
    for _ in ("the controller", "that of a group"):
        document = StatisticsDocument.model_validate_json(with_scaling_of(trained, NUMBER, document).for_learners())
    assert Preparation.of(NUMBER, document).numbers == trained.numbers

    rows = TableRows("large", {"n": large}, np.arange(900), np.zeros(900, np.uint64))
    site = SiteRows(NUMBER, TableSplit.of(rows, NUMBER, Share(0, 0)), logs.logger("test"))
    assert site.compare(document) == []
    assert site.inputs_and_outcomes(document)[0]["n"].others[:2] == pytest.approx((small.mean(), small.std()))


def test_the_printed_histogram_has_the_values_at_both_ends():
    *_, row = statistics_lines(statistics(NUMBER, np.repeat([0.0, 1.0, 2.0], [450, 150, 150])))
    low, middle, high = row[-20:].split()
    assert (max(low), max(middle) < "█", max(high) < "█") == ("█", True, True)


@pytest.mark.parametrize(("centre", "width"), [(0, 1), (48, 16), (1e9, 2**-6), (1e15, 1), (0, 2.0**-70)])
def test_a_value_is_counted_in_the_cell_between_whose_edges_it_lies(centre, width):
    grid = Grid(centre=centre, width=width)
    edges, spread = grid.edges, centre + width * np.random.default_rng(0).standard_cauchy(50_000)
    values = np.concatenate([edges, np.nextafter(edges, -np.inf), np.nextafter(edges, np.inf), spread, [-1e30, 1e30]])
    expected = np.bincount(np.digitize(values, edges), minlength=len(edges) + 1)
    np.testing.assert_array_equal(grid.count(np.sort(values)), expected)


@pytest.mark.parametrize("min_count", [1, 2, 11, 50])
def test_the_least_rows_are_more_than_any_few_persons_have(min_count: int) -> None:
    for chance in map(np.random.default_rng, range(30)):
        sites = [chance.geometric(chance.uniform(0.01, 1), 30) for _ in range(3)]
        counts = np.sum([histogram(np.repeat(np.arange(30), each)) for each in sites], axis=0)
        most = np.sort(np.concatenate(sites))[::-1][: min_count - 1].sum()
        assert most < least_rows(counts, min_count) <= max(2.4 * most, min_count)
