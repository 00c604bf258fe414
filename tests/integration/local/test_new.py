"""What `metisfl new` writes runs at once, and gives a model that can be used."""

from __future__ import annotations

import re
import subprocess
import sys
from importlib.util import find_spec
from pathlib import Path

import pytest


def run(folder: Path, *arguments: str) -> str:
    """Returns what Python prints."""
    done = subprocess.run([sys.executable, *arguments], cwd=folder, capture_output=True, text=True, timeout=280)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@pytest.mark.timeout(300)
@pytest.mark.parametrize(
    "framework",
    ["sklearn", *(pytest.param(name, marks=pytest.mark.slow) for name in ("torch", "jax", "keras", "transformers"))],
)
def test_a_new_federation_learns(framework: str, tmp_path: Path) -> None:
    needed = {"jax": "flax", "keras": "tensorflow"}.get(framework, framework)
    if find_spec(needed) is None:
        pytest.skip(f"{needed} is not installed")
    run(tmp_path, "-m", "metisfl", "new", "mine", "--framework", framework)
    run(tmp_path, "-m", "metisfl", "run", "mine/federation.yaml", "--output", "out")
    told = run(tmp_path / "mine", "predict.py", "../out/model.safetensors")
    correct = re.fullmatch(r"(\d+)% of \d+ new \w+ are right\n", told)
    assert correct is not None, told
    assert int(correct[1]) >= 94
