"""The shortcuts for large tables give what the plain ways give."""

from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
import pytest

from metisfl.spec.table import TableSpec
from metisfl.tables import preparation, threads
from metisfl.tables.counted import Counted
from metisfl.tables.questions import CELLS, Grid, Histograms, Moments, Ranges
from metisfl_learner.exits import FaultError
from metisfl_reader import delimited, digests
from metisfl_reader.cells import Cells, plain_numbers
from tests.unit.learner.tables.sites import accepting, category, context_for, read, text_file

pytestmark = pytest.mark.extended

MARKERS = ["", "NA", "-99"]
TEXTS = [*MARKERS, "0", "-0.0", "1.5", "+2", "1e3", "1234", "1.234", ".5", "nan", "inf", "1e999", "0.30000000000000004"]
INVALID = [" 1", "1,5", "n/a", "0x10", "１"]


def random_column(chance, texts):
    """In chunks, of which some are empty or begin within their buffers."""
    kind = [pa.string(), pa.large_string()][chance.integers(2)]
    chunks = [pa.array(chance.choice(texts, chance.integers(20)).tolist(), kind) for _ in range(chance.integers(4))]
    chunks = [each[chance.integers(3) :] for each in chunks]
    return chunks[0] if len(chunks) == 1 else pa.chunked_array(chunks, kind)


@pytest.mark.parametrize("seed", range(5))
def test_numbers_are_those_of_a_cast(seed):
    chance = np.random.default_rng(seed)
    for _ in range(100):
        texts = random_column(chance, [*TEXTS, None, *chance.choice(INVALID, chance.integers(2))])
        try:
            expected = pc.cast(
                pa.array([None if t in MARKERS else t for t in texts.to_pylist()], pa.string()), "float64"
            )
        except pa.ArrowInvalid:
            with pytest.raises(pa.ArrowInvalid):
                plain_numbers(texts, MARKERS)
        else:
            assert plain_numbers(texts, MARKERS).tobytes() == np.asarray(expected, np.float64).tobytes()


@pytest.mark.parametrize("seed", range(5))
def test_digests_of_converted_numbers_are_those_of_their_cells(seed):
    chance = np.random.default_rng(seed)
    for _ in range(40):
        cells = Cells(random_column(chance, [text for text in TEXTS if text not in ("inf", "1e999")]))
        found = digests._of_converted(cells, plain_numbers(cells.texts, MARKERS))
        assert found.tolist() == digests._of_cells(cells, np.float32).tolist()


@pytest.mark.parametrize("seed", range(5))
def test_a_grid_counts_as_a_search_among_its_edges(seed):
    chance = np.random.default_rng(seed)
    for _ in range(20):
        deviation = 10 ** chance.uniform(-20, 20)
        grid = Grid.around(deviation * chance.normal() * 10 ** chance.uniform(-2, 9), deviation)
        far = chance.normal(size=2000) * 10 ** chance.uniform(-30, 24, 2000)
        near = grid.centre + deviation * chance.standard_cauchy(2000)
        values = np.concatenate([far, near, grid.edges, *(np.nextafter(grid.edges, to) for to in (-np.inf, np.inf))])
        expected = np.bincount(grid.edges.searchsorted(values, "right"), minlength=CELLS)
        assert grid.count(np.sort(values)).tolist() == expected.tolist()


def test_answers_do_not_depend_on_earlier_questions():
    values = np.random.default_rng(0).normal(size=1000)
    table = TableSpec.model_validate({"columns": [{"name": "n"}]})
    counted = Counted(table, {"n": values.copy()}, np.arange(1000))
    moments = Moments().answer(counted).wide
    Histograms(grids={"n": Grid(centre=0, width=1)}).answer(counted)
    lower, upper = np.sort(values)[[100, 300]]
    assert Ranges(ranges={"n": [(lower, upper)]}).answer(counted).counts.sum() == 200
    assert not Ranges(ranges={"n": [(upper, lower)]}).answer(counted).counts.any()
    assert not Ranges(ranges={"n": [(lower, upper)]}, contributors={}).answer(counted).counts.any()
    assert Moments().answer(counted).wide == moments
    assert counted.columns["n"].tolist() == values.tolist()


def numbers_despite_quotes(path):
    """Return column a of a file in which a quoted cell may look like rows."""
    return accepting(context_for(["a"]), "RowsLost").table(path, held_out=0).frame["a"].tolist()


