"""The report in a real browser: wide and narrow, light and dark."""

from collections.abc import Callable
from datetime import timedelta
from pathlib import Path

import pytest

from metisfl.api import (
    ActivityDocument,
    EvaluationDocument,
    FederationState,
    MetricValue,
    PartialConfusionMatrix,
    WarningDocument,
)
from metisfl_driver.local.results.record import RunRecord, upgraded
from metisfl_driver.local.results.report import write_report
from metisfl_reports.page import joined
from tests.browser.conftest import Browser
from tests.support.local_samples import START, judged, learner, overfitted, record

WIDTHS = [1280, 400]
SCHEMES = ["light", "dark"]
SECOND = timedelta(seconds=1)

CONTRAST = """
const channels = colour => colour.match(/[0-9.]+/g).slice(0, 3).map(Number);
const luminance = colour => {
  const linear = c => c <= 0.04045 ? c / 12.92 : ((c + 0.055) / 1.055) ** 2.4;
  const [r, g, b] = channels(colour).map(c => linear(c / 255));
  return 0.2126 * r + 0.7152 * g + 0.0722 * b;
};
const behind = element => {
  for (let e = element; e; e = e.parentElement) {
    const colour = getComputedStyle(e).backgroundColor;
    if (!colour.endsWith(", 0)")) return colour;
  }
  return getComputedStyle(document.body).backgroundColor;
};
const ratio = (element, property) => {
  const [a, b] = [getComputedStyle(element)[property], behind(element)].map(luminance);
  return (Math.max(a, b) + 0.05) / (Math.min(a, b) + 0.05);
};
const shown = e => e.getClientRects().length > 0 && e.textContent.trim() !== "";
const words = [...document.querySelectorAll(
  "h1, h2, h3, p, .state, dt, dd, th, td, figcaption, .legend span, button, summary, footer")];
return {
  words: Math.min(...words.filter(shown).map(e => ratio(e, "color"))),
  labels: Math.min(...[...document.querySelectorAll("svg text")].filter(shown).map(e => ratio(e, "fill"))),
};
"""

DRAWN = """
return [...document.querySelectorAll("figure svg")].map(svg => {
  const box = svg.getBoundingClientRect();
  return [...svg.querySelectorAll("path")].filter(path => {
    const style = getComputedStyle(path), size = path.getBoundingClientRect();
    const paint = style.stroke !== "none" ? style.stroke : style.fill;
    return paint.startsWith("rgb") && size.height > 2 && size.left >= box.left - 1 && size.right <= box.right + 1;
  }).length;
});
"""


@pytest.fixture(scope="module")
def report(tmp_path_factory: pytest.TempPathFactory) -> Path:
    page = tmp_path_factory.mktemp("report") / "report.html"
    made = record(12, message="version 12 reached accuracy ≥ 0.95")
    activities = [
        ActivityDocument(
            number=1 + 2 * n + late, learner=each.id, activity=activity, started_at=START + late * 2 * SECOND
        )
        for n, each in enumerate(made.document.learners)
        for late, activity in enumerate(["Idle", "Training"])
    ]
    write_report(made.model_copy(update={"activities": activities}), page)
    return page


Shown = Callable[[RunRecord], None]


@pytest.fixture
def show(browser: Browser, tmp_path: Path) -> Shown:
    def show(made: RunRecord) -> None:
        write_report(upgraded(made), tmp_path / "report.html")
        browser.complaints()
        browser.show(tmp_path / "report.html")
        assert browser.complaints() == []

    return show


def test_the_page_is_quiet_and_asks_for_nothing_but_itself(browser: Browser, report: Path) -> None:
    browser.show("about:blank")  # An earlier test's live page would go on asking its server, which has ended.
    browser.complaints()
    browser.requested()
    browser.show(report, 1280, "light")
    assert browser.run("return document.title") == "digits: complete"
    assert browser.complaints() == []
    asked = browser.requested()
    assert report.as_uri() in asked
    assert all(address == report.as_uri() or address.startswith("data:") for address in asked)


