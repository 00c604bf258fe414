"""The results of analyses and of a validation in a report."""

import re
from xml.etree import ElementTree

import numpy as np
import pytest
import yaml

from metisfl.api import CalibrationCurve
from metisfl.api.analyses import AnalysesDocument, ColumnLabel
from metisfl_driver.local.results.publication import write_publication
from metisfl_driver.local.results.report import write_report
from metisfl_reports.publication import publication_of
from tests.support.analyses_in_memory import patients, run
from tests.support.analysis_results import FORMULA, LONG, MARKUP, results, term
from tests.support.local_samples import record

_CUT_OR_OVERLAPPING = """
return [...document.querySelectorAll('svg.plot')].flatMap((svg) => {
  const frame = svg.closest('figure').getBoundingClientRect();
  const texts = [...svg.querySelectorAll('text')].filter((text) => text.textContent)
    .map((text) => [text.textContent, text.getBoundingClientRect()]);
  const touch = (a, b) => a.left < b.right - 1 && b.left < a.right - 1 && a.top < b.bottom - 2 && b.top < a.bottom - 2;
  const isCut = (box) => box.left < frame.left || box.right > frame.right;
  return texts.filter(([, box], index) => isCut(box) || texts.slice(0, index).some(([, other]) => touch(box, other)))
    .map(([text]) => text);
})"""


@pytest.fixture(scope="module")
def report(tmp_path_factory):
    return report_of(results(), tmp_path_factory.mktemp("analyses"))


def report_of(analyses, folder):
    made = record(0)
    federation = yaml.safe_load(made.federation_yaml)
    federation["spec"] = {
        "table": {"columns": [{"name": "age"}]},
        "analyses": [{"name": "baseline", "type": "Table"}],
        "learnerGroups": [{"name": "site", "parameters": {"data": "a.csv"}}],
    }
    bins = [{"examples": 100, "events": 12, "risk": 0.1}, {"examples": 50, "events": 35, "risk": 0.8}]
    curve = CalibrationCurve(version=0, source="Evaluators", error=0.0467, bins=bins)
    changes = {
        "analyses": analyses,
        "federation_yaml": yaml.safe_dump(federation),
        "models": [],
        "document": made.document.model_copy(update={"calibration_curves": [curve], "global_model": None}),
    }
    file = folder / "report.html"
    write_report(made.model_copy(update=changes), file)
    return file


def show(browser, report, *screen):
    browser.show(report, *screen)
    browser.until(lambda: browser.run("return document.querySelectorAll('svg.plot').length") == 4, "all plots")


def downloaded(browser, file):
    """Chromium creates an empty file first, and then replaces it with the complete one."""
    browser.until(lambda: file.exists() and file.stat().st_size, "the download")
    return ElementTree.parse(file).getroot()


def centres(browser, selector, article):
    script = "return [...document.querySelectorAll('article')[arguments[1]].querySelectorAll(arguments[0])]"
    return np.array(
        browser.run(
            f"{script}.map((e) => e.getBBox()).map((b) => [b.x + b.width / 2, b.y + b.height / 2])", selector, article
        )
    )


@pytest.mark.parametrize("screen", [(360, "dark"), (1200, "light")], ids=["phone", "desktop"])
def test_text_stays_text_and_readable(browser, report, screen):
    show(browser, report, *screen)
    assert browser.run("return document.documentElement.scrollWidth") <= screen[0]
    assert browser.run(_CUT_OR_OVERLAPPING) == []
    assert browser.run("return document.querySelectorAll('img').length") == 0
    forest = browser.run("return document.querySelector('article svg').textContent").replace(" ", "")
    for text in (MARKUP, FORMULA, LONG, "2.00 (1.35 to 2.96)", "not estimable", "reference", "Odds ratio (log scale)"):
        assert text.replace(" ", "") in forest
    assert f"{MARKUP} (n\xa0=\xa090)" in browser.text("article table")
    assert "-3 (-4.5 to –)" in browser.text("article table")
    assert all(each in browser.text("article table") for each in ("≈140.6 (25)", "50 (31.3)", "0.63", "0.063", "∞"))
    assert "between 0.25 and 0.51, no CI" in browser.run("return document.body.textContent")
    assert browser.text("#calibration figcaption").startswith("Calibration error 0.0467")
    assert [browser.text(each) for each in ("#curves", "#rounds", "#models", "#reached")] == [""] * 4
    assert browser.complaints() == []


