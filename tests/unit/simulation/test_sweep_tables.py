"""The files of a comparison keep users' text as text."""

import csv
from xml.etree import ElementTree

import pytest

from metisfl_reports.page.comparison import Point, Spread
from metisfl_reports.result_files.comparison import Row, Table, write_figure, write_table

NAME = "=a_b|$x^$ & <i>"
CURVE = [Point(round=number, seconds=0, bytes=0, value=1 / number, deviation=0.1) for number in (1, 2)]
TABLE = Table(
    rows=[
        Row({"method": NAME}, "3", "2", {"loss": Spread.of([1.0, 2.0, 3.0])}, {"loss": CURVE}, []),
        Row({"method": "broken"}, "0 of 3", "–", {}, {}, ["100% failed."]),
    ],
    notes=[],
)


def written(file):
    write_table(TABLE, file)
    return file.read_text(encoding="utf-8-sig")


def test_latex_has_the_mean_with_its_deviation_and_escapes_names(tmp_path):
    text = written(tmp_path / "table.tex")
    assert r"=a\_b\textbar{}\$x\textasciicircum{}\$ \& $<$i$>$ & 3 & 2 & 2.000 $\pm$ 1.000 &  \\" in text
    assert r"(1) 100\% failed." in text


def test_latex_has_commands_for_greek_letters_and_symbols(tmp_path):
    alphabet = "".join(chr(code) for code in (*range(0x391, 0x3AA), *range(0x3B1, 0x3CA)) if code != 0x3A2)
    write_table(Table([Row({"method": "μ≤λ Ω β₁"}, "1", "2", {}, {}, [])], [alphabet]), tmp_path / "table.tex")
    text = (tmp_path / "table.tex").read_text(encoding="ascii")
    assert r"$\mu$$\leq$$\lambda$ $\Omega$ $\beta$$_1$ &" in text


def test_latex_has_commands_for_powers(tmp_path):
    write_table(Table([Row({"method": "3\N{MULTIPLICATION SIGN}10⁻²"}, "1", "2", {}, {}, [])], []), tmp_path / "t.tex")
    assert r"3$\times$10$^-$$^2$ &" in (tmp_path / "t.tex").read_text(encoding="ascii")


def test_markdown_keeps_its_columns(tmp_path):
    assert r"| =a\_b\|\$x^\$ \& \<i\> | 3 | 2 | 2.000 ± 1.000 |  |" in written(tmp_path / "table.md")


def test_csv_has_numbers_and_no_formula(tmp_path):
    good, broken = csv.DictReader(written(tmp_path / "table.csv").splitlines())
    assert not good["method"].startswith("=")
    assert (float(good["loss"]), float(good["loss deviation"])) == (2, 1)
    assert (broken["loss"], broken["notes"]) == ("", "100% failed.")


def test_the_figure_is_an_svg_file_with_any_name(tmp_path):
    pytest.importorskip("matplotlib")
    write_figure(TABLE, tmp_path / "curves.svg")
    assert ElementTree.parse(tmp_path / "curves.svg").getroot().tag.endswith("svg")


@pytest.mark.parametrize(
    "settings",
    [
        {},
        {"axes.formatter.use_mathtext": True},
        {"axes.formatter.use_mathtext": True, "text.parse_math": False},
        {"text.usetex": True, "pdf.fonttype": 3},
    ],
)
def test_the_figure_suits_a_paper_with_any_settings(tmp_path, settings):
    matplotlib = pytest.importorskip("matplotlib")
    with matplotlib.rc_context({"svg.fonttype": "none", **settings}):
        write_figure(TABLE, tmp_path / "curves.svg")
        write_figure(TABLE, tmp_path / "curves.pdf")
    elements = ElementTree.parse(tmp_path / "curves.svg").iterfind(".//{*}text")
    texts = {"".join(part.strip() for part in element.itertext()) for element in elements}
    assert {"1", "2", "0.8", NAME} <= texts
    assert b"/Type3" not in (tmp_path / "curves.pdf").read_bytes()


@pytest.mark.filterwarnings("error:Glyph")
def test_the_figure_has_greek_letters_that_the_users_font_lacks(tmp_path):
    matplotlib = pytest.importorskip("matplotlib")
    table = Table([Row({"method": "FedProx μ=1, η=2"}, "1", "2", {}, {"loss": CURVE}, [])], [])
    with matplotlib.rc_context({"font.family": "serif", "font.serif": "cmr10", "axes.formatter.use_mathtext": True}):
        write_figure(table, tmp_path / "curves.pdf")
    assert b"LastResort" not in (tmp_path / "curves.pdf").read_bytes()


def test_the_figure_has_the_notes_and_names_the_settings_of_drawn_and_missing_curves(tmp_path):
    matplotlib = pytest.importorskip("matplotlib")
    rows = [
        Row({"method": method, "rate": rate}, "1", "2", {}, curves, notes)
        for method, caveats in (("FedAvg", []), ("Clusters", ["Named models."]))
        for rate, curves, notes in (("0.03", {"loss": CURVE}, caveats), ("1000", {}, ["Diverged."]))
    ]
    with matplotlib.rc_context({"svg.fonttype": "none"}):
        write_figure(Table(rows, ["No ε covers this."]), tmp_path / "curves.svg")
    assert {
        "rate = 0.03",
        "Clusters, 0.03: Named models.",
        "FedAvg, 1000; Clusters, 1000: No curve. Diverged.",
        "No ε covers this.",
    } <= set(ElementTree.parse(tmp_path / "curves.svg").getroot().itertext())
