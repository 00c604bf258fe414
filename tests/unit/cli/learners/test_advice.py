"""`metisfl check` gives advice on the mistakes of beginners."""

import sys
from pathlib import Path

import pytest
from click.testing import CliRunner

from metisfl_cli.main import main

CALL = "super().__init__(context, model, (x, y), (-x, y))"
LEARNER = f"""import torch
from metisfl_learner.adapters.torch import TorchLearner

class Mine(TorchLearner):
    def __init__(self, context):
        x, y = torch.randn(12, 4), torch.arange(12) % 3
        model = torch.nn.Linear(4, 3)
        {CALL}
"""


@pytest.fixture
def check(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(sys, "path", list(sys.path))

    def run(right, wrong):
        Path("mistaken.py").write_text(LEARNER.replace(right, wrong))
        return CliRunner().invoke(main, ["check", "mistaken:Mine"])

    yield run
    sys.modules.pop("mistaken", None)


@pytest.mark.parametrize(
    ("right", "wrong", "expected"),
    [
        (
            "(4, 3)",
            "(5, 3)",
            ["another width", f"line 8: {CALL}", "batch: float32 of shape (2, 4), int64 of shape (2,)"],
        ),
        ("(4, 3)", "(4, 2)", ["one output for each class", f"line 8: {CALL}", "batch: float32 of shape (12, 4)"]),
        ("(12, 4)", "(12, 4).double()", ["x.float()", f"line 8: {CALL}", "batch: float64 of shape (2, 4)"]),
        ("% 3", "% 3.0", ["labels must be int64", "float32 of shape (2,)"]),
        (CALL, "self.model = model", ["super().__init__(context, model, …)", "line 5: def __init__"]),
        (CALL, "self.context = context", ["super().__init__(context, model, …)"]),
        (CALL, 'context.parameters["data"]', ["parameters: {data: VALUE}", 'line 8: context.parameters["data"]']),
        (CALL, "import pickle; pickle.dumps(lambda: x)", ['multiprocessing_context="fork"']),
        ("  model =", "   model =", ["indent all lines", "line 7: model = torch"]),
    ],
)
def test_a_mistake_gets_advice(check, right, wrong, expected):
    result = check(right, wrong)
    assert result.exit_code == 1
    assert [part for part in expected if part not in result.output] == [], result.output
    assert result.output.count("advice: ") == 1


@pytest.mark.parametrize("wrong", [f"{CALL}; self.modle", f"self.modle; {CALL}"])
def test_a_misspelt_attribute_is_not_taken_for_a_forgotten_constructor(check, wrong):
    result = check(CALL, wrong)
    assert "your code: mistaken.py, line 8" in result.output
    assert "advice" not in result.stderr.partition("\nError: ")[2]


def test_a_warning_is_printed_once(check):
    result = check(CALL, f'{CALL}; context.warn("Small", "the data set is small")')
    assert result.stderr == "warning: the data set is small\n"
