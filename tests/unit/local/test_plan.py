"""The processes of a federation and their settings."""

import os
import sys
from pathlib import Path

import pytest
import yaml

from metisfl.spec import Federation, parse_federation
from metisfl_driver.local.folder.run_folder import RunFolder
from metisfl_driver.local.plan import Endpoints, HostSettings, controller_launch, learner_launches
from tests.support.local_samples import YAML

FOLDER = RunFolder(Path("/runs/digits"))
ENDPOINTS = Endpoints(grpc="127.0.0.1:4001", http="127.0.0.1:4002")


def federation() -> Federation:
    return parse_federation(yaml.safe_load(YAML))


def host(processors: int = 8, **environment: str) -> HostSettings:
    return HostSettings(environment, processors, [Path("/code/mine")])


def test_the_controller_gets_its_own_folder_and_free_loopback_ports() -> None:
    launch = controller_launch(federation(), FOLDER, host(), "a-uid", None)
    assert launch.argv == (sys.executable, "-P", "-m", "metisfl_controller")
    assert launch.environment["METISFL_GRPC_ADDRESS"] == "127.0.0.1:0"
    assert launch.environment["METISFL_HTTP_ADDRESS"] == "127.0.0.1:0"
    assert launch.environment["METISFL_STATE_DIR"] == "/runs/digits"
    assert launch.environment["METISFL_FEDERATION_UID"] == "a-uid"
    assert "METISFL_THREADS" not in launch.environment


def test_libraries_stay_offline_unless_the_user_has_chosen_otherwise() -> None:
    own = host(HF_UPDATE_DOWNLOAD_COUNTS="1")
    controller = controller_launch(federation(), FOLDER, own, "a-uid", None)
    for launch in (controller, *learner_launches(federation(), FOLDER, own, ENDPOINTS)):
        assert (launch.environment["USE_HUB_KERNELS"], launch.environment["HF_UPDATE_DOWNLOAD_COUNTS"]) == ("0", "1")


def test_a_controller_that_is_started_again_keeps_its_ports() -> None:
    launch = controller_launch(federation(), FOLDER, host(), "a-uid", ENDPOINTS)
    assert launch.environment["METISFL_GRPC_ADDRESS"] == ENDPOINTS.grpc
    assert launch.environment["METISFL_HTTP_ADDRESS"] == ENDPOINTS.http


def test_there_is_one_learner_for_each_replica() -> None:
    launches = learner_launches(federation(), FOLDER, host(), ENDPOINTS)
    assert [launch.name for launch in launches] == ["silo-a-0", "silo-a-1", "silo-b-0", "silo-b-1"]
    last = launches[-1].environment
    assert (last["METISFL_LEARNER_GROUP"], last["METISFL_LEARNER_ORDINAL"]) == ("silo-b", "1")
    assert last["METISFL_CONTROLLER"] == ENDPOINTS.grpc
    assert last["METISFL_STATE_DIR"] == "/runs/digits/learners/silo-b-1"


@pytest.mark.parametrize(("processors", "threads"), [(8, "2"), (2, "1"), (5, "1")])
def test_processors_are_shared_among_learners(processors: int, threads: str) -> None:
    launch = learner_launches(federation(), FOLDER, host(processors), ENDPOINTS)[0]
    variables = "OMP_NUM_THREADS", "TF_NUM_INTRAOP_THREADS", "NPROC"  # the last is JAX's
    assert {launch.environment[name] for name in variables} == {threads}


def test_what_the_user_set_for_threads_stays() -> None:
    launch = learner_launches(federation(), FOLDER, host(8, OMP_NUM_THREADS="7"), ENDPOINTS)[0]
    assert launch.environment["OMP_NUM_THREADS"] == "7"


def test_learners_share_a_gpu_unless_the_user_has_chosen_otherwise() -> None:
    launch = learner_launches(federation(), FOLDER, host(8, TF_FORCE_GPU_ALLOW_GROWTH="false"), ENDPOINTS)[0]
    assert launch.environment["XLA_PYTHON_CLIENT_PREALLOCATE"] == "false"
    assert launch.environment["TF_FORCE_GPU_ALLOW_GROWTH"] == "false"
    launch = learner_launches(federation(), FOLDER, host(8), ENDPOINTS)[0]
    assert launch.environment["TF_FORCE_GPU_ALLOW_GROWTH"] == "true"


