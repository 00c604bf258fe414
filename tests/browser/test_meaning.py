"""What a newcomer reads in a report: digits, failures, missing intervals, long tables, legends, ties and names."""

from datetime import timedelta

import pytest

from metisfl.api import ActivityDocument, EvaluationDocument, FederationState, MetricValue, WarningDocument
from metisfl.api.documents import NetBenefit, ResultDocument, ValidationDocument, ValidationRow
from metisfl.display.site_names import SiteNames
from metisfl.metrics.intervals import Interval
from metisfl_driver.local.results.report import write_report
from metisfl_reports.result_files.validation import validation_files
from tests.support.local_samples import START, learner, record

SITES = ["site1-0", "site2-0", "site3-0"]
ACCURACY = Interval(0.96, 0.87, 0.99, 0.5)
LEARNERS = "[aria-label=Learners]"

_LEGEND_BELOW_DATA = """
const svg = document.querySelector(arguments[0]), box = (node) => node.getBoundingClientRect();
const texts = [...svg.querySelectorAll("text")], named = (text) => box(texts.find((each) => each.textContent === text));
const legend = ["Model", "Treat all", "Treat none"].map(named), axis = named("Threshold of risk");
const { bottom, right } = box(svg);
return legend.every((each) => each.top >= axis.bottom && each.bottom <= bottom && each.right <= right);
"""


@pytest.fixture
def show(browser, tmp_path):
    def show(made, width=1200, **changes):
        made = made.model_copy(update={"document": made.document.model_copy(update=changes)})
        write_report(made, tmp_path / "report.html")
        browser.complaints()
        browser.show(tmp_path / "report.html", width)
        assert browser.complaints() == []

    return show


def validation(*intervals, **fields):
    """The validation of three sites, of which the first ones have these intervals of their accuracy."""
    own = [{"accuracy": each} for each in intervals] + [{}] * (3 - len(intervals))
    return ValidationDocument(
        source="Learners",
        examples=201,
        site_count=3,
        has_persons=False,
        min_count=11,
        classes=["no", "yes"],
        overall=ValidationRow.of("all", 201, 60, {"accuracy": ACCURACY}),
        sites=[ValidationRow.of(site, 67, 20 if each else None, each) for site, each in zip(SITES, own, strict=True)],
        **fields,
    )


def validated(accuracies, document, baselines=(None,) * 3):
    metric = MetricValue(name="accuracy", value=64 / 67, version=3, examples=201, lower=0.87, upper=0.99)
    result = ResultDocument(version=3, sha256="", metrics=[metric], validations=[document])
    evaluations = [
        EvaluationDocument(
            version=3,
            learner=site,
            examples=67,
            metrics={"accuracy": value},
            local_baseline={"accuracy": alone} if alone else {},
        )
        for site, value, alone in zip(SITES, accuracies, baselines, strict=True)
    ]
    made = record(3)
    federation = made.document.model_copy(update={"result": result, "learners": list(map(learner, SITES))})
    return made.model_copy(update={"document": federation, "evaluations": evaluations})


def timed(seconds):
    """One round of two seconds, in which each learner has trained for so long."""
    activities = [
        ActivityDocument(number=1, learner=name, activity=activity, started_at=START + timedelta(seconds=at))
        for name, end in seconds.items()
        for activity, at in (("Training", 0), ("Idle", end))
    ]
    made = record(1)
    document = made.document.model_copy(update={"learners": list(map(learner, seconds))})
    return made.model_copy(update={"document": document, "activities": activities})


def rows(browser, selector):
    return [line.split("\t") for line in browser.text(f"{selector} tbody").splitlines()]


def click(browser, selector, text):
    script = "[...document.querySelectorAll(arguments[0])].find((each) => each.textContent === arguments[1]).click()"
    browser.run(script, f"{selector} button", text)


def test_equal_values_look_equal(browser, show):
    values = [64 / 67, 23 / 26, 0.9]
    show(validated(values, validation(ACCURACY, Interval(0.88, 0.70, 0.96, 0.6)), baselines=values))
    assert [row[2:] for row in rows(browser, "#sites")] == [["0.96"] * 2, ["0.88"] * 2, ["≈0.9"] * 2]
    assert browser.text("#sites figcaption") == (
        "From 0.88 at site2-0 to 0.96 at site1-0. About equal to the local baseline at 3 of 3 sites."
    )
    assert browser.text("#sites .legend").endswith("mean 0.96")
    assert browser.text("#figures .value") == "0.96"


def test_a_run_whose_learner_has_raised_has_failed_and_shows_the_error(browser, show):
    error = "train raised ValueError: the data are gone (task of round 3)"
    made = record(2, FederationState.TRAINING, "silo-a-0 ended: its code raised an error (exit status 4)")
    show(made.model_copy(update={"failed_log": "logs/silo-a-0.log"}), learners=[learner("silo-a-0", "Lost", error)])
    assert browser.text("#state") == "Failed"
    assert f"silo-a-0: {error}" in browser.text(".summary")
    assert "logs/silo-a-0.log" in browser.text(".summary")

    show(made.model_copy(update={"is_running": True}), learners=[learner("silo-a-0", "Lost", error)])
    assert (browser.text("#state"), browser.text("#errors")) == ("Unfinished", "")


