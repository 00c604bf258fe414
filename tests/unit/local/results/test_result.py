"""What `metisfl.run` returns."""

import math
import sys
from datetime import UTC, datetime, timedelta
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import numpy as np
import pytest
import torch
from safetensors.numpy import save_file
from safetensors.torch import save_file as save_torch

from metisfl.api import MetricValue, RoundDocument
from metisfl.wire.model_files import read_model
from metisfl_driver.local.results.result import MetricsTable, as_data_frame, metrics_table


def test_a_model_is_loaded_as_safetensors_saves_it(tmp_path: Path) -> None:
    random = np.random.default_rng(0)
    names = ["float16", "float32", "float64", "int8", "int16", "int32", "int64", "uint8", "bool"]
    arrays = {name: random.integers(0, 2, (3, 5)).astype(name) for name in names}
    arrays |= {"scalar": np.array(2.5), "empty": np.zeros((0, 4), np.float32)}
    save_file(arrays, tmp_path / "model", metadata={"federation": "digits"})
    loaded = read_model(tmp_path / "model")
    assert loaded.keys() == arrays.keys()
    for name, array in arrays.items():
        assert loaded[name].dtype == array.dtype
        np.testing.assert_array_equal(loaded[name], array)
        loaded[name][...] = 0


def test_a_model_of_bfloat16_is_loaded(tmp_path: Path) -> None:
    tensor = torch.randn(7, 3).to(torch.bfloat16)
    save_torch({"odd": torch.ones(1, dtype=torch.int8), "w": tensor}, tmp_path / "model")
    loaded = read_model(tmp_path / "model")["w"]
    assert loaded.dtype == "bfloat16"
    np.testing.assert_array_equal(loaded.astype(np.float32), tensor.float().numpy())


@pytest.fixture
def metrics() -> MetricsTable:
    """Of three rounds; the last version's loss is not known."""
    began = datetime(2026, 1, 1, tzinfo=UTC)
    rounds = [
        RoundDocument(
            number=number,
            version=number,
            started_at=began,
            ended_at=began + timedelta(seconds=1),
            participants=["a-0"],
            contributors=["a-0"],
            train_metrics={"train_loss": 1 / number},
            metrics=[MetricValue(name="accuracy", value=0.3 * number, version=number, examples=9)]
            if number < 3
            else [],
            evaluator_metrics=[MetricValue(name="accuracy", value=0.5, version=number, examples=9)],
        )
        for number in (1, 2, 3)
    ]
    record: Any = SimpleNamespace(rounds=rounds, models=[], document=SimpleNamespace(metrics=[], evaluator_metrics=[]))
    return metrics_table(record)


def test_metrics_have_a_row_for_each_round_and_a_column_for_each_metric(metrics: MetricsTable) -> None:
    expected = {
        "round": [1, 2, 3],
        "accuracy": [0.3, 0.6, math.nan],
        "train_loss": [1.0, 1 / 2, 1 / 3],
        "evaluators_accuracy": [0.5] * 3,
    }
    assert list(metrics) == list(expected)
    for name, column in expected.items():
        np.testing.assert_array_equal(metrics[name], column)


def test_metrics_are_a_data_frame_where_pandas_is_installed(
    metrics: MetricsTable, monkeypatch: pytest.MonkeyPatch
) -> None:
    frame = as_data_frame(metrics)
    assert frame.shape == (3, 4)
    assert frame["accuracy"].max() == metrics["accuracy"][1]
    monkeypatch.setitem(sys.modules, "pandas", None)
    assert as_data_frame(metrics) is metrics


def test_metrics_are_shown_as_a_table(metrics: MetricsTable) -> None:
    assert repr(metrics).splitlines() == [
        "round  accuracy  train_loss  evaluators_accuracy",
        "    1       0.3           1                  0.5",
        "    2       0.6         0.5                  0.5",
        "    3                0.3333                  0.5",
    ]
    page = metrics._repr_html_()
    assert page.count("<tr>") == 4
    assert "<th>accuracy</th>" in page
    assert "<td>0.3333</td>" in page


def test_no_metrics_are_shown_as_nothing() -> None:
    assert repr(MetricsTable()) == ""