@pytest.mark.parametrize("scheme", SCHEMES)
@pytest.mark.parametrize("width", WIDTHS)
def test_curves_and_bars_are_drawn_inside_their_frames(browser: Browser, report: Path, width: int, scheme: str) -> None:
    browser.show(report, width, scheme)
    accuracy, loss, activities, phases = browser.run(DRAWN)
    assert accuracy == 1
    assert loss == 2
    assert activities == 2, "waiting and training"
    assert phases == 4


@pytest.mark.parametrize("width", [1280, 768, 400, 320])
def test_the_page_never_scrolls_sideways(browser: Browser, report: Path, width: int) -> None:
    browser.show(report, width, "light")
    browser.run("document.querySelectorAll('details').forEach(details => details.open = true)")
    assert browser.run("return document.documentElement.scrollWidth") <= width


@pytest.mark.parametrize("scheme", SCHEMES)
def test_text_can_be_read(browser: Browser, report: Path, scheme: str) -> None:
    browser.show(report, 1280, scheme)
    browser.run("document.querySelectorAll('details').forEach(details => details.open = true)")
    contrast = browser.run(CONTRAST)
    assert contrast["words"] >= 4.5, "WCAG 2.2, 1.4.3"
    assert contrast["labels"] >= 4.5


def test_light_and_dark_differ(browser: Browser, report: Path) -> None:
    colours = set()
    for scheme in SCHEMES:
        browser.show(report, 1280, scheme)
        colours.add(browser.run("return getComputedStyle(document.body).backgroundColor"))
    assert len(colours) == 2


@pytest.mark.parametrize("width", WIDTHS)
def test_labels_are_large_enough(browser: Browser, report: Path, width: int) -> None:
    browser.show(report, width, "light")
    sizes = browser.run(
        "return [...document.querySelectorAll('svg text')].filter(t => t.getClientRects().length).map(t =>"
        " parseFloat(getComputedStyle(t).fontSize) * Math.hypot(t.getScreenCTM().a, t.getScreenCTM().b))"
    )
    assert min(sizes) >= 9, "CSS pixels"


def test_the_figures_are_those_of_the_best_version(browser: Browser, show: Shown) -> None:
    show(overfitted())
    remark = "version 2, mean over sites"
    assert browser.text("#figures").splitlines()[:6] == ["accuracy", "0.97", remark, "loss", "0.25", remark]
    assert browser.text("#about").startswith("Result\nversion 2 of 4, which has the best loss.")
    assert "and 0.25 for the result" in browser.text("#curves")
    assert browser.run("return document.querySelectorAll('#curves line.result').length") == 2


def test_what_is_pooled_only_for_the_result_is_in_no_curve(browser: Browser, show: Shown) -> None:
    run = overfitted()
    totals = [MetricValue(name=name, value=0.123, version=2, examples=360, pooled=True) for name in ("accuracy", "f1")]
    show(run.model_copy(update={"models": [run.models[0].model_copy(update={"metrics": totals})]}))
    assert browser.text("#figures").count("0.123") == 2
    assert "accuracy" in browser.text("#curves")
    assert "0.123" not in browser.text("#curves")
    assert "f1" not in browser.text("#curves")


def test_a_figure_says_if_a_site_has_not_evaluated_the_result(browser: Browser, show: Shown) -> None:
    run = overfitted()
    evaluated = upgraded(run).result.metrics[0].examples
    learners = [
        learner(f"site-{index}").model_copy(update={"test_examples": examples, "contributions": count})
        for index, (examples, count) in enumerate([(evaluated, 2), (34, 1), (500, 0)])
    ]
    show(run.model_copy(update={"document": run.document.model_copy(update={"learners": learners})}))
    remark = f"version 2, mean over sites, on {evaluated} of {evaluated + 34} held-out examples"
    assert browser.text("#figures").splitlines()[:3] == ["accuracy", "0.97", remark]


def evaluated_without_a_site(versions: list[int]) -> RunRecord:
    """A run without a result, in which a site with 90 of the 360 held-out examples has not evaluated these versions."""

    def reduced(document):
        metrics = [
            metric.model_copy(update={"examples": 270 if metric.version in versions else 360})
            for metric in document.metrics
        ]
        return document.model_copy(update={"metrics": metrics})

    run = record(12)
    document = reduced(run.document).model_copy(update={"result": None})
    history = {"rounds": list(map(reduced, run.rounds)), "models": list(map(reduced, run.models))}
    return run.model_copy(update={"document": document, **history})