def test_weights_heterogeneity_and_tests_of_hazards_have_tables(browser, tmp_path):
    frame = patients().rename(columns={"age": MARKUP})
    model = {"type": "Glm", "family": "Binomial", "outcome": "arm", "terms": [MARKUP]}
    weights = {"weights": {"from": "propensity"}, "propensity": model}
    terms = ["arm", "days", "arm:days", "spline(dose, 0.5, 1, 2)"]
    hazards = run(frame, type="Cox", time="time", event="died", terms=terms, heterogeneity=True, **weights)
    table = run(frame, type="Table", by="arm", columns=[MARKUP, "stage"], **weights)
    survival = {"time": "time", "event": "died"}
    pooled = run(frame, type="Cox", terms=["arm"], curves={"type": "KaplanMeier", **survival}, **survival)
    browser.show(report_of(AnalysesDocument({"hazards": hazards, "table": table, "pooled": pooled}), tmp_path))
    browser.until(lambda: browser.run("return document.querySelectorAll('article svg.plot').length"), "the plot")
    text = browser.run("return [...document.querySelectorAll('article')].map((each) => each.textContent).join()")
    for shown in (
        f"{hazards.heterogeneity[0].i_squared:.1f} %",
        f"all terms{hazards.proportional_hazards[-1].chi_square:.2f}",
        f"{MARKUP}{hazards.weighting.balance[0].before:.2f}",
        f"stage=I, %{table.characteristics[1].weighted_cells[0].percent:.1f}",
        "Time is transformed by a rounded Kaplan-Meier curve of all sites",
        "each site's own Kaplan-Meier curve",
        "weighted (ATE)",
        "Firth's estimate",
    ):
        assert shown in text
    forest = browser.run("return document.querySelector('article svg').textContent")
    assert ("arm=drug:days" in forest, "spline" in forest) == (True, False)
    assert browser.complaints() == []


def test_marks_are_where_their_values_are(browser, report):
    show(browser, report)
    ((one, _),) = centres(browser, ".neutral", 1)
    offsets = centres(browser, "rect", 1)[:, 0] - one
    np.testing.assert_allclose(offsets / offsets[0], np.log2([2, 1, 0.5, 8]), atol=1e-3)
    script = "return [...document.querySelectorAll('article')[3].querySelectorAll('path[stroke-width]')]"
    paths = browser.run(f"{script}.map((path) => path.getAttribute('d')).join()")
    across, down = np.array(re.findall(r"H([\d.]+)V([\d.]+)", paths), float).T
    for places, values in ((across, [100, 200, 400, 300]), (-down, [0.8, 0.5, 0.25, 0.7])):
        assert np.corrcoef(places, values)[0, 1] == pytest.approx(1)
    assert "Log-rank test: χ² = 10.33, df = 2, p = 0.006" in browser.run("return document.body.textContent")


def test_a_downloaded_figure_is_a_complete_svg_file_in_black_on_white(browser, report, tmp_path):
    show(browser, report, 360, "dark")
    browser.driver.execute_cdp_cmd("Browser.setDownloadBehavior", {"behavior": "allow", "downloadPath": str(tmp_path)})
    browser.run("document.querySelector('article button').click()")
    svg = downloaded(browser, tmp_path / "odds.svg")
    assert (svg.get("color"), svg.get("width")) == ("#000", "744")
    assert {each.tag.partition("}")[2] for each in svg.iter()} == {"svg", "title", "rect", "g", "path", "text"}
    text = "".join(svg.itertext()).replace(" ", "")
    assert all(each.replace(" ", "") in text for each in (MARKUP, "Events/rows", "40/90", "–/90", "Separation: "))


def test_a_downloaded_curve_says_what_is_merged_rounded_and_withheld(browser, report, tmp_path):
    show(browser, report)
    browser.driver.execute_cdp_cmd("Browser.setDownloadBehavior", {"behavior": "allow", "downloadPath": str(tmp_path)})
    browser.run("document.querySelectorAll('article')[3].querySelector('button').click()")
    text = " ".join(downloaded(browser, tmp_path / "curves.svg").itertext())
    for each in (
        "Follow-up (days)",
        f"died ({MARKUP}\ufffd)",
        "At risk after each time 90 70 –",
        "leave out the rows that end exactly at that time",
        "median 200 (95 % CI 150 to not reached)",
        "median withheld",
        "11 events are merged into one step",
        "Medians are rounded up, and their intervals outwards, by at most 10",
    ):
        assert each in text


def test_a_report_says_that_it_is_for_the_team_and_that_a_model_is_missing(browser, report):
    show(browser, report)
    assert "for the study's team" in browser.text("#audience")
    assert browser.text("#state") == "Results missing"


