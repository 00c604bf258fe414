"""Runs `jobs` with the code of a release, or with today's."""

import json
import os
import re
import subprocess
import sys
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

import yaml

from tests.integration.released.release import COMMITS, ROOT, output_of
from tests.support.kernels import compile_once
from tests.support.waiting import HANG_SECONDS

_ONLY_ANALYSES = {"analyses": ["Table", "Glm", "KaplanMeier", "Cox", "BoostedTrees"]}
"""The examples set most fields, so only this policy shows what a missing field allows."""


def example_policies(version: str) -> dict[str, Any]:
    """Return the policies in a release's manual and examples, by their file and their number in it."""
    policies = {"policy with only analyses": _ONLY_ANALYSES}
    files = output_of(["git", "grep", "-lE", "kind: SitePolicy|^ +policy:", COMMITS[version], "docs", "examples"], ROOT)
    for file in files.split():
        text = output_of(["git", "show", file], ROOT)
        blocks = re.findall(r"^```yaml\n(.*?)^```", text, re.M | re.S) if file.endswith(".md") else [text]
        found = (each for block in blocks for document in yaml.safe_load_all(block) for each in _policies_in(document))
        for number, policy in enumerate(found, 1):
            if policy not in policies.values():
                policies[f"policy {number} of {Path(file).name}"] = policy
    return policies


def _policies_in(value: Any) -> Iterator[dict[str, Any]]:
    if not isinstance(value, dict):
        return
    if value.get("kind") == "SitePolicy":
        yield value["spec"]
    elif isinstance(value.get("policy"), dict):
        yield value["policy"]
    else:
        for each in value.values():
            yield from _policies_in(each)


def observe(folder: Path, environment: Mapping[str, str], policies: Mapping[str, Any]) -> dict[str, Any]:
    """Run the jobs in a new folder, and return what they have seen. `environment` chooses the release."""
    folder.mkdir()
    (folder / "policies.json").write_text(json.dumps(policies))
    compile_once()
    search_path = os.pathsep.join(filter(None, [environment.get("PYTHONPATH"), str(ROOT)]))
    variables = {
        "PYTHONPATH": search_path,
        "XDG_STATE_HOME": str(folder / "records"),
        # A process with threads cannot fork safely.
        "OMP_NUM_THREADS": "1",
        "OPENBLAS_NUM_THREADS": "1",
        "JE_ARROW_MALLOC_CONF": "background_thread:false",
    }
    done = subprocess.run(
        [sys.executable, "-P", "-m", f"{__package__}.jobs"],
        cwd=folder,
        env={**environment, **variables},
        capture_output=True,
        text=True,
        timeout=3 * HANG_SECONDS,
    )
    (folder / "log.txt").write_text(done.stdout + done.stderr)
    assert done.returncode == 0, done.stdout + done.stderr
    return json.loads((folder / "seen.json").read_text())