@pytest.mark.parametrize(
    ("versions", "subject"),
    [
        ([12], "Version 12 was"),
        ([3, 4, 5, 8, 11, 12], "Versions 3–5, 8, 11–12 were"),
        ([4, 6, 8, 10, 12], "5 of the versions from 4 to 12 were"),
    ],
)
def test_incomplete_metrics_are_marked_in_figures_curves_and_tables(browser, show, versions, subject):
    show(evaluated_without_a_site(versions))
    assert "version 12, mean over sites, on 270 of 360 held-out examples" in browser.text("#figures")
    assert browser.text("#curves").count(f"{subject} evaluated on only some of the 360 held-out examples.") == 2
    assert "270 of 360" in browser.text("#models tbody tr")
    browser.run("document.querySelector('#rounds details').open = true")
    browser.until(lambda: browser.text("#rounds").count("270 of 360") == len(versions), "the marked rounds")


def test_the_best_value_is_marked_if_it_has_a_figure_of_its_own(browser, show):
    run = overfitted()
    names = [*"abcdefgh", "loss"]  # The page has no room for so many metrics.
    metrics = [MetricValue(name=name, value=0.25, version=2, examples=270) for name in names]
    show(run.model_copy(update={"models": [run.models[0].model_copy(update={"metrics": metrics})]}))
    assert "best loss\n0.25\nversion 2, on 270 of 360 held-out examples" in browser.text("#figures")


def test_complete_metrics_are_not_marked(browser, show):
    show(evaluated_without_a_site([]))
    assert "only some" not in browser.text("#curves")
    assert "held-out" not in browser.text("#figures") + browser.text("#models")


def test_with_personal_tensors_the_figures_are_those_of_the_last_version(browser: Browser, show: Shown) -> None:
    show(overfitted(has_personal_tensors=True))
    assert browser.text("#figures").splitlines()[3:6] == ["loss", "0.555", "version 4, mean over sites"]


def test_the_first_thing_to_see_is_how_good_the_model_is(browser: Browser, show: Shown) -> None:
    show(record(12))
    figures, remark = browser.text("#figures").splitlines(), "version 12, mean over sites"
    assert figures[:6] == ["accuracy", "0.952", remark, "loss", "0.2383", remark]
    assert browser.text("#reached") == "12 of 20 rounds"


@pytest.mark.parametrize(
    ("state", "word"),
    [
        (FederationState.COMPLETE, "complete"),
        (FederationState.FAILED, "failed"),
        (FederationState.TRAINING, "failed"),
    ],
)
def test_the_verdict_is_one_word(browser: Browser, show: Shown, state: FederationState, word: str) -> None:
    show(record(2, state, message="silo-a-0 ended"))
    assert browser.run("return document.title") == f"digits: {word}"
    assert browser.text("#state") == word.capitalize()
    assert browser.text("#status") == "silo-a-0 ended"


def test_a_failed_federation_says_what_its_learners_said(browser: Browser, show: Shown) -> None:
    failed = record(2, FederationState.FAILED)
    lost = [learner("silo-a-0", "Lost", "its code raised ValueError")]
    show(failed.model_copy(update={"document": failed.document.model_copy(update={"learners": lost})}))
    header, row = browser.text("[aria-label=Learners] table").splitlines()
    assert header.split("\t")[:2] == ["learner", "last error"]
    assert row.split("\t")[:2] == ["silo-a-0", "its code raised ValueError"]


def test_learners_show_how_many_of_their_rows_they_use(browser: Browser, show: Shown) -> None:
    def rows_used(sizes: list[dict[str, int]], table: str, title: str) -> list[str]:
        made = record(2)
        learners = [learner(f"silo-{number}").model_copy(update=size) for number, size in enumerate(sizes)]
        show(made.model_copy(update={"document": made.document.model_copy(update={"learners": learners})}))
        header, *rows = [line.split("\t") for line in browser.text(f"[aria-label='{table}'] table").splitlines()]
        return [row[header.index(title)] for row in rows]

    sizes = [{"usable_rows": 1347, "partitions": 3}, {"usable_rows": 449}, {"partitions": 2}, {}]
    assert rows_used(sizes, "Learners", "rows used") == ["449 of 1347", "449 of 449", "1 of 2 partitions", "\u2013"]
    assert rows_used(sizes * 51, "Learner groups", "rows used by each") == ["33.3 % to 100.0 %"]