def test_code_beside_the_file_comes_before_the_users_own_path() -> None:
    launch = learner_launches(federation(), FOLDER, host(PYTHONPATH="/else"), ENDPOINTS)[0]
    assert launch.environment["PYTHONPATH"] == os.pathsep.join(["/code/mine", "/else"])


def test_settings_of_the_users_shell_do_not_leak_in() -> None:
    around = host(METISFL_STATE_DIR="/wrong", METISFL_LOG_LEVEL="DEBUG", METISFL_PARK_AFTER_STOP="true")
    for launch in (
        controller_launch(federation(), FOLDER, around, "a-uid", None),
        learner_launches(federation(), FOLDER, around, ENDPOINTS)[0],
    ):
        assert launch.environment["METISFL_STATE_DIR"] != "/wrong"
        assert launch.environment["METISFL_LOG_LEVEL"] == "DEBUG"
        assert "METISFL_PARK_AFTER_STOP" not in launch.environment


def test_loopback_never_goes_through_a_proxy() -> None:
    launch = learner_launches(federation(), FOLDER, host(no_proxy="intranet"), ENDPOINTS)[0]
    assert launch.environment["no_proxy"] == "intranet,127.0.0.1,localhost"
    assert launch.environment["NO_PROXY"] == "intranet,127.0.0.1,localhost"


def test_seeds_are_fixed_unless_a_site_decides() -> None:
    site = HostSettings({}, 8, [], learner_settings={"METISFL_FIXED_SEEDS": "false"})
    launches = (learner_launches(federation(), FOLDER, each, ENDPOINTS)[0] for each in (host(), site))
    assert [launch.environment["METISFL_FIXED_SEEDS"] for launch in launches] == ["true", "false"]


def launches_of(entrypoint="mine:Site", gpus=(), preload=None, **group):
    learner = {"entrypoint": entrypoint, "preload": preload}
    spec = {"learner": learner, "learnerGroups": [{"name": "a", "replicas": 3, **group}]}
    machine = HostSettings({"TOKEN": "mine"}, 8, [Path("/code")], gpus=gpus)
    return learner_launches(parse_federation(yaml.safe_load(YAML) | {"spec": spec}), FOLDER, machine, ENDPOINTS)


def test_built_in_learners_without_variables_of_their_own_are_forked() -> None:
    built_in = "metisfl_learner.examples.digits:DigitsLearner"
    assert launches_of(built_in)[0].forkable
    assert not launches_of(built_in, env=[{"name": "A"}])[0].forkable
    assert not launches_of()[0].forkable


def test_libraries_are_preloaded_on_a_machine_with_gpus() -> None:
    assert all(launch.forkable for launch in launches_of(gpus=["0", "1"], preload=["torch"]))


def test_learners_get_the_variables_of_their_group() -> None:
    env = [
        {"name": "A", "value": "1"},
        {"name": "B", "value": "$(A) $$(A) $(C)"},
        {"name": "TOKEN", "valueFrom": {"secretKeyRef": {"name": "hub", "key": "token"}}},
    ]
    found = launches_of(env=env)[0].environment
    assert (found["B"], found["TOKEN"]) == ("1 $(A) $(C)", "mine")


@pytest.mark.parametrize(
    ("group", "expected"),
    [
        ({}, ["2,5", "5,2", "2,5"]),
        ({"parameters": {"device": "cuda:1"}}, [None] * 3),
        ({"env": [{"name": "CUDA_VISIBLE_DEVICES", "value": "5"}]}, ["5"] * 3),
    ],
)
def test_learners_get_the_gpus_in_turn_unless_their_group_chooses(group, expected) -> None:
    launches = launches_of(gpus=["2", "5"], **group)
    assert [each.environment.get("CUDA_VISIBLE_DEVICES") for each in launches] == expected
    assert ("METISFL_FIRST_GPU" in launches[1].environment) == (not group)
