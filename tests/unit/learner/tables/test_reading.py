"""Tables as people save them give the clean file's values, or an error that names the cause."""

import gzip
from collections.abc import Callable
from pathlib import Path
from typing import Any

import numpy as np
import openpyxl
import pandas as pd
import pytest
import yaml
from click.testing import CliRunner

from metisfl import logs
from metisfl.spec.table import TableSpec
from metisfl.tables import preparation
from metisfl_cli.commands.table import table as table_command
from metisfl_learner.exits import shareable_text
from metisfl_learner.learner import LearnerContext, PartitionPlace
from metisfl_learner.tables.access import TableAccess
from metisfl_learner.user_code.loading import EntrypointError, construct
from metisfl_reader.errors import TableError

COLUMNS = [
    {"name": "Größe", "min": "0", "max": "3000"},
    {"name": "ward", "type": "Category", "values": ["01", "02", "NA"]},
    {"name": "relapse", "type": "Category", "values": ["no", "yes"]},
]
CLEAN = "Größe,ward,relapse\n1.5,01,no\n1234.25,NA,yes\n,02,no\n9.676,,yes\n"
GERMAN = CLEAN.replace(",", ";").replace(".", ",")
X = [[1.5, 1, 0, 0], [1234.25, 0, 0, 1], [1500, 0, 1, 0], [9.676, 0, 0, 0]]
Y = [0, 1, 0, 1]
CELLS = [["Größe", "ward", "relapse"], [1.5, 1, "no"], [1234.25, "NA", "yes"], [None, 2, "no"], [9.676, None, "yes"]]


def context_of(columns: Any = COLUMNS, parameters: dict[str, str] | None = None, **fields: Any) -> LearnerContext:
    declared = TableSpec.model_validate({"columns": columns, "scaling": "None", "statistics": "Disabled", **fields})
    tables = TableAccess(declared.model_dump_json(by_alias=True))
    return LearnerContext("a-0", "f", parameters or {}, PartitionPlace(0, 1), None, logs.logger("test"), tables=tables)


@pytest.fixture
def file(tmp_path: Path) -> Callable[[str | bytes], Path]:
    def write(content: str | bytes) -> Path:
        (tmp_path / "table").write_bytes(content.encode() if isinstance(content, str) else content)
        return tmp_path / "table"

    return write


def assert_clean(source: Any, **parameters: str) -> None:
    given = {f"table.{name}": value for name, value in parameters.items()}
    x, y = context_of(parameters=given, target="relapse").table(source, held_out=0).train
    np.testing.assert_array_equal(x, np.array(X, np.float32), strict=True)
    np.testing.assert_array_equal(y, np.array(Y, np.int64), strict=True)


def each_line(change: Callable[[list[str]], list[str]]) -> str:
    return "".join(",".join(change(line.split(","))) + "\n" for line in CLEAN.splitlines())


VARIANTS: dict[str, str | bytes] = {
    "clean": CLEAN,
    "other order": each_line(lambda cells: cells[::-1]),
    "other column": each_line(lambda cells: ["P 1", *cells]),
    "upper case": CLEAN.upper(),
    "spaces": each_line(lambda cells: [f" {cell} " for cell in cells]),
    "quotes": each_line(lambda cells: [f'"{cell}"' for cell in cells]),
    "spaces before quotes": each_line(lambda cells: [f' "{cell}"' for cell in cells]),
    "note with a line break": each_line(lambda cells: [*cells, '"a\nb"']),
    "separator at the end": CLEAN.replace("no\n", "no,\n"),
    "decimal commas": GERMAN,
    "thousands": GERMAN.replace("1234", "1.234"),
    "thousands with spaces": GERMAN.replace("1234", "1\u202f234"),
    "quoted thousands": CLEAN.replace("1234.25", '"1,234.25"'),
    "tabs": CLEAN.replace(",", "\t"),
    "separator line": "sep=;\n" + GERMAN,
    "title": 'Export, "Größe"\n\n' + CLEAN,
    "empty rows": CLEAN.replace("no\n", "no\n\n,,\n  \n") + "\n\n",
    "windows": CLEAN.replace("\n", "\r\n").encode("cp1252"),
    "carriage returns": CLEAN.replace("\n", "\r"),
    "byte order mark": CLEAN.encode("utf-8-sig"),
    "utf-16": CLEAN.encode("utf-16"),
    "utf-16 without a mark": CLEAN.encode("utf-16-le"),
    "decomposed letters": CLEAN.replace("ö", "o\u0308"),
    "markers": CLEAN.replace("\n,", "\n#N/A,").replace(",,", ",null,"),
    "codes as numbers": CLEAN.replace("01", "1").replace("02", "2.0"),
    "gzip": gzip.compress(CLEAN.encode()),
}


