"""Values without quotes, as kubectl 1.20.2 printed them: `kubectl label --local -f FILE -o json x=y`."""

from typing import Any

import pytest
import yaml

from metisfl.spec.reading.documents import yaml_text
from metisfl.spec.reading.scalars import kubectl_value
from metisfl.spec.reading.yaml_types import KubectlLoader, Loader

READ_BY_KUBECTL: dict[str, Any] = {
    **dict.fromkeys(["y", "Y", "yes", "on", "On", "true", "True"], True),
    **dict.fromkeys(["n", "N", "no", "off", "false"], False),
    **dict.fromkeys(["~", "null", "Null", ""], None),
    **{text: text for text in ["oN", "tRUE", "nULL", "12:30", "1:2:3.5", "=", "1,000", "1.2.3", "e5", "1e", "_1", "."]},
    **{text: text for text in ["2024-01-01", "2024-01-01T10:00:00Z", "1e400", "0b12", "0o8", "0xZZ", "+", "/data"]},
    **{"1e-3": 0.001, "5e-4": 0.0005, "1.5e3": 1500, "1E3": 1000, "1.10": 1.1, ".5": 0.5, "5.": 5, "+.5": 0.5},
    **{"0o10": 8, "089": 89, "08": 8, "00123": 83, "010": 8, "1_000": 1000, "1__0": 10, "1_": 1, "+5": 5, "-0": 0},
    **{"0x1F": 31, "0X1f": 31, "0b101": 5, "0B101": 5, "-0b11": -3, "99999999999999999999": 100000000000000000000},
}


@pytest.mark.parametrize("text", READ_BY_KUBECTL)
def test_a_value_is_what_kubectl_takes_it_for(text: str) -> None:
    value = kubectl_value(text)
    assert (type(value), value) == (type(READ_BY_KUBECTL[text]), READ_BY_KUBECTL[text])


@pytest.mark.parametrize("reader", [Loader, KubectlLoader, yaml.SafeLoader])
def test_text_that_is_written_stays_text_for_every_reader(reader: type[yaml.SafeLoader]) -> None:
    texts = {text: text for text in READ_BY_KUBECTL}
    assert yaml.load(yaml_text(texts), reader) == texts
