"""Runs scripts as commands, alone or in a local federation."""

import json
import os
import subprocess
import sys
from pathlib import Path

HERE = Path(__file__).parent
TWO_RANKS = ["--rdzv-backend=c10d", "--rdzv-endpoint=127.0.0.1:0", "--local-addr=127.0.0.1", "--nproc-per-node=2"]


def python(folder: Path, *arguments: str) -> None:
    environment = os.environ | {"GLOO_SOCKET_IFNAME": "lo" if sys.platform == "linux" else "lo0"}
    done = subprocess.run([sys.executable, *arguments], cwd=folder, env=environment, capture_output=True, text=True)
    logs = [log.read_text()[-3000:] for log in folder.glob("out/logs/site-*.log")]
    assert done.returncode == 0, "\n".join([done.stdout, done.stderr, *logs])


def federate(folder: Path, command: list[str], sites: int, **spec) -> list[Path]:
    """Returns the state directories of the sites."""
    spec |= {"learner": {"command": command}, "learnerGroups": [{"name": "site", "replicas": sites}]}
    spec |= {"termination": {"maxRounds": 3}, "selection": {"minLearners": sites}}
    document = {"apiVersion": "metisfl.dev/v1alpha1", "kind": "Federation", "metadata": {"name": "s"}, "spec": spec}
    (folder / "federation.yaml").write_text(json.dumps(document))
    python(folder, "-m", "metisfl", "run", "federation.yaml", "--output", "out")
    warnings = {each["reason"] for each in json.loads((folder / "out/summary.json").read_text())["warnings"]}
    assert warnings == ({"TaskRepeated"} if "killed" in command else set())
    return sorted(marker.parent for marker in folder.glob("out/**/script-trained"))
