"""Equal seeds give the same bytes as with the last release. Both run here, because processors round differently."""

import shutil

import pytest
from safetensors.numpy import load_file

from tests.integration.released.archives import ARCHIVES
from tests.integration.released.intended_changes import assert_intended
from tests.integration.released.machine import Machine
from tests.integration.released.projects import PROJECTS
from tests.integration.released.release import LAST, ROOT, unpacked
from tests.integration.released.rotating import each_of

pytestmark = pytest.mark.usefixtures("preloaded_torch")

REPEATABLE = ("--no-progress", "--set=training.seed=7", "--set=aggregation.deterministic=true")
JOBS = {
    "run": ("run", "--set=termination.maxRounds=3"),
    "masked run": ("run", "--set=termination.maxRounds=3", "--set=privacy.secureAggregation.type=Masks"),
    "simulation": ("simulate", "--workers=2", "--set=termination.maxRounds=4", "--set=transport.codec=BFloat16"),
}


def assert_same_bytes(name, folder, release, command, *options):
    models = []
    for output, machine in {"before": Machine(folder, release), "now": Machine(folder)}.items():
        machine.metisfl(command, "federation.yaml", "--output", output, *REPEATABLE, *options)
        # Not the result: among versions with equal metrics, the choice of release 0.11.0 depends on timing.
        last = max((folder / output / "models").glob("v*.safetensors"))
        models.append({key: tensor.tobytes() for key, tensor in load_file(last).items()})
    before, now = models
    assert any(map(any, before.values())), "the model has only zeros"
    assert_intended([] if now == before else [f"{name}: the model has other bytes"])


@pytest.mark.parametrize("name", JOBS)
def test_an_example_gives_the_same_model(name, release_of, tmp_path):
    shutil.copytree(ROOT / "examples" / "breast-cancer", tmp_path, dirs_exist_ok=True)
    assert_same_bytes(name, tmp_path, release_of(LAST), *JOBS[name], "--set=protocol.synchronous.quorumPercent=100")


@pytest.mark.parametrize("name", each_of(PROJECTS))
def test_a_project_of_the_release_gives_the_same_model(name, release_of, tmp_path):
    folder = unpacked(ARCHIVES[LAST], tmp_path, f"projects/{name}")
    assert_same_bytes(name, folder, release_of(LAST), "run", "--set=termination.maxRounds=12")
