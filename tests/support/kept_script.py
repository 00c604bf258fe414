"""A script in a subfolder, whose model depends on a settings file and on a module that a parameter names."""

import json
import subprocess
import sys
from pathlib import Path

from tests.support.waiting import HANG_SECONDS

ANSWER = 4.0

_FILES = {
    "settings.yaml": "scale: 2",
    "nets/small.py": """
import yaml

def prepare(x):
    with open("settings.yaml") as file:
        return x / yaml.safe_load(file)["scale"] + 2
""",
    "tools/train.py": f"""
import importlib
import numpy as np
from metisfl_learner import script

net = importlib.import_module("nets." + script.context().parameters["net"])
model = {{"w": np.zeros(1)}}
for epoch in script.rounds(model, examples=10):
    model["w"][0] = {ANSWER} / net.prepare(4)
""",
    "tools/use.py": """
import sys
import metisfl

with metisfl.open_model(sys.argv[1]) as file:
    from nets.small import prepare

    print(metisfl.read_model(file)["w"][0] * prepare(4))
""",
}


def write(project: Path, command: str) -> Path:
    spec = {
        "learner": {"command": command.split(), "parameters": {"net": "small"}, "files": ["settings.yaml", "nets"]},
        "termination": {"maxRounds": 1},
        "learnerGroups": [{"name": "site"}],
    }
    federation = {"apiVersion": "metisfl.dev/v1alpha1", "kind": "Federation", "metadata": {"name": "s"}, "spec": spec}
    for name, text in {**_FILES, "federation.yaml": json.dumps(federation)}.items():
        (project / name).parent.mkdir(parents=True, exist_ok=True)
        (project / name).write_text(text)
    return project


def predict_after_edits(project: Path, run: Path) -> float:
    for name in ("settings.yaml", "nets/small.py"):
        (project / name).write_text(_FILES[name].replace("2", "255"))
    return float(subprocess.check_output([sys.executable, "tools/use.py", run], cwd=project, timeout=HANG_SECONDS))
