"""Quantities, as Kubernetes reads them."""

import re
from collections.abc import Callable

import pytest

from metisfl.spec import fields
from metisfl.spec.fields import quantity_bytes


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("1000", 1000),
        ("2k", 2000),
        ("2Ki", 2048),
        ("512Mi", 512 * 1024**2),
        ("512M", 512 * 1000**2),
        ("1.5Gi", 3 * 1024**3 // 2),
        ("4Gi", 4 * 1024**3),
        ("2T", 2 * 1000**4),
        ("1Ti", 1024**4),
        ("3P", 3 * 1000**5),
        ("1.001M", 1_001_000),
        ("0.0015k", 1),
        # Forms that the spec does not take, and the API server has.
        ("1e9", 10**9),
        ("1E3", 1000),
        ("2E", 2 * 10**18),
        ("1Ei", 1024**6),
        ("1074815565824m", 1_074_815_565),
        ("5000000u", 5),
        ("7000000000n", 7),
    ],
)
def test_bytes_of_a_quantity(text: str, expected: int) -> None:
    assert quantity_bytes(text) == expected


_NUMBERS = ("0", "0.0", "0.2", "0.4999", "0.5", "0.50", "0.9", "1", "1.0", "1.5", "12", "12.25", "000", "-1.5", "-0.5")
_SCIENTIFIC = [f"{number}{e}{power}" for number in _NUMBERS for e in "eE" for power in ("-3", "-03", "-1", "-12", "0")]


@pytest.mark.parametrize(
    ("pattern", "holds"),
    [
        (fields.DECIMAL_PATTERN, lambda number: number >= 0),
        (fields.SIGNED_DECIMAL_PATTERN, lambda number: True),
        (fields.POSITIVE_DECIMAL_PATTERN, lambda number: number > 0),
        (fields.FRACTION_PATTERN, lambda number: 0 < number <= 1),
        (fields.BELOW_ONE_PATTERN, lambda number: 0 <= number < 1),
        (fields.BELOW_HALF_PATTERN, lambda number: 0 <= number < 0.5),
    ],
)
def test_a_decimal_may_be_written_with_a_power_of_ten(pattern: str, holds: Callable[[float], bool]) -> None:
    accepted = [text for text in _SCIENTIFIC if re.search(pattern, text)]
    assert all(holds(float(text)) for text in accepted)
    usual = {f"{digits}{power}" for digits in ("1", "2.5", "4") for power in ("e-3", "E-12", "e-02", "e-1")}
    assert {text for text in usual if re.search(pattern, text)} == {text for text in usual if holds(float(text))}
