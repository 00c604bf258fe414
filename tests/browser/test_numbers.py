"""The numbers behind the page's curves and bars, and its words for them."""

import json
import math
from datetime import timedelta
from typing import Any

import pytest

from metisfl.api import MetricValue, RoundDocument
from metisfl.api.changes import ChangesDocument, head, summaries
from metisfl.display.formatting import duration, size
from metisfl.display.intervals import supported_digits
from metisfl_driver.local.results.record import RunRecord
from metisfl_reports.page import joined
from tests.browser.conftest import Browser
from tests.support.local_samples import record, round_document, rounds

MAX_BARS = 120


class Script:
    """Calls functions of the page's script."""

    def __init__(self, browser: Browser) -> None:
        browser.show("about:blank")
        self._browser = browser

    def __call__(self, function: str, *arguments: Any) -> Any:
        script = joined("format", "series")
        # As text, because the driver would sort the keys of objects.
        called = f"{script}\nreturn JSON.stringify({function}(...JSON.parse(arguments[0])))"
        return json.loads(self._browser.run(called, json.dumps(arguments)))


@pytest.fixture(scope="module")
def script(browser: Browser) -> Script:
    return Script(browser)


def sent(made: RunRecord) -> Any:
    """As it arrives in the page."""
    changes = ChangesDocument(federation=head(made.document), rounds=summaries(made.rounds), models=list(made.models))
    return json.loads(changes.model_dump_json(by_alias=True, exclude_none=True))


def with_rounds(entries: list[RoundDocument]) -> Any:
    bare = record(1)
    document = bare.document.model_copy(update={"metrics": []})
    return sent(bare.model_copy(update={"rounds": entries, "models": [], "document": document}))


def test_curves_pair_what_learners_report_with_what_is_held_out(script: Script) -> None:
    entries = [
        round_document(1, {"accuracy": 0.5, "loss": 2.0}, {"train_loss": 1.5}),
        round_document(2, {"accuracy": 0.6, "loss": 1.0}, {"train_loss": 0.5}),
    ]
    assert script("curves", with_rounds(entries)) == [
        {"name": "accuracy", "training": [], "heldOut": [[1, 0.5], [2, 0.6]], "evaluators": []},
        {"name": "loss", "training": [[1, 1.5], [2, 0.5]], "heldOut": [[1, 2.0], [2, 1.0]], "evaluators": []},
    ]


def test_the_initial_model_is_part_of_the_curve_where_it_was_evaluated(script: Script) -> None:
    accuracy = script("curves", sent(record(3)))[0]
    assert [version for version, _ in accuracy["heldOut"]] == [0, 1, 2, 3]
    assert accuracy["heldOut"][0][1] == 0.1


def test_metrics_of_evaluators_are_a_curve_of_their_own(script: Script) -> None:
    metric = MetricValue(name="accuracy", value=0.7, version=1, examples=9)
    entry = round_document(1, {"accuracy": 0.5}, {}).model_copy(update={"evaluator_metrics": [metric]})
    assert script("curves", with_rounds([entry])) == [
        {"name": "accuracy", "training": [], "heldOut": [[1, 0.5]], "evaluators": [[1, 0.7]]}
    ]


def test_values_that_are_not_finite_are_left_out(script: Script) -> None:
    entries = [round_document(1, {"loss": math.inf}, {}), round_document(2, {"loss": math.nan}, {})]
    assert script("curves", with_rounds(entries)) == []


def test_phases_add_up_to_the_rounds_time(script: Script) -> None:
    bars = script("phaseBars", sent(record(3))["rounds"])
    assert list(bars["phases"]) == ["train", "aggregate", "commit", "other"]
    assert sum(seconds[0] for seconds in bars["phases"].values()) == pytest.approx(2.0)


@pytest.mark.parametrize("count", [0, 1, MAX_BARS, MAX_BARS + 1, 1000])
def test_bars_stay_few_and_keep_the_mean(script: Script, count: int) -> None:
    bars = script("phaseBars", with_rounds(rounds(count))["rounds"])
    assert len(bars["first"]) <= MAX_BARS
    if count:
        assert bars["phases"]["train"] == pytest.approx([1.6] * len(bars["first"]))
        assert bars["first"][0] == 1


