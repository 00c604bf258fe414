"""Federated metrics: example-weighted means."""

import sys
from fractions import Fraction
from itertools import permutations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from metisfl_controller.rounds.values.evaluation import Evaluation, EvaluationReport, Mean, weighted_means

values = st.floats(allow_nan=False, allow_infinity=False)
reports = st.lists(
    st.builds(EvaluationReport, st.integers(0, 2**48), st.dictionaries(st.sampled_from(["accuracy", "loss"]), values)),
    max_size=20,
)


@given(reports)
def test_means_are_those_of_exact_arithmetic(given_reports: list[EvaluationReport]) -> None:
    got = weighted_means(given_reports)
    for name in ("accuracy", "loss"):
        counted = [(r.examples, r.metrics[name]) for r in given_reports if r.examples and name in r.metrics]
        assert (name in got) == bool(counted)
        if counted:
            total = sum(n for n, _ in counted)
            exact = sum(n * Fraction(v) for n, v in counted) / total
            scale = max(abs(v) for _, v in counted)
            assert got[name].examples == total
            assert abs(Fraction(got[name].value) - exact) <= Fraction(scale) * Fraction(len(counted), 2**51) + 2**-1000


@given(st.floats(-1e308, 1e308), st.lists(st.integers(1, 2**48), min_size=1, max_size=20))
def test_the_mean_of_equal_values_is_that_value(value: float, examples: list[int]) -> None:
    """A target of 0.97 is met by learners that all report 0.97."""
    assert weighted_means(EvaluationReport(n, {"m": value}) for n in examples) == {"m": Mean(value, sum(examples))}


@pytest.mark.parametrize(
    ("given_reports", "expected"),
    [
        ([], {}),
        ([EvaluationReport(0, {"a": 1.0})], {}),
        ([EvaluationReport(10, {"a": 1.0}), EvaluationReport(0, {"a": 0.0})], {"a": Mean(1.0, 10)}),
        (
            [EvaluationReport(10, {"a": 1.0}), EvaluationReport(30, {"b": 2.0})],
            {"a": Mean(1.0, 10), "b": Mean(2.0, 30)},
        ),
        ([EvaluationReport(1, {"a": 0.0}), EvaluationReport(3, {"a": 1.0})], {"a": Mean(0.75, 4)}),
        (
            [EvaluationReport(1, {"a": sys.float_info.max}), EvaluationReport(1, {"a": -sys.float_info.max})],
            {"a": Mean(0.0, 2)},
        ),
        (
            [EvaluationReport(1, {"a": sys.float_info.max}), EvaluationReport(2**48, {"a": -sys.float_info.max})],
            {"a": Mean(-sys.float_info.max * (1 - 2.0**-47), 2**48 + 1)},
        ),
    ],
)
def test_weighted_means_of_known_reports(given_reports: list[EvaluationReport], expected: dict[str, Mean]) -> None:
    assert weighted_means(given_reports) == expected


def test_the_metrics_of_a_version_do_not_depend_on_the_order_of_the_reports() -> None:
    correct = {"a": 37, "b": 36, "c": 38}
    reports = {name: EvaluationReport(38, {"accuracy": count / 38}) for name, count in correct.items()}
    values = {Evaluation(1, dict(order)).means()["accuracy"].value for order in permutations(reports.items())}
    assert list(values) == [pytest.approx(111 / 114)]