@pytest.mark.parametrize("end", ["\n", "\r\n"])
@pytest.mark.parametrize("note", ["x", '"x,y"', '"x\n7,y"', "x\n"])
def test_a_file_can_be_cut_into_pieces_anywhere(tmp_path, monkeypatch, end, note):
    text = f"a,note\n1,x\n2,{note}\n3,x\n4,x".replace("\n", end)
    for size in range(8, len(text) + 3):
        monkeypatch.setattr(delimited, "_PIECE_BYTES", size)
        for last in ("", end):
            assert numbers_despite_quotes(text_file(tmp_path, text + last)) == [1, 2, 3, 4]


def test_a_byte_order_mark_within_a_file_is_refused_wherever_pieces_begin(tmp_path, monkeypatch):
    for size in range(4, 20):
        monkeypatch.setattr(delimited, "_PIECE_BYTES", size)
        with pytest.raises(ValueError, match=r"row 4, column 'a'.*is not a number"):
            read(text_file(tmp_path, "a,b\n1,1\n2,1\n\ufeff3,1\n4,1\n"), ["a"])


@pytest.mark.parametrize("rows", ['1,"x\n2,"y\n3,z\r4,z\n', '1,"x\r2,"y\n3,z\n4,z\n'])
def test_mixed_line_ends_do_not_hide_a_row_within_an_open_quote(tmp_path, rows):
    with pytest.raises(ValueError, match="row 2 has a quotation mark that is not closed"):
        read(text_file(tmp_path, f"a,note\n{rows}"), ["a"])
    assert read(text_file(tmp_path, "a,note\n" + rows.replace("x", 'x"').replace("y", 'y"')), ["a"]) == {
        "a": [1, 2, 3, 4]
    }


@pytest.mark.parametrize("end", ["\n", "\r\n"])
def test_a_line_break_within_quotes_adds_no_row_wherever_blocks_end(tmp_path, monkeypatch, end):
    text = 'a,note\n1,x\n2,x\n3,x\n4,"ward\n7, then home"\n5,x\n'.replace("\n", end)
    for size in range(8, len(text)):
        monkeypatch.setattr(delimited, "_LARGEST_BLOCK_BYTES", size)
        assert numbers_despite_quotes(text_file(tmp_path, text)) == [1, 2, 3, 4, 5]


@pytest.mark.parametrize("end", ["", "\n", "\r\n"])
def test_a_file_that_ends_within_quotes_is_refused(tmp_path, end):
    with pytest.raises(ValueError, match="row 3 has a quotation mark that is not closed"):
        read(text_file(tmp_path, f'note,a\n5" disk,"100"\nx,"25{end}'), ["a"])


@pytest.mark.parametrize("row", [' "x",y', '   "x",y', 'x, "y"', 'x,   "y"'])
def test_spaces_before_quotes_are_ignored_in_any_cell(tmp_path, row):
    columns, expected = [category("a", "x", "y"), category("b", "x", "y")], {"a": ["x", "y"], "b": ["y", "x"]}
    assert read(text_file(tmp_path, f"a,b\n{row}\ny,x\n"), columns) == expected
    assert read(text_file(tmp_path, f"{row}\ny,x\n"), columns, {"table.names": "a|b"}) == expected


def test_a_zero_byte_hides_no_row(tmp_path):
    text = "a,note\n" + f"1,{'x' * 40}\n" * 50_000 + f"7,{'x' * 16}\0\n8,{'y' * 20}\n9,{'z' * 20}\n"
    assert read(text_file(tmp_path, text), ["a"])["a"][-3:] == [7, 8, 9]


@pytest.mark.parametrize("end", ["\n", "\r\n", "\r"])
@pytest.mark.parametrize(
    ("rows", "expected"),
    [
        ('2,",x\n3,",x', ["RowsLost"]),
        ('2,"large,x\n\n3,x,x\n4,5","x,y"', ["RowsLost"]),
        ('2,"Main Street 1,\nLeeds, UK",x', []),
        ('2,x,"x\n"', []),
    ],
)
def test_rows_between_stray_quotes_stop_the_site_unless_it_accepts_that(tmp_path, rows, expected, end):
    path = text_file(tmp_path, f"a,b,c\n1,x,x\n{rows}\n9,x,x\n".replace("\n", end))
    if expected:
        with pytest.raises(FaultError, match=r"RowsLost: .*table\.quotes=none"):
            read(path, ["a"])
    context = accepting(context_for(["a"]), "RowsLost")
    table = context.table(path, held_out=0)
    assert table.frame["a"].tolist() == [1, 2, 9]
    assert [each.reason for each in context.warnings.latest] == expected