def test_the_slowest_learner_is_named_although_its_upload_is_reported_late(browser: Browser, show: Shown) -> None:
    def activities(name: str, uploading: float) -> list[ActivityDocument]:
        starts = {"Training": 0.01, "Uploading": uploading, "Idle": uploading + 0.01}
        return [
            ActivityDocument(number=1, learner=name, activity=activity, started_at=START + at * SECOND)
            for activity, at in starts.items()
        ]

    # The round ends after 2 s.
    fast = [*activities("silo-a-0", 0.1), *activities("silo-a-1", 0.1)]
    slow = [*activities("silo-b-0", 0.79), *activities("silo-b-1", 2.002)]
    show(record(1).model_copy(update={"activities": fast + slow}))
    caption = "Round 1 waited up to 1.9 s longer for silo-b-1 and silo-b-0 than for the others."
    assert browser.text("#timeline figcaption") == caption


def test_a_matrix_without_any_count_is_explained_instead(browser: Browser, show: Shown) -> None:
    made = record(2)
    matrix = PartialConfusionMatrix(version=2, source="Learners", counts=[[None, None], [None, None]])
    show(
        made.model_copy(update={"document": made.document.model_copy(update={"partial_confusion_matrices": [matrix]})})
    )
    assert "The matrix is not shown. One of its counts is below table.minCount" in browser.text("#confusion")
    assert browser.text("#confusion table") == ""


def test_a_matrix_with_dashes_says_how_to_see_its_counts(browser: Browser, show: Shown) -> None:
    made = record(2)
    matrix = PartialConfusionMatrix(version=2, source="Learners", counts=[[None, 0], [None, None]])
    show(
        made.model_copy(update={"document": made.document.model_copy(update={"partial_confusion_matrices": [matrix]})})
    )
    assert "--set table.minCount=1" in browser.text("#confusion")


def test_an_interruption_stays_a_gap_before_a_short_activity(browser: Browser) -> None:
    spans = [("Training", 0), ("Left", 1000), ("Idle", 3000), ("Training", 3001)]
    script = """
    const spans = arguments[0].map(([activity, from]) => ({ activity, from }));
    return segmentsOf(spans, 0, 4000).map(({ from, to }) => [from, to]);"""
    browser.show("about:blank")
    segments = browser.run(joined("format", "activities", "spans") + script, spans)
    assert segments == [[0, 1000], [3000, 3001], [3001, 4000]]


def test_the_round_table_is_bounded(browser: Browser, show: Shown) -> None:
    show(record(1200))
    browser.run("document.querySelector('#rounds details').open = true")
    rows = browser.until(lambda: browser.run("return document.querySelectorAll('#rounds tbody tr').length"), "rows")
    assert rows == 500
    assert browser.run("return document.querySelector('#rounds tbody tr:last-child td').innerText") == "1200"
    assert "700 earlier rounds" in browser.text("#rounds details")


def test_what_learners_say_is_text_and_not_markup(browser: Browser, show: Shown) -> None:
    words = "</script><script>window.ran = true</script><b>&lt;"
    failed = record(2, FederationState.FAILED, message=words)
    metric = MetricValue(name="a<b>", value=1.0, version=2, examples=1)
    first = failed.rounds[0].model_copy(update={"train_metrics": {"$x^2$ <b>": 1.0}, "metrics": [metric]})
    document = failed.document.model_copy(update={"learners": [learner("silo-a-0", "Lost", words)]})
    show(failed.model_copy(update={"rounds": [first], "document": document}))
    assert browser.text("#status") == words
    assert words in browser.text("#learners")
    assert "$x^2$ <b>" in browser.text("#curves")
    assert browser.run("return [window.ran ?? null, document.querySelectorAll('main b').length]") == [None, 0]


@pytest.mark.parametrize("count", [0, 1, 2, 400])
def test_any_number_of_rounds_gives_a_page(browser: Browser, show: Shown, count: int) -> None:
    show(record(count, FederationState.FAILED).model_copy(update={"models": []}))
    assert browser.text("#name") == "digits"
    assert ("No model was committed" in browser.text("#models")) == (count == 0)


