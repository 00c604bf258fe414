"""The commands and the templates contact no address that the user did not name.

Each command starts in a new interpreter, without the variables that the tests or CI set for libraries.

METISFL_REQUIRE_NAMESPACES  1: a machine without user namespaces is a failure; without it the tests skip and say why
"""

import os
import sys
from importlib.util import find_spec
from pathlib import Path

import pytest
import yaml

from tests.integration.released.projects import write_images, write_rows
from tests.support import loopback_only
from tests.support.kernels import compile_once
from tests.support.waiting import HANG_SECONDS

pytestmark = pytest.mark.skipif(
    os.environ.get("METISFL_REQUIRE_NAMESPACES") != "1" and not loopback_only.is_available(),
    reason="needs Linux's namespaces, unshare and ip",
)

ON_A_GPU = """
import torch
from transformers import PreTrainedModel

with_random_weights = build_model

def build_model():
    # Transformers downloads kernels for a saved model that names a GPU as its device.
    with_random_weights().save_pretrained("saved")
    model = transformers.BertForSequenceClassification.from_pretrained("saved")
    PreTrainedModel.device = property(lambda _: torch.device("cuda", 0))
    torch.cuda.get_device_capability = lambda *_, **__: (8, 0)
    return model
"""


@pytest.fixture
def attempts(tmp_path):
    """Returns the attempts of Python with some arguments."""
    compile_once()
    kept = {name: os.environ[name] for name in ("PATH", "NUMBA_CACHE_DIR") if name in os.environ}
    cache = os.environ.get("XDG_CACHE_HOME") or str(Path.home() / ".cache")
    own = {"HOME": str(tmp_path), "HF_HOME": str(tmp_path / "hub"), "XDG_CACHE_HOME": cache, "KERAS_BACKEND": "torch"}
    environment = kept | own | {"OMP_NUM_THREADS": "1"}
    return lambda *words: loopback_only.attempts_of([sys.executable, *words], tmp_path, environment, HANG_SECONDS)


@pytest.fixture
def metisfl(attempts):
    """Runs a command, which must make no attempt."""

    def run(line):
        assert attempts("-P", "-m", "metisfl", *line.split()) == [], line

    return run


def shorten(file):
    """Let one learner train for one round."""
    document = yaml.safe_load(file.read_text())
    document["spec"]["termination"] = {"maxRounds": 1}
    document["spec"]["learnerGroups"][0]["replicas"] = 1
    file.write_text(yaml.safe_dump(document))


def test_a_lookup_and_a_connection_without_a_route_are_found(attempts):
    program = """
import contextlib, socket, subprocess
with contextlib.suppress(OSError):
    socket.getaddrinfo("mock.test.", 80)
own = socket.create_server(("127.0.0.1", 0))
subprocess.run(["ip", "route", "flush", "table", "local"], check=True)
socket.socket().connect_ex(own.getsockname())
"""
    assert attempts("-c", program) == ["looked up mock.test", "tried to reach an address that has no route"]


def test_the_main_commands_with_a_table(metisfl, tmp_path):
    if not find_spec("onnxscript"):
        pytest.skip("the extra onnx is not installed")
    write_rows(tmp_path / "rows.csv", rows=200)
    metisfl("new mine --data rows.csv --target outcome")
    shorten(tmp_path / "mine/federation.yaml")
    metisfl("validate mine/federation.yaml")
    metisfl("check mine")
    metisfl("run mine --output trained")
    metisfl("status ./trained")
    metisfl("report trained -o report.html")
    metisfl("export ./trained -o archive.tar")
    metisfl("predict trained rows.csv -o predictions.csv")
    metisfl("model export trained --format onnx -o served")


def test_a_simulation_of_the_template_of_scikit_learn(metisfl, tmp_path):
    metisfl("new mine --framework sklearn")
    shorten(tmp_path / "mine/federation.yaml")
    metisfl("simulate mine --workers 1")


@pytest.mark.slow
@pytest.mark.parametrize("framework", ["jax", "keras", "script", "torch"])
def test_the_template_of_a_framework(framework, metisfl, tmp_path):
    if framework != "script" and not find_spec(framework):
        pytest.skip(f"{framework} is not installed")
    metisfl(f"new mine --framework {framework}")
    shorten(tmp_path / "mine/federation.yaml")
    metisfl("run mine")


def test_the_template_of_transformers_on_a_gpu_from_python(attempts, metisfl, tmp_path):
    if not find_spec("transformers"):
        pytest.skip("transformers is not installed")
    metisfl("new mine --framework transformers")
    shorten(tmp_path / "mine/federation.yaml")
    with (tmp_path / "mine/learner.py").open("a") as file:
        file.write(ON_A_GPU)
    program = """
import os
before = dict(os.environ)
import metisfl
metisfl.run("mine/federation.yaml")
assert os.environ == before
"""
    assert attempts("-c", program) == []


@pytest.mark.slow
def test_the_template_of_images(metisfl, tmp_path):
    write_images(tmp_path / "photos")
    metisfl("new mine --data photos")
    shorten(tmp_path / "mine/federation.yaml")
    metisfl("run mine")


@pytest.mark.slow
def test_the_template_of_a_pretrained_network_from_a_folder(metisfl, tmp_path):
    transformers = pytest.importorskip("transformers")
    sizes = {"embedding_size": 4, "hidden_sizes": [8, 8], "depths": [1, 1], "image_size": 16}
    transformers.ResNetModel(transformers.ResNetConfig(**sizes)).save_pretrained(tmp_path / "base")
    write_images(tmp_path / "photos")
    metisfl("new mine --data photos --pretrained base")
    shorten(tmp_path / "mine/federation.yaml")
    metisfl("run mine")
