"""The code that the README shows and that `metisfl new` generates runs in the default images."""

import re
import subprocess
import sys
from pathlib import Path
from typing import Any

import numpy as np
import pytest
import yaml
from PIL import Image

ROOT = Path(__file__).parents[3]

# What works in a submitted project: a file of the code, a mounted file, and a new file, all by relative paths.
USES_FILES = """
from pathlib import Path
import tiny

assert Path.cwd() == Path(__file__).parent == Path("/workspace")
Path("notes.txt").write_text(Path("step.txt").read_text())
tiny.STEP = int(Path("notes.txt").read_text()) * int(Path("data/factor.txt").read_text())
Reader = tiny.Tiny
"""


@pytest.mark.alone
def test_the_readmes_learner_trains_with_kubectl_alone(restricted_lab: Any, tmp_path: Path) -> None:
    lab = restricted_lab
    page = (ROOT / "docs" / "start" / "kubernetes.md").read_text()
    section = page.partition("\n## Run your own code\n")[2].partition("\n## ")[0]
    learner = (ROOT / "README.md").read_text().partition("\n## Your own code\n")[2].partition("\n## ")[0]
    blocks = dict(re.findall(r"^```(\w+)\n(.*?)^```", section + learner, re.DOTALL | re.MULTILINE))
    (tmp_path / "federation.yaml").write_text(blocks["yaml"])
    (tmp_path / "learner.py").write_text(blocks["python"])
    for arguments in re.findall(r"^    kubectl (.+)$", section, re.MULTILINE):
        command = [lab.kubectl.executable, *arguments.split(), "-n", lab.namespace]
        subprocess.run(command, cwd=tmp_path, check=True, timeout=60)
    metrics = {each["name"]: float(each["value"]) for each in lab.until_complete("demo", 500)["metrics"]}
    assert metrics["accuracy"] > 0.95


def test_code_of_a_plain_config_map_has_the_working_directory_of_a_project(tiny: Any) -> None:
    lab = tiny.lab
    code = {"reader.py": USES_FILES, "tiny.py": Path(__file__).with_name("tiny.py").read_text(), "step.txt": "3"}
    for name, data in {"code": code, "rows": {"factor.txt": "5"}}.items():
        lab.apply({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": data})
    group = {
        "volumes": [{"name": "data", "configMap": {"name": "rows"}}],
        "volumeMounts": [{"name": "data", "mountPath": "/workspace/data"}],
    }
    tiny.start("f", group, learner={"entrypoint": "reader:Reader", "sourceRef": {"name": "code"}})
    assert tiny.until_ended("f", 2) == 30


def test_a_new_project_with_images_trains(restricted_lab: Any, tmp_path: Path) -> None:
    lab, random, volumes, mounts = restricted_lab, np.random.default_rng(0), [], []
    for name, darkest in {"dark": 0, "bright": 156}.items():
        (folder := tmp_path / "photos" / name).mkdir(parents=True)
        for number in range(40):
            pixels = random.integers(darkest, darkest + 100, (16, 16, 3), np.uint8)
            Image.fromarray(pixels).save(folder / f"{number}.png")
        lab.kubectl("create", "configmap", name, f"--from-file={folder}", "-n", lab.namespace)
        volumes.append({"name": name, "configMap": {"name": name}})
        mounts.append({"name": name, "mountPath": f"/photos/{name}"})
    new = [sys.executable, "-m", "metisfl", "new", "shades", "--data", "photos"]
    subprocess.run(new, cwd=tmp_path, check=True, timeout=300)

    file = tmp_path / "shades" / "federation.yaml"
    federation = yaml.safe_load(file.read_text())
    group = {"name": "site", "parameters": {"data": "/photos"}, "volumes": volumes, "volumeMounts": mounts}
    federation["spec"] |= {"learnerGroups": [group], "termination": {"maxRounds": 10}}
    file.write_text(yaml.safe_dump(federation))
    print(lab.metisfl("submit", str(file.parent)))
    metrics = {each["name"]: float(each["value"]) for each in lab.until_complete("shades", 500)["metrics"]}
    assert metrics["accuracy"] > 0.9