@pytest.mark.parametrize("name", VARIANTS)
def test_a_variant_gives_the_clean_values(name: str, file: Any) -> None:
    assert_clean(file(VARIANTS[name]))


def workbook(path: Path, **sheets: list[list[Any]]) -> Path:
    book = openpyxl.Workbook()
    for title, rows in sheets.items():
        sheet = book.create_sheet(title)
        for row in rows:
            sheet.append(row)
    book.save(path / "table.xlsx")
    return path / "table.xlsx"


def test_a_workbook_gives_the_clean_values(tmp_path: Path) -> None:
    typed = [["Export"], [], CELLS[0], ["1,5", *CELLS[1][1:]], [], *CELLS[2:]]
    assert_clean(workbook(tmp_path, notes=[["Größe", "in mm"]], data=typed))


def test_a_workbook_with_two_fitting_sheets_needs_a_choice(tmp_path: Path) -> None:
    path = workbook(tmp_path, old=[CELLS[0], ["#DIV/0!", 1, "no"]], new=CELLS)
    with pytest.raises(TableError, match="sheets 'old' and 'new' fit equally"):
        assert_clean(path)
    with pytest.raises(TableError, match="row 2, column 'Größe': '#DIV/0!' is not a number"):
        assert_clean(path, sheet="old")
    assert_clean(path, sheet="new")


def test_parquet_and_data_frames_give_the_clean_values(tmp_path: Path) -> None:
    frame = pd.DataFrame(CELLS[1:], columns=CELLS[0]).assign(ward=pd.Categorical(["01", "NA", "02", None]))
    frame.set_index("relapse").to_parquet(tmp_path / "table")
    assert_clean(tmp_path / "table")
    assert_clean(frame)


@pytest.mark.parametrize(
    ("content", "message"),
    [
        (CLEAN.replace("ward", "wards"), "no column 'ward'; the most similar heading is 'wards'"),
        (each_line(lambda cells: [*cells, cells[1].upper()]), "columns 2 and 4 are both named 'ward'"),
        (CLEAN.replace("1.5", "1.5 m"), "row 2, column 'Größe': '1.5 m' is not a number"),
        ("Title\n\n" + CLEAN.replace("\n9.676", "\n\n-999"), "row 8, column 'Größe': '-999.0' is below"),
        (CLEAN.replace("1234.25", "inf"), "row 3, column 'Größe': 'inf' is infinite"),
        (CLEAN.replace("1.5", '"1,5"'), "row 2, column 'Größe': '1,5' is not a number with the decimal mark '.'"),
        (CLEAN.replace("9.676", '"2,676"'), "row 5, column 'Größe': '2,676' may have decimals or thousands"),
        ("Größe;ward;relapse\n1.234;01;no\n", "row 2, column 'Größe': '1.234' may have decimals or thousands"),
        ("Größe;ward;relapse\n1,234;01;no\n", "row 2, column 'Größe': '1,234' may have decimals or thousands"),
        (CLEAN.replace("NA", "None"), "row 3, column 'ward': 'None' is none of the values '01', '02', 'NA'"),
        (CLEAN.replace("1.5", "1,5"), "row 2 has 4 cells, and there are 3 headings"),
        (CLEAN[:-5], "row 5 has 2 cells"),
        (each_line(lambda cells: [*cells, "x"]).replace("no,x", 'no,"x'), "row 2 has a quotation mark"),
        (each_line(lambda cells: ["P", *cells]) + "Total,1245.4,,\n", "row 6 begins with 'Total'"),
        (each_line(lambda cells: ["", "P", *cells]) + ",Total,1245.4,,\n", "row 6 begins with 'Total'"),
        (CLEAN.splitlines()[0], "there are no rows"),
        ("", "it is empty"),
        (b"PK\x03\x04 cut short", "cannot be read as an Excel workbook"),
    ],
)
def test_what_is_wrong_or_ambiguous_is_refused_with_its_location(content: str | bytes, message: str, file: Any) -> None:
    with pytest.raises(TableError, match=f"table: .*{message}"):
        assert_clean(file(content))


