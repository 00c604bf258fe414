"""A generated project is trained, edited, continued and deleted, and its run still predicts with the result's code."""

import json
import re
import shutil
import subprocess
import sys
from pathlib import Path

import numpy as np
import pandas as pd
import pytest
import torch
from safetensors import safe_open
from safetensors.torch import load_file
from sklearn.metrics import root_mean_squared_error
from torch import nn

from tests.support import commands
from tests.support.table_template import with_plain_network
from tests.support.waiting import HANG_SECONDS

PEAK_MEMORY = """
import metisfl, os, sys
metisfl.predict(*sys.argv[1:])
for process in ["self", *open(f"/proc/self/task/{os.getpid()}/children").read().split()]:
    print(open(f"/proc/{process}/status").read())
"""


def metisfl(folder: Path, *arguments: str) -> subprocess.CompletedProcess[str]:
    done = commands.run(arguments, folder)
    assert done.returncode == 0, done.stdout + done.stderr
    return done


def houses(count: int) -> pd.DataFrame:
    a, b = np.random.default_rng(count).normal(size=(2, count)).round(3)
    return pd.DataFrame({"a": a, "b": b, "price": (100 + 30 * abs(a) + 10 * b).round(2)})


def plain_predictions(file: Path, frame: pd.DataFrame, activation: type[nn.Module]) -> np.ndarray:
    with safe_open(file, "pt") as opened:
        scaling = json.loads(opened.metadata()["metisfl.preparation"])
    x = np.column_stack([(frame[name] - each["offset"]) / each["scale"] for name, each in scaling["numbers"].items()])
    network = nn.Sequential(nn.Linear(2, 64), activation(), nn.Linear(64, 1))
    network.load_state_dict(load_file(file))
    outputs = network(torch.tensor(x, dtype=torch.float32)).detach().numpy()[:, 0]
    return scaling["target"]["offset"] + scaling["target"]["scale"] * outputs


def peak_mebibytes(folder: Path, rows: int) -> float:
    houses(rows).rename_axis("id").to_csv(folder / "many.csv")
    command = [sys.executable, "-c", PEAK_MEMORY, "run", "many.csv", "out.csv"]
    status = subprocess.run(
        command, cwd=folder, capture_output=True, text=True, timeout=HANG_SECONDS, check=True
    ).stdout
    with (folder / "out.csv").open() as written:
        assert sum(1 for _ in written) == rows + 1
    return sum(map(int, re.findall(r"VmHWM:\s*(\d+)", status))) / 1024


@pytest.mark.slow
@pytest.mark.skipif(sys.platform != "linux", reason="the peak of memory is read from /proc")
def test_the_result_of_the_earlier_code_outlives_its_project(tmp_path: Path) -> None:
    houses(800).to_csv(tmp_path / "rows.csv", index=False)
    test = houses(100)
    test.to_csv(tmp_path / "test.csv", index=False)
    metisfl(tmp_path, "new", "project", "--data", "rows.csv", "--target", "price")
    code = tmp_path / "project" / "learner.py"
    code.write_text(with_plain_network(code.read_text()))
    run = ["run", "project", "--output", "run", "--set", "learnerGroups.0.replicas=1"]
    metisfl(tmp_path, *run, "--set", "termination.maxRounds=4")

    # The new code hardly trains, so the result remains a version of the earlier code.
    code.write_text(code.read_text().replace("nn.ReLU()", "nn.Tanh()"))
    metisfl(tmp_path, *run, "--resume", "--set", "termination.maxRounds=5", "--set", "training.learningRate=0.000001")
    best = json.loads((tmp_path / "run/summary.json").read_text())["document"]["best"]["version"]
    assert best <= 4
    metisfl(tmp_path, "export", "./run", "-o", "run.tar")
    shutil.rmtree(tmp_path / "project")
    (tmp_path / "rows.csv").unlink()

    result = plain_predictions(tmp_path / "run/best.safetensors", test, nn.ReLU)
    last = plain_predictions(tmp_path / "run/final.safetensors", test, nn.Tanh)
    for source, expected in (("run", result), ("run.tar", result), ("run/final.safetensors", last)):
        assert "warning" not in metisfl(tmp_path, "predict", source, "test.csv", "-o", "out.csv").stderr
        np.testing.assert_allclose(pd.read_csv(tmp_path / "out.csv").prediction, expected, rtol=1e-5)
    scores = json.loads(metisfl(tmp_path, "evaluate", "run", "test.csv", "--json").stdout)
    assert scores["metrics"]["rmse"] == pytest.approx(root_mean_squared_error(test.price, result), rel=1e-4)

    assert peak_mebibytes(tmp_path, 1_000_000) < peak_mebibytes(tmp_path, 250_000) + 60