@pytest.mark.parametrize("encrypted", [False, True])
def test_checksums_of_encrypted_versions_are_explained(browser: Browser, show: Shown, encrypted: bool) -> None:
    run = record()
    show(run.model_copy(update={"models": [model.model_copy(update={"encrypted": encrypted}) for model in run.models]}))
    assert ("those of the encrypted file" in browser.text("#models")) == encrypted


def test_ids_in_the_page_are_unique(browser: Browser, show: Shown) -> None:
    show(record())
    found = browser.run("return [...document.querySelectorAll('[id]')].map(element => element.id)")
    assert len(found) == len(set(found))


def test_a_curve_can_be_read_with_the_keyboard(browser: Browser, show: Shown) -> None:
    show(record(12))
    browser.run("document.querySelector('#curves [tabindex]').focus()")
    for _ in range(2):
        browser.driver.switch_to.active_element.send_keys("\ue012")  # left
    assert browser.text("#curves .legend").split() == [
        "held-out",
        "examples",
        "0.9478",
        "target",
        "0.97",
        "round",
        "11",
    ]


def test_each_site_has_its_results(browser: Browser, show: Shown) -> None:
    values = {"silo-a-0": (0.5, 0.25), "silo-a-1": (0.75, None), "silo-b-0": (1.0, 0.5)}
    evaluations = [
        EvaluationDocument(
            version=3,
            learner=name,
            examples=90,
            metrics={"accuracy": value},
            local_baseline={} if baseline is None else {"accuracy": baseline},
        )
        for name, (value, baseline) in values.items()
    ]
    show(record(3).model_copy(update={"evaluations": evaluations}))
    assert [line.split("\t") for line in browser.text("#sites table").splitlines()] == [
        ["learner", "examples", "accuracy", "accuracy (local baseline)"],
        ["silo-a-0", "90", "0.5000", "0.2500"],
        ["silo-a-1", "90", "0.7500", ""],
        ["silo-b-0", "90", "1.0000", "0.5000"],
    ]
    assert browser.text("#sites .legend").splitlines() == ["federation", "local baseline", f"mean {1 - 0.6 / 3.5:.4g}"]
    assert browser.text("#sites figcaption") == (
        "From 0.5 at silo-a-0 to 1 at silo-b-0. Above the local baseline at 2 of 2 sites."
    )
    assert browser.run("return document.querySelectorAll('#sites circle').length") == 5
    show(record(3))
    assert browser.text("#sites") == ""


def test_evaluators_have_a_curve_a_column_and_a_table(browser: Browser, show: Shown) -> None:
    show(judged())
    browser.run("document.querySelector('#rounds details').open = true")
    browser.until(lambda: "0.5" in browser.text("#rounds details"), "the table of rounds")
    header, *rows = [line.split("\t") for line in browser.text("#rounds table").splitlines()]
    column = header.index("evaluators' accuracy")
    assert [row[column] for row in rows] == ["0.5000", "", "0.7500"]
    assert browser.text("#evaluators table").splitlines()[1].split("\t") == ["judge-0", "2", "1", "360", "0"]
    assert "evaluators' accuracy\n0.75\nversion 3" in browser.text("#figures")
    assert "evaluators" in browser.text("#curves .legend")
    show(record(3))
    assert browser.text("#evaluators") == ""


def test_warnings_are_listed_and_their_markup_stays_text(browser: Browser, show: Shown) -> None:
    made, markup = record(3), "</script><img src=x><b>bold</b>"
    show(made)
    assert browser.run("return document.querySelector('#warnings').hidden")
    warning = WarningDocument(reason="TaskFailed", learner=markup, message=markup, rounds=2, last_round=3)
    show(made.model_copy(update={"document": made.document.model_copy(update={"warnings": [warning]})}))
    assert browser.text("#warnings h2") == "1 warning"
    assert browser.text("#warnings p") == markup
    assert f"{markup} · 2 rounds" in browser.text("#warnings span")
    assert browser.run("return document.querySelectorAll('#warnings img, #warnings b').length") == 0