def outcome(folder, text):
    """The arrays after the statistics, or the message."""
    columns = [{"name": name} for name in "abc"] + [category("d", "x", "y")]
    context = context_for(columns, scaling="Standard", statistics="BeforeTraining")
    context.tables.alone = True
    try:
        table = context.table(text_file(folder, text))
    except ValueError as error:
        return str(error)
    return table.train.x.tobytes(), table.test.x.tobytes(), context.tables.statistics


@pytest.mark.parametrize("seed", range(12))
def test_threads_change_neither_results_nor_messages(tmp_path, monkeypatch, seed):
    chance = np.random.default_rng(seed)
    cells = np.column_stack(
        [chance.normal(50, 20, (200, 3)).round(seed % 3).astype(str), chance.choice(["x", "y"], 200)]
    )
    for _ in range(seed % 4):
        cells[chance.integers(200), chance.integers(4)] = chance.choice(["", "NA", "12 cm", "Total", "1e30"])
    text = "a,b,c,d\n" + "".join(",".join(row) + "\n" for row in cells)
    expected = outcome(tmp_path, text)
    assert seed % 4 or not isinstance(expected, str)
    monkeypatch.delenv("OMP_NUM_THREADS", raising=False)
    monkeypatch.setattr(threads, "LEAST_ROWS", 0)
    monkeypatch.setattr(threads, "usable_processors", lambda: 3)
    monkeypatch.setattr(preparation, "_BLOCK_ROWS", 16)
    monkeypatch.setattr(digests, "_BLOCK_NUMBERS", 16)
    monkeypatch.setattr(delimited, "_PIECE_BYTES", 300)
    assert outcome(tmp_path, text) == expected


@pytest.mark.parametrize(
    ("parameter", "variable", "expected"),
    [(None, "", 4), (None, "1", 1), (None, "2,1", 2), (None, "0", 4), (None, "64", 4), ("1", "8", 1), ("3", "1", 3)],
)
def test_the_limit_on_threads_applies(tmp_path, monkeypatch, parameter, variable, expected):
    sizes = []
    monkeypatch.setenv("OMP_NUM_THREADS", variable)
    monkeypatch.setattr(threads, "_limit", None)
    monkeypatch.setattr(threads, "LEAST_ROWS", 0)
    monkeypatch.setattr(threads, "usable_processors", lambda: 8)
    monkeypatch.setattr(threads, "ThreadPoolExecutor", lambda size, _: sizes.append(size) or ThreadPoolExecutor(size))
    context = replace(context_for([{"name": "a"}]), parameters={"threads": parameter} if parameter else {})
    assert len(context.table(text_file(tmp_path, "a\n" + "".join(f"{row}\n" for row in range(50)))).train.x)
    assert set(sizes) == {expected} - {1}


def test_threads_have_the_callers_handling_of_numerical_errors(monkeypatch):
    monkeypatch.setattr(threads, "_threads", lambda: 2)
    with np.errstate(all="raise"):
        assert list(threads.in_threads(lambda _: np.geterr(), range(3), threads.LEAST_ROWS)) == [np.geterr()] * 3
        assert Grid(centre=0, width=1).count(np.array([1e-30])).sum() == 1


@pytest.mark.parametrize("cell", ['"1"2', '""12', '"1"2""'])
def test_text_after_a_closing_quote_is_not_joined_to_the_cell(tmp_path, cell):
    with pytest.raises(ValueError, match="row 3 has a quotation mark that is not closed"):
        read(text_file(tmp_path, f"a,b\n1,1\n{cell},1\n"), ["a"])


@pytest.mark.parametrize("separator", ",;\t|")
def test_cells_in_quotes_are_read_the_fast_way(tmp_path, monkeypatch, separator):
    monkeypatch.delattr(delimited, "_irregular_columns")
    text = '"a","note"\r\n"1","5"" disk, größer"\r\n2,""'.replace(",", separator)
    assert read(text_file(tmp_path, text), ["a"]) == {"a": [1, 2]}
