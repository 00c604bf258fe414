"""The programs of docs/tables/validation.md, as a reader runs them."""

import re
import shutil
import subprocess
import sys
from pathlib import Path

import numpy as np
import pytest

ROOT = Path(__file__).parents[3]
GUIDE = ROOT / "docs" / "tables" / "validation.md"
(LOSS,) = re.findall(r"```python\n(.*?)```", GUIDE.read_text(), re.DOTALL)


@pytest.mark.slow
@pytest.mark.timeout(1200)
def test_the_programs_of_the_guide_validate_and_search(tmp_path):
    def output_of(name):
        shutil.copy(ROOT / "examples" / "validation" / name, tmp_path)
        ended = subprocess.run([sys.executable, name], cwd=tmp_path, capture_output=True, text=True, check=False)
        assert ended.returncode == 0, ended.stderr
        return ended.stdout

    summary = output_of("study.py")
    assert "1 evaluator evaluated the model on 1000 examples" in summary
    assert set(re.findall(r"warning: (\w+)", summary)) <= {"CalibrationMerged"}
    # The mean risk at the new site is 0.2 too low if its ages are scaled by their own mean.
    assert float(re.search(r"calibration +([\d.]+)", summary)[1]) < 0.1
    searched = output_of("search.py")
    weak, strong = map(float, re.findall(r"': (?:np.float64\()?([\d.]+)", searched))
    assert weak < strong
    assert [float(auc) > 0.7 for auc in re.findall(r"without it: ([\d.]+)", searched)] == [True] * 3


@pytest.mark.slow
def test_the_loss_of_the_guide_is_the_partial_likelihood():
    import torch

    exec(LOSS, defined := {})
    random = np.random.default_rng(0)
    risks, times, events = random.normal(size=20), random.random(20), random.integers(2, size=20)
    expected = sum(np.log(np.exp(risks[times >= times[i]]).sum()) - risks[i] for i in np.flatnonzero(events)) / 20
    loss = defined["cox_loss"](torch.tensor(risks[:, None]), torch.tensor(np.c_[times, events]))
    assert loss.item() == pytest.approx(expected)
