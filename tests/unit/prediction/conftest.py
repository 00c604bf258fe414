import sys
from pathlib import Path

import numpy as np
import pandas as pd
import pytest


@pytest.fixture(autouse=True)
def in_empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    # Other tests leave their own module `learner` behind.
    monkeypatch.setattr(sys, "path", [folder for folder in sys.path if not Path(folder, "learner.py").exists()])
    monkeypatch.delitem(sys.modules, "learner", raising=False)


@pytest.fixture
def patients(in_empty_folder):
    """Rows with missing values, which are also in new.csv."""
    random = np.random.default_rng(0)
    frame = pd.DataFrame(
        {
            "id": [f"{number:04}" for number in range(200)],
            "age": random.integers(20, 90, 200).astype(float),
            "weight": np.where(random.random(200) < 0.1, np.nan, random.normal(75, 12, 200).round(1)),
            "ward": random.choice(["a", "b", None], 200),
        }
    )
    frame.to_csv("new.csv", index=False)
    return frame
