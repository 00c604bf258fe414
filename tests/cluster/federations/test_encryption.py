"""Encrypted models in real pods."""

import json
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from metisfl import read_model
from metisfl.encryption.files import is_encrypted
from metisfl.encryption.keys import ModelKey

SCHEMES = [
    pytest.param("ckks", {"privacy": {"secureAggregation": {"type": "Ckks"}}}, id="ckks"),
    pytest.param("swarm", {"topology": {"type": "Swarm"}}, id="swarm", marks=pytest.mark.slow),
]

# Prints the files with a model key. The kubelet's hidden folders of a Secret are searched, too.
SEARCH = """
from pathlib import Path
from metisfl.encryption.keys import contains_key

folders = [*Path("/etc").glob("metisfl*"), Path("/var/lib/metisfl")]
for file in [Path("/proc/self/environ"), *(each for folder in folders for each in folder.rglob("*"))]:
    try:
        if contains_key(file.read_bytes()):
            print(file)
    except OSError:  # a folder, or a file that has been deleted meanwhile
        pass
"""


@pytest.mark.alone
@pytest.mark.parametrize(("name", "scheme"), SCHEMES)
@pytest.mark.slow
def test_digits_are_learned_and_the_controller_has_no_key(
    lab: Any,
    run: Callable[[dict[str, Any]], str],
    example: Callable[..., dict[str, Any]],
    tmp_path: Path,
    name: str,
    scheme: dict[str, Any],
) -> None:
    key, model, secret = tmp_path / "model.key", tmp_path / "model.safetensors", f"{name}-model-key"
    ModelKey.new().write(key)
    lab.kubectl("create", "secret", "generic", secret, "-n", lab.namespace, f"--from-file=key={key}")
    termination = {"maxRounds": 40, "targetMetric": {"name": "accuracy", "atLeast": "0.95"}}
    run(example("digits", name, termination=termination, **scheme))
    lab.until_complete(name, 240)
    assert lab.condition(name, "Complete")[1] == "TargetMetricReached"

    controller = f"{name}-controller-0"
    pod = json.loads(lab.kubectl("get", "pod", controller, "-n", lab.namespace, "-o", "json"))
    assert secret not in json.dumps(pod["spec"])
    assert lab.kubectl("exec", controller, "-n", lab.namespace, "--", "python", "-c", SEARCH) == ""

    assert "is encrypted" in lab.metisfl("model", "get", name, "-o", str(model))
    assert is_encrypted(model)
    lab.metisfl("model", "get", name, "-o", str(model), "--key", str(key))
    assert sum(values.size for values in read_model(model).values()) == 64 * 64 + 64 + 64 * 10 + 10
