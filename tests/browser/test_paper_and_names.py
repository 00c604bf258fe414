"""Reports on paper, and with names in other scripts."""

import pytest
from click.testing import CliRunner

from metisfl.api import ConfusionMatrix, EvaluationDocument
from metisfl_cli.main import main
from metisfl_driver.local.results.report import write_report
from metisfl_reports.page import joined
from tests.support.local_samples import record
from tests.support.written_runs import write_run

A4_WIDTH = 718
"""In pixels, between Chromium's default margins."""

_BEYOND_THE_EDGE = """
return [...document.querySelectorAll('th, td')].filter((cell) => cell.checkVisibility())
  .filter((cell) => cell.getBoundingClientRect().right > arguments[0] || cell.scrollWidth > cell.clientWidth + 1)
  .map((cell) => cell.textContent)"""

_FROM_LEFT_TO_RIGHT = """
const [text, words] = arguments;
const node = svgElement("text", {}, text), paragraph = element("p");
setText(paragraph, text);
document.body.append(svgElement("svg", {}, node), paragraph);
return [node, paragraph].map(({ firstChild }) => {
  const left = (word) => {
    const range = new Range(), start = firstChild.data.indexOf(word);
    range.setStart(firstChild, start);
    range.setEnd(firstChild, start + word.length);
    return range.getBoundingClientRect().left;
  };
  return words.toSorted((a, b) => left(a) - left(b));
});"""


def test_paper_has_all_columns_and_the_colours_of_legends(browser, tmp_path):
    made = record(3)
    metrics = {f"a_long_name_of_metric_{number}": 0.3187 for number in range(7)}
    matrix = ConfusionMatrix(version=3, source="Learners", counts=[[1234] * 14] * 14)
    changes = {
        "evaluations": [EvaluationDocument(version=3, learner="silo-a-0", examples=90, metrics=metrics)],
        "document": made.document.model_copy(update={"confusion_matrices": [matrix]}),
    }
    write_report(made.model_copy(update=changes), tmp_path / "report.html")
    browser.show(tmp_path / "report.html")
    assert browser.run(_BEYOND_THE_EDGE, A4_WIDTH)

    browser.run("dispatchEvent(new Event('beforeprint'))")
    paper = {"width": A4_WIDTH, "height": 1000, "deviceScaleFactor": 1, "mobile": False}
    browser.driver.execute_cdp_cmd("Emulation.setDeviceMetricsOverride", paper)
    browser.driver.execute_cdp_cmd("Emulation.setEmulatedMedia", {"media": "print"})
    assert browser.run(_BEYOND_THE_EDGE, A4_WIDTH) == []
    key = "getComputedStyle(document.querySelector('.legend span'), '::before')"
    assert browser.run(f"return {key}.getPropertyValue('-webkit-print-color-adjust')") == "exact"


def test_paper_has_what_is_folded_on_the_screen(browser, tmp_path):
    write_report(record(3), tmp_path / "report.html")
    browser.show(tmp_path / "report.html")
    browser.run("dispatchEvent(new Event('beforeprint'))")
    assert "kind: Federation" in browser.text("#settings pre")
    browser.run("dispatchEvent(new Event('afterprint'))")
    assert browser.text("#settings pre") == ""


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("arm = ביקורת: 120 rows, 45 events", ["arm", "ביקורת", "120", "rows", "45"]),
        ("مجموعة = علاج: 120 rows", ["مجموعة", "علاج", "120", "rows"]),
        ("one of 2 classes: חולה, בריא", ["classes", "חולה", "בריא"]),
        ("בית חולים 0.93", ["חולים", "בית", "0.93"]),
    ],
)
def test_a_name_from_right_to_left_stays_before_its_count(browser, text, words):
    browser.show("about:blank")
    assert browser.run(joined("elements") + _FROM_LEFT_TO_RIGHT, text, words) == [words, words]


def test_a_comparison_shows_the_letters_of_names(browser, tmp_path):
    def run(name, classes):
        return str(write_run(tmp_path / name, 3, learner={"parameters": {"classes": classes}}))

    runs = [run("東京\u3000病院", '["\\u826f\\u6027"]'), run("b", '["悪性"]')]
    assert CliRunner().invoke(main, ["compare", *runs, "-o", str(tmp_path / "page.html")]).exit_code == 0
    browser.show(tmp_path / "page.html")
    assert all(name in browser.text("#settings") for name in ("東京\u3000病院", "良性", "悪性"))
