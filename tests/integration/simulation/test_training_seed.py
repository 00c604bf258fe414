"""`training.seed` from the Federation's file to the saved model."""

import pytest

from metisfl.spec import load_federation
from metisfl_controller.rounds.plan import Plan
from metisfl_driver.local.definition import Definition
from metisfl_driver.local.folder.preparation import prepare_run
from metisfl_driver.local.folder.run_folder import RunFolder
from metisfl_driver.local.inputs.seed import with_seed
from metisfl_simulation.launch import _digest, scenario_of
from tests.integration.simulation.commands import Project
from tests.support import commands

LEARNER = """
import numpy as np
from metisfl_learner.adapters.numpy import NumpyLearner

class Site(NumpyLearner):
    def __init__(self, context):
        x = np.random.default_rng(context.partition.index).normal(size=(40, 3))
        super().__init__(context, {"w": np.random.normal(size=3)}, (x, x[:, 0]), (-x, -x[:, 0]))

    def gradient(self, weights, x, y):
        return {"w": (x @ weights["w"] - y) @ x / len(y)}

    def measure(self, weights, x, y):
        return {"loss": np.mean((x @ weights["w"] - y) ** 2)}
"""


def seeded_project(folder, **spec):
    (folder / "seeded.py").write_text(LEARNER)
    return Project.create(
        folder,
        learner={"entrypoint": "seeded:Site"},
        learnerGroups=[{"name": "a", "replicas": 2}],
        training={"batchSize": 10},
        aggregation={"deterministic": True},
        termination={"maxRounds": 2},
        **spec,
    )


def versions(project, output):
    return project.query(output, "SELECT sha256 FROM versions ORDER BY version")


def test_a_run_and_a_simulation_have_the_same_versions_only_with_the_same_seed(tmp_path):
    project = seeded_project(tmp_path)
    assert not project.finish(project.start("run", command="run"))["warnings"]
    assert not project.simulate("same", "--workers", "1")["warnings"]
    project.simulate("other", "--workers", "1", "--set", "training.seed=1")
    assert load_federation(tmp_path / "run" / "federation.yaml").spec.training.seed == 0
    assert versions(project, "same") == versions(project, "run")
    assert set(versions(project, "other")).isdisjoint(versions(project, "run"))


def test_a_continued_run_keeps_the_seed_that_it_had(tmp_path):
    Project.create(tmp_path)
    unset = Definition.read(tmp_path / "federation.yaml").federation
    five = Definition.read(tmp_path / "federation.yaml", ["training.seed=5"]).federation
    for seed, first in ((None, unset), (0, with_seed(unset)), (5, five)):
        folder = RunFolder(tmp_path / str(seed))
        prepare_run(folder, first, resume=False)
        assert with_seed(unset, resumed=folder).spec.training.seed == seed


def test_a_run_from_an_archive_keeps_its_seed(tmp_path):
    seeded_project(tmp_path).simulate("first", "--workers", "1", "--set", "training.seed=5")
    assert commands.run(["export", "./first", "-o", "first.tar"], tmp_path).returncode == 0
    unset = Definition.read(tmp_path / "federation.yaml").federation
    assert with_seed(unset, archive=tmp_path / "first.tar").spec.training.seed == 5


def test_the_seed_does_not_decide_private_training(tmp_path):
    noise = {"unit": "Example", "epsilon": "3", "delta": "0.00001", "clipNorm": "1"}
    project = seeded_project(tmp_path, privacy={"differentialPrivacy": noise})
    for output in ("one", "other"):
        # Each sample is the whole data set, so only the noise can differ.
        project.simulate(output, "--workers", "1", "--set", "training.batchSize=40")
    pairs = zip(versions(project, "one"), versions(project, "other"), strict=True)
    assert [one == other for one, other in pairs] == [True, False, False]


@pytest.mark.parametrize(("own_seed", "variants"), [(0, 2), (7, 1)])
def test_selection_and_population_follow_the_seed_unless_they_have_their_own(tmp_path, own_seed, variants):
    population = {"seed": own_seed, "groups": [{"name": "a", "batchSeconds": {"median": 1, "sigma": 1}}]}
    Project.create(tmp_path, population, selection={"type": "Random", "random": {"fraction": "0.5", "seed": own_seed}})
    definitions = [Definition.read(tmp_path / "federation.yaml", [f"training.seed={seed}"]) for seed in (1, 2)]
    scenarios = [scenario_of(each, tmp_path / "population.yaml", training=True) for each in definitions]
    assert len({scenario.clients.digest for scenario in scenarios}) == variants
    assert len({Plan.of(each.federation.spec).selection.seed for each in definitions}) == variants


def test_a_simulation_whose_clients_did_not_follow_the_seed_keeps_them(tmp_path):
    Project.create(tmp_path)
    unseeded, seeded = (Definition.read(tmp_path / "federation.yaml", sets) for sets in ([], ["training.seed=5"]))
    folder = RunFolder(tmp_path / "out")
    folder.simulation.mkdir(parents=True)
    assert scenario_of(seeded, None, training=True, resumed=folder.root).population.seed == 5
    (folder.simulation / "population.sha256").write_text(_digest(scenario_of(unseeded, None, training=True)))
    assert scenario_of(seeded, None, training=True, resumed=folder.root).population.seed == 0