def test_missing_intervals_are_explained_beside_their_table(browser, show):
    needed = "a site needs at least 11 held-out examples in each class."
    show(validated([0.9, 0.8, 0.7], validation()))
    assert browser.text("#sites .scroll + p") == f"≈ marks a rounded value without an interval. For intervals, {needed}"
    assert "policy" not in browser.text("main")
    assert "a site needs" not in browser.text("#analyses")

    show(validated([0.96, 0.8, 0.7], validation(ACCURACY)))
    table = "#analyses [aria-label='validation: site']"
    assert "≈20" in browser.text(table)
    assert browser.text(f"{table} + p") == "≈ marks a count that is rounded to a multiple of 5."
    assert browser.text(f"{table} + p + p") == f"No intervals at site2, site3: for intervals, {needed}"


@pytest.mark.parametrize(
    ("slow", "caption"),
    [
        ({4: 1.9, 17: 1.9}, "Round 1 waited up to 1.8 s longer for a-4 and a-17 than for the others."),
        ({4: 0.7, 17: 1.9}, "Round 1 waited up to 1.8 s longer for a-17 and a-4 than for the others."),
        ({}, ""),
    ],
)
def test_all_slow_learners_are_named(browser, show, slow, caption):
    show(timed({f"a-{number}": slow.get(number, 0.1) for number in range(20)}))
    assert browser.text("#timeline figcaption") == caption
    assert len(rows(browser, LEARNERS)) == 20
    assert browser.run(f"const e = document.querySelector('{LEARNERS}'); return e.scrollHeight <= e.clientHeight")


def test_a_long_table_says_so_and_is_sorted_by_any_column(browser, show):
    show(timed({f"a-{number}": {28: 0.95, 29: 1.9}.get(number, 0.1) for number in range(30)}))
    assert len(rows(browser, LEARNERS)) == 25
    for _ in range(2):
        click(browser, LEARNERS, "time in last round")
    assert [(row[0], row[2]) for row in rows(browser, LEARNERS)[:2]] == [("a-29", "1.90 s"), ("a-28", "950 ms")]
    assert browser.text(f"{LEARNERS} [aria-sort=descending]") == "time in last round"
    click(browser, LEARNERS, "Show all 30 rows")
    click(browser, LEARNERS, "learner")
    assert [row[0] for row in rows(browser, LEARNERS)] == [f"a-{number}" for number in range(30)]


def test_many_warnings_do_not_end_without_a_sign(browser, show):
    show(record(1), warnings=[WarningDocument(reason="TaskFailed", message=f"number {n}") for n in range(9)])
    assert "number 8" not in browser.text("#warnings")
    click(browser, "#warnings", "Show all 9 warnings")
    assert "number 8" in browser.text("#warnings")


def test_the_legend_of_a_decision_curve_is_below_its_data(browser, show, tmp_path):
    points = [NetBenefit(threshold=at, model=0.29, treat_all=0.3 - 0.7 * at / (1 - at)) for at in (0.1, 0.5, 0.9)]
    document = validation(net_benefits=points)
    for width in (1200, 320):
        show(validated([1, 1, 1], document), width)
        assert browser.run(_LEGEND_BELOW_DATA, "#analyses svg")
    (tmp_path / "decision.svg").write_text(validation_files(document)["validation_decision.svg"])
    browser.show(tmp_path / "decision.svg")
    assert browser.run(_LEGEND_BELOW_DATA, "svg")


@pytest.mark.parametrize(
    ("values", "caption"),
    [([1, 1, 1], "≈1 at all 3 sites."), ([1, 0.5, 1], "From ≈0.5 at site2-0 to ≈1 at site1-0 and site3-0.")],
)
def test_sites_that_tie_are_not_compared(browser, show, values, caption):
    show(validated(values, validation()))
    assert browser.text("#sites figcaption") == caption


def test_a_short_round_has_waited_for_nobody(browser, show):
    made = timed({"a-0": 0.01, "a-1": 0.04})
    short = made.rounds[0].model_copy(update={"ended_at": START + timedelta(seconds=0.05)})
    show(made.model_copy(update={"rounds": [short]}))
    assert browser.text("#timeline figcaption") == ""
    assert browser.text("#curves").count("from") == 1, "the accuracy; the loss has only one version"


def test_sites_are_called_by_their_labels(browser, show):
    labels = {"site1": "東京病院", "site2": "Больница", "site3": "Αθήνα"}
    made = validated([0.96, 0.8, 0.7], validation(ACCURACY, group_labels=labels))
    groups = "".join(f"  - {{name: {name}, parameters: {{siteLabel: {label}}}}}\n" for name, label in labels.items())
    made = made.model_copy(update={"federation_yaml": made.federation_yaml + groups})
    warnings = [WarningDocument(reason="RowsDropped", learner="site2-0", message="more than at site1-0")]
    document = SiteNames(made.federation.spec).in_document(made.document.model_copy(update={"warnings": warnings}))
    show(made.model_copy(update={"document": document, "warnings": document.warnings}))
    assert browser.text("#warnings li span") == " · Больница"
    assert browser.text("#warnings li p") == "more than at 東京病院"
    assert [row[0] for row in rows(browser, "#sites")] == list(labels.values())
    assert browser.text("#sites figcaption") == "From ≈0.7 at Αθήνα to 0.96 at 東京病院."
    assert "site1" not in browser.text("#analyses")
    assert "東京病院" in browser.text("#analyses")
    assert rows(browser, LEARNERS)[0][:2] == ["site1-0", "東京病院"]