def test_a_site_resolves_what_is_ambiguous(file: Any) -> None:
    assert_clean(file(CLEAN.replace("\n,", "\n-999.0,").replace(",,", ",Unknown,")), missing="-999|unknown")
    path = file("n;m\n1.234;1\n")
    for decimal, number in ((",", 1234), (".", 1.234)):
        assert context_of([{"name": "n"}]).table(path, decimal=decimal).frame["n"].tolist() == [number]
    with pytest.raises(TableError, match=r"no parameter table\.decimals"):
        assert_clean(path, decimals=",")


@pytest.mark.parametrize("seed", range(4))
def test_numbers_are_read_exactly_in_every_notation(seed: int, file: Any) -> None:
    chance = np.random.default_rng(seed)
    numbers = (chance.normal(size=200) * 10.0 ** chance.integers(-8, 12, 200)).tolist()
    for grouping, decimal in (("", "."), ("", ","), (",", "."), (".", ","), ("'", "."), (" ", ",")):
        texts = [f"{number:,}".translate({ord(","): grouping, ord("."): decimal}) for number in numbers]
        path = file("n;m\n" + "".join(f"{text};0\n" for text in texts))
        assert context_of([{"name": "n"}]).table(path).frame["n"].tolist() == numbers


@pytest.mark.parametrize("seed", range(3))
def test_markers_and_quotes_are_found_in_any_row(seed: int, file: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    """Spaces around cells prevent the fast conversion of numbers, and spaces before quotes that of the whole file."""
    monkeypatch.setattr(preparation, "_BLOCK_ROWS", 7)
    chance = np.random.default_rng(seed)
    numbers, wards = chance.integers(3000 * 4, size=60) / 4, chance.integers(3, size=60)
    missing = chance.random(60) < 0.2
    cells = np.where(missing, chance.choice(["", "NA", "-999", "unknown"], 60), numbers.astype(str))
    expected = np.column_stack([np.where(missing, 1500, numbers), np.eye(3)[wards]])
    for form in ("{}", " {} ", '"{}"', ' "{}"'):
        forms = np.where(np.arange(60) == chance.integers(60), form, "{}")
        rows = (f"{['01', '02', 'NA'][w]},{f.format(cell)}\n" for w, f, cell in zip(wards, forms, cells, strict=True))
        path = file('"ward","Größe"\n' + "".join(rows))
        x, _ = context_of(COLUMNS[:2]).table(path, held_out=0, missing=["-999", "unknown"]).train
        np.testing.assert_array_equal(x, expected.astype(np.float32), strict=True)


def test_held_out_rows_are_random_and_rows_without_a_target_are_dropped(file: Any) -> None:
    path = file("n,y\n" + "".join(f"{n},{n // 50 if n < 100 else ''}\n" for n in range(103)))
    context = context_of([{"name": "n"}, {"name": "y"}], target="y")
    table = context.table(path)
    assert (10 < len(table.test.y) < 30, set(table.test.y)) == (True, {0, 1})
    assert sorted([*table.train.x[:, 0], *table.test.x[:, 0]]) == list(range(100))
    np.testing.assert_array_equal(context.table(path).test.x, table.test.x)
    assert context.warnings.latest == []

    context.table(file("n,y\n1,1\n2,\n3,\n"), held_out=0)
    assert [(each.reason, each.message[-3:]) for each in context.warnings.latest] == [("ValuesMissing", "'y'")]


def test_a_column_that_is_mostly_empty_causes_a_warning(file: Any) -> None:
    context = context_of(target="relapse")
    context.table(file(CLEAN.replace("1.5", "").replace("9.676", "")), held_out=0)
    assert [(each.reason, each.message[-7:]) for each in context.warnings.latest] == [("ValuesMissing", "'Größe'")]


@pytest.mark.parametrize(("values", "warnings"), [(11, []), (10, ["ValuesMissing"])])
def test_an_optional_column_causes_a_warning_only_if_it_has_hardly_any_values(
    file: Any, values: int, warnings: list[str]
) -> None:
    context = context_of([{"name": "crp", "min": "0", "max": "9", "optional": True}, {"name": "y"}], target="y")
    context.table(file("crp,y\n" + "5,1\n" * values + ",2\n" * 40), held_out=0)
    assert [each.reason for each in context.warnings.latest] == warnings


def test_declared_bounds_scale_and_fill(file: Any) -> None:
    x, _ = context_of(scaling="Range", target="relapse").table(file(CLEAN), held_out=0).train
    np.testing.assert_allclose(x[:, 0], np.array(X)[:, 0] / 1500 - 1, rtol=1e-6)


def test_the_controller_hears_only_the_column(file: Any) -> None:
    path = file(CLEAN.replace("1.5", "Jane Doe"))
    with pytest.raises(EntrypointError, match="Jane Doe") as raised:
        construct("mine:Mine", lambda context: context.table(path), context_of())  # type: ignore[arg-type]
    for share_text in (False, True):
        shared = shareable_text(raised.value, share_text=share_text)
        assert shared == "unusable data: column 'Größe' of the table cannot be used; the learner's log says why"


def test_a_missing_table_has_its_own_exit_status(tmp_path: Path) -> None:
    with pytest.raises(EntrypointError, match=r"absent\.csv: it cannot be opened") as raised:
        construct("mine:Mine", lambda context: context.table(tmp_path / "absent.csv"), context_of())  # type: ignore[arg-type]
    assert raised.value.code == 10
    assert "absent" not in shareable_text(raised.value, share_text=True)


def test_a_draft_reads_its_own_file(file: Any) -> None:
    rows = "".join(f"P{n};{n},5;{['no', 'Yes', 'yes '][n % 3]};{n % 2}\n" for n in range(40))
    path = file("Export\n\nid; Größe ;smoker;y\n" + rows)
    result = CliRunner().invoke(table_command, ["schema", str(path), "--target", "Y"])
    assert "column 'id' is left out" in result.stderr
    table = context_of(**yaml.safe_load(result.stdout)["table"]).table(path)
    assert (table.features, table.classes) == (["Größe", "smoker=Yes", "smoker=no"], ["0", "1"])


@pytest.mark.parametrize(
    ("columns", "message"),
    [
        ([{"name": "a"}, {"name": " A"}], "two columns are named 'a'"),
        ([{"name": "a", "min": "2", "max": "1e0"}], "min must be less than max"),
        ([{"name": "a", "type": "Category", "values": ["x", "x "]}], "has the value 'x' twice"),
        ([{"name": "a", "type": "Category", "values": ["0"], "valueLabels": {"1": "Male"}}], "valueLabels has '1'"),
        ([{"name": f"c{n}"} for n in range(501)], "at most 500 items"),
        ([{"name": f"c{n}", "values": list(map(str, range(200)))} for n in range(26)], "at most 5000 are allowed"),
    ],
)
def test_declarations_that_cannot_work_are_refused(columns: Any, message: str) -> None:
    with pytest.raises(ValueError, match=message):
        context_of(columns)