@pytest.mark.parametrize("screen", [(360, "dark"), (1200, "light")], ids=["phone", "desktop"])
def test_the_page_of_a_publication_has_its_figures_and_says_what_is_rounded(browser, tmp_path, screen):
    curves = run(patients(), type="KaplanMeier", time="time", event="died", by="arm")
    write_publication(publication_of(AnalysesDocument(results().root | {"curves": curves}), None, [MARKUP]), tmp_path)
    browser.show(tmp_path / "index.html", *screen)
    browser.until(lambda: browser.run("return document.querySelectorAll('svg.plot').length") == 3, "all plots")
    for text in (
        f"no estimates: empty, {MARKUP}",
        "Number at risk",
        "Rounding moves the curves by at most",
        "further off just before a step",
    ):
        assert text in browser.text("main")
    assert browser.run("return document.documentElement.scrollWidth") <= screen[0]
    assert browser.run(_CUT_OR_OVERLAPPING) == browser.complaints() == []


def test_a_publication_says_that_the_reviewers_list_is_empty(browser, tmp_path):
    table = run(patients(300), type="Table", by="arm", columns=["age"]).model_copy(update={"min_count": 11})
    write_publication(publication_of(AnalysesDocument({"table": table})), tmp_path)
    browser.show(tmp_path / "index.html")
    browser.until(lambda: browser.run("return document.querySelectorAll('#checks li').length"), "the checks")
    assert browser.text("#findings ul") == "The checks below found nothing to list."


def test_a_publication_prints_true_digits_and_a_journals_words(browser, tmp_path):
    frame = patients(300)
    frame.loc[:2, "age"] = np.nan
    labels = {"arm": ColumnLabel(value_labels={"drug": MARKUP}), "time": ColumnLabel(unit="days")}
    terms = [term("arm", np.log(20), np.log(170.3 / 20) / 1.959964, "drug", "placebo")]
    terms.append(term("age", np.log(1.0299), 0.006))
    odds = {"type": "Glm", "method": "Logistic regression", "outcome": "ill", "ratioName": "Odds ratio", "terms": terms}
    team = {
        "curves": run(frame, type="KaplanMeier", time="time", event="died", by="arm", times=["2", "365"]),
        "table": run(frame[1:], type="Table", by="arm", columns=["age"]),
        "odds": AnalysesDocument.model_validate({"it": odds}).root["it"],
        "risk": results().root["risk"],
    }
    team = {name: each.model_copy(update={"labels": labels, "min_count": 11}) for name, each in team.items()}
    publication = publication_of(AnalysesDocument(team))
    write_publication(publication, tmp_path)
    browser.show(tmp_path / "index.html")
    browser.until(lambda: browser.run("return document.querySelectorAll('svg.plot').length") == 2, "all plots")
    assert browser.text("#review li").startswith("Nearly the same number of rows: curves on one side, and table")
    curves, forest = browser.run("return [...document.querySelectorAll('svg.plot')].map((svg) => svg.textContent)")
    assert ("Time (days)" in curves, f"arm = {MARKUP}" in curves, "median" in curves) == (True, True, False)
    assert "&amp;20.00 (2.35 to 170.30)" in forest
    assert "1.030 (1.018 to 1.042)" in forest
    total = publication.analyses.root["table"].characteristics[0].total
    for text in (
        "median time to event in days (95 % CI)",
        " and 1.00, no CI",
        f"{total.mean_least:g} to {total.mean_most:g}",
        "auc 0.884",
    ):
        assert text in browser.text("main")
    assert browser.complaints() == []


@pytest.mark.parametrize("screen", [(360, "dark"), (1200, "light")], ids=["phone", "desktop"])
def test_sites_subgroups_and_calibration_have_plots(browser, tmp_path, screen):
    model = {"type": "Glm", "family": "Binomial", "outcome": "ill", "terms": ["arm", "age"], "performance": True}
    sites = run(patients(), consenting=range(4), heterogeneity=True, **model)
    subgroups = run(patients(), subgroups={"of": "arm", "by": "stage"}, **model)
    publication = publication_of(AnalysesDocument({"sites": sites, "subgroups": subgroups}))
    write_publication(publication, tmp_path)
    browser.show(tmp_path / "index.html", *screen)
    browser.until(lambda: browser.run("return document.querySelectorAll('svg.plot').length") == 7, "all plots")
    first = publication.analyses.root["subgroups"].subgroups[0]
    for text in ("site-3", "Random effects", f"{first.ratio:.3f} (", "test of interaction", "AUC", "optimistic"):
        assert text in browser.text("main")
    assert browser.run("return document.documentElement.scrollWidth") <= screen[0]
    assert browser.run(_CUT_OR_OVERLAPPING) == browser.complaints() == []