def test_words_for_those_who_do_not_see_the_drawings(script: Script) -> None:
    shown = sent(record(3))
    accuracy = script("curves", shown)[0]
    assert script("describeCurve", accuracy, "round") == "held-out accuracy from 0.1 at round 0 to 0.8286 at round 3"
    bars = script("phaseBars", shown["rounds"])
    assert script("describeBars", bars, "round").startswith("in the median round: train 1.60 s, aggregate 200 ms")


def test_a_spread_names_the_extremes_and_compares_with_the_local_baseline(script: Script) -> None:
    sites = {"a": (0.3, 0.5), "b": (0.1, 0.2), "c": (0.2, 0.1), "d": (None, 0.4)}
    evaluations = [
        {"learner": name, "metrics": {"loss": value}, "localBaseline": {"loss": alone}}
        for name, (value, alone) in sites.items()
    ]
    spread = script("spreadOf", "loss", evaluations, 0.2)
    assert [len(row["points"]) for row in spread["rows"]] == [3, 4]
    assert script("describeSpread", spread) == (
        "From 0.1 at b to 0.3 at a. Below the local baseline at 2 of 3 sites, and above it at 1."
    )
    alone = script("spreadOf", "loss", evaluations[:1], None)
    assert script("describeSpread", alone) == "0.3 at a. Below the local baseline at 1 of 1 site."
    assert script("spreadOf", "loss", evaluations[3:], None)["rows"] == [], "nothing that could be drawn"


def test_times_and_sizes_are_written_as_in_the_terminal(script: Script) -> None:
    seconds = [0, 0.04, 0.05, 0.42, 9.94, 9.96, 28.4, 59.6, 60, 200, 3599.7, 7200, 7500, 90_000, -3]
    assert [script("duration", each) for each in seconds] == [duration(timedelta(seconds=each)) for each in seconds]
    sizes = [0, 812, 1023, 1024, 1536, 1 << 20, 3 << 30, 5 << 40, 5 << 50]
    assert [script("size", each) for each in sizes] == [size(each) for each in sizes]


@pytest.mark.parametrize(
    ("value", "text"),
    [
        *((0.95249, "0.9525"), (1, "1"), (0, "0"), (0.1 + 0.2, "0.3"), (-1.23456, "-1.235")),
        *((12345.6, "12346"), (1e-5, "0.00001"), (1e300, "1e+300"), (None, "–")),
    ],
)
def test_numbers_have_four_significant_digits(script: Script, value: float | None, text: str) -> None:
    assert script("number", value) == text


def test_estimates_are_rounded_as_in_the_terminal_and_the_tables(script: Script) -> None:
    halves = [(value, 0.5, 0.7) for value in (5 / 8, 3 / 8, 123 / 200, 191 / 200, -5 / 8, -0.001)]
    for value, lower, upper in [*halves, (2.5, 0, 10), (0.0625, 0.05, 0.07), (1234.5, 1230, 1232), (424, 370, 480)]:
        assert script("supported", value, {"lower": lower, "upper": upper}) == supported_digits(value, lower, upper)[0]


def test_a_curve_of_only_the_result_names_its_value_once(script: Script) -> None:
    curve = {"name": "recall", "heldOut": [[3, 0.5]], "training": [], "evaluators": []}
    assert script("describeCurve", curve, "round", 3) == "held-out recall 0.5 at round 3"


def test_columns_of_numbers_have_their_points_in_line(script: Script) -> None:
    values = [0.95249, 1, 0, 0.00002, 12345.6, None]
    assert [script("decimals", value) for value in values[:3]] == ["0.9525", "1.0000", "0.0000"]
    assert [script("decimals", value) for value in values[3:]] == ["0.00002", "12346", "–"]


@pytest.mark.parametrize(("low", "high"), [(0, 1), (0.8, 0.97), (-3e-9, 4e-9), (0, 1e300), (1, 40)])
def test_axes_have_a_few_round_numbers_in_their_range(script: Script, low: float, high: float) -> None:
    marks = script("ticks", low, high, 4)
    assert 2 <= len(marks) <= 9
    assert low <= min(marks) < max(marks) <= high * (1 + 1e-9)
