"""The one rule for peers, with the code of the releases: the oldest peer takes part, and an older one is refused."""

import json
import re
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import numpy as np
import pytest
import yaml
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat, PublicFormat
from safetensors.numpy import load_file

from metisfl.wire.releases import OLDEST_PEER
from tests.integration.released.archives import stored_json
from tests.integration.released.machine import Machine, copy_code
from tests.integration.released.release import ROOT, Release
from tests.integration.released.step_learner import STEP
from tests.integration.released.trial import JOIN, MASKS, check_results, check_trees, write_trial
from tests.support.no_masks import NO_MASKS, declining_masks
from tests.support.waiting import all_succeed

EXAMPLE = ROOT / "examples" / "breast-cancer" / "federation.yaml"
ROUNDS = 3
REFUSED = 5
JOIN_SITE = ("join", "out/bundles/site.yaml")
STEPS = {"learner": {"entrypoint": "step_learner:StepLearner"}}
CKKS = {"privacy": {"secureAggregation": {"type": "Ckks"}}}
TABLE = {
    "learner": {"entrypoint": "table_learner:TableLearner"},
    "table": {"columns": [{"name": "age"}, {"name": "row"}], "target": "row"},
}
THREE_LEARNERS = {
    "learnerGroups": [{"name": "local", "replicas": 2}, {"name": "site", "external": True, "maxLearners": 1}],
    "selection": {"minLearners": 3},
}


@pytest.fixture
def oldest(release_of) -> Release:
    return release_of(OLDEST_PEER)


@pytest.fixture(params=["earlier site", "earlier controller"])
def machines(request, oldest, tmp_path) -> tuple[Machine, Machine]:
    """The coordinator's machine, and a site's. One of them has the oldest release, and the other today's code."""
    today, earlier = Machine(tmp_path), Machine(tmp_path, oldest)
    return (today, earlier) if request.param == "earlier site" else (earlier, today)


def write_federation(folder: Path, spec: dict[str, Any], *, default_masks: bool = False) -> None:
    """By default, the study has a learner beside the controller, one at a site, and no masks."""
    document = yaml.safe_load(EXAMPLE.read_text())
    document["spec"]["learner"]["parameters"] = {}
    document["spec"] |= {
        "learnerGroups": [{"name": "local"}, {"name": "site", "external": True, "maxLearners": 1}],
        "selection": {"minLearners": 2},
        "termination": {"maxRounds": ROUNDS},
    }
    document["spec"] |= spec
    if not default_masks:
        document["spec"] = declining_masks(document["spec"])
    (folder / "federation.yaml").write_text(yaml.safe_dump(document))


def run(coordinator: Machine, site: Machine, spec: dict[str, Any], *shared: str) -> Path:
    """Run a federation with TLS, and return its folder. `shared`: options of both `run` and `join`."""
    write_federation(coordinator.folder, spec)
    with (
        coordinator.coordinating("federation.yaml", "out", "site", *shared) as controller,
        site.running(*JOIN_SITE, "--state-dir=site", *shared) as learner,
    ):
        all_succeed([controller, learner])
    return coordinator.folder / "out"


def check_steps(output: Path, factors: list[int]) -> None:
    """`factors`: the number of steps that each learner adds in a round."""
    model = load_file(output / "model.safetensors")
    np.testing.assert_array_equal(model["step"], STEP)
    np.testing.assert_allclose(model["w"], ROUNDS * np.mean(factors) * STEP, atol=1e-4)


@pytest.mark.usefixtures("preloaded_torch")
@pytest.mark.parametrize(
    "spec",
    [
        {"aggregation": {"rule": "Scaffold"}, "transport": {"codec": "BFloat16", "compression": {"type": "Zstd"}}},
        {"protocol": {"type": "Asynchronous", "asynchronous": {"bufferSize": 2}}, "transport": {"codec": "TopK"}},
    ],
    ids=["Scaffold", "Asynchronous"],
)
def test_both_releases_train_a_model(machines, spec: dict[str, Any]) -> None:
    federation = json.loads((run(*machines, spec) / "summary.json").read_text())["document"]
    assert federation["committedRounds"] == ROUNDS
    contributions = {learner["id"]: learner["contributions"] for learner in federation["learners"]}
    assert contributions.keys() == {"local-0", "site-0"}
    if "protocol" not in spec:
        assert set(contributions.values()) == {ROUNDS}
    # Today's site sends only bounds of an accuracy with few errors.
    metrics = {metric["name"]: metric["value"] for metric in federation["metrics"]}
    assert metrics["accuracy"] > 0.9 if "accuracy" in metrics else metrics["accuracy_at_least"] > 0.8


def test_both_releases_add_up_masked_statistics_and_updates(machines, tmp_path: Path) -> None:
    learners = ["local-0", "local-1", "site-0"]
    copy_code(tmp_path, "table_learner.py")
    for number, learner in enumerate(learners):
        ages = np.random.default_rng(number).integers(20, 60 + 10 * number, 60)
        (tmp_path / f"{learner}.csv").write_text(
            "age,row\n" + "".join(f"{age},{row}\n" for row, age in enumerate(ages))
        )
    check_steps(run(*machines, TABLE | MASKS | THREE_LEARNERS), [1, 2, 1])
    ages, inputs = [], []
    for learner in learners:
        x, rows = json.loads((tmp_path / f"{learner}.json").read_text())["train"]
        ages += [*np.loadtxt(tmp_path / f"{learner}.csv", delimiter=",", skiprows=1)[np.array(rows, int), 0]]
        inputs += [*np.ravel(x)]
    np.testing.assert_allclose(inputs, (ages - np.mean(ages)) / np.std(ages), atol=1e-5)


def test_earlier_sites_take_part_in_a_study_that_is_masked_by_default(oldest: Release, tmp_path: Path) -> None:
    coordinator, site = Machine(tmp_path), Machine(tmp_path, oldest)
    copy_code(tmp_path)
    groups = [{"name": "site", "external": True, "maxLearners": 3}]
    write_federation(tmp_path, STEPS | {"learnerGroups": groups}, default_masks=True)
    with ExitStack() as stack:
        processes = [stack.enter_context(coordinator.coordinating("federation.yaml", "out", "site"))]
        processes += [stack.enter_context(site.running(*JOIN_SITE, f"--state-dir=site-{n}")) for n in range(3)]
        all_succeed(processes)
    check_steps(tmp_path / "out", [1, 2, 3])
    steps = [entry["step"] for entry in site.entries("site-0") if entry["kind"] == "masking"]
    assert steps.count("opened") == ROUNDS


def test_both_releases_widen_the_range_of_the_masks(machines, tmp_path: Path) -> None:
    copy_code(tmp_path)
    output = run(*machines, {"learner": {"entrypoint": "step_learner:LeapingLearner"}} | MASKS | THREE_LEARNERS)
    # In one round, the site adds 100 instead of its step.
    expected = (ROUNDS * (1 + 2 + 1) * STEP + 100 - STEP) / 3
    np.testing.assert_allclose(load_file(output / "model.safetensors")["w"], expected, atol=1e-4)


@pytest.mark.parametrize("spec", [CKKS, {"topology": {"type": "Swarm"}}], ids=["Ckks", "Swarm"])
def test_both_releases_share_a_model_key(spec: dict[str, Any], oldest: Release, tmp_path: Path) -> None:
    copy_code(tmp_path)
    key = str(tmp_path / "model.key")
    site = Machine(tmp_path, oldest)
    site.metisfl("key", "new", "--output", key)
    check_steps(run(Machine(tmp_path), site, spec | STEPS | THREE_LEARNERS, "--key", key), [1, 2, 1])


@pytest.mark.parametrize("spec", [MASKS, NO_MASKS], ids=["masks", "no masks"])
def test_both_releases_answer_each_type_of_analysis(machines, spec: dict[str, Any], tmp_path: Path) -> None:
    coordinator, site = machines
    write_trial(tmp_path, **spec)
    with coordinator.coordinating("federation.yaml", "run", "c") as controller, site.running(*JOIN) as learner:
        all_succeed([controller, learner])
    results = json.loads((tmp_path / "run" / "results.json").read_text())
    check_results(results, tmp_path)
    check_trees(results, stored_json(OLDEST_PEER, "analyses/complete/run/results.json"))


def test_both_releases_check_each_other_s_identity_keys(machines, tmp_path: Path) -> None:
    coordinator, other = machines
    sites = [coordinator, other, Machine(tmp_path)]
    copy_code(tmp_path)
    keys = [Ed25519PrivateKey.generate() for _ in sites]
    public = (key.public_key().public_bytes(Encoding.OpenSSH, PublicFormat.OpenSSH) for key in keys)
    (tmp_path / "peers").write_bytes(b"\n".join(public))
    groups = [{"name": "site", "external": True, "maxLearners": len(sites)}]
    write_federation(tmp_path, STEPS | MASKS | THREE_LEARNERS | {"learnerGroups": groups})
    with ExitStack() as stack:
        processes = [stack.enter_context(coordinator.coordinating("federation.yaml", "out", "site"))]
        for number, (key, site) in enumerate(zip(keys, sites, strict=True)):
            private = key.private_bytes(Encoding.PEM, PrivateFormat.OpenSSH, NoEncryption())
            (tmp_path / f"key-{number}").write_bytes(private)
            options = (f"--state-dir=site-{number}", f"--identity=key-{number}", "--peers=peers")
            processes.append(stack.enter_context(site.running(*JOIN_SITE, *options)))
        all_succeed(processes)
    check_steps(tmp_path / "out", [1, 2, 3])
    # A peer that misses a field takes the other for an older release, and only warns.
    warnings = json.loads((tmp_path / "out" / "summary.json").read_text())["warnings"]
    assert not {each["reason"] for each in warnings} & {"PeersNotAttesting", "AttestationsNotPassed"}


@pytest.mark.parametrize("too_old", ["learner", "controller"])
def test_an_older_peer_is_refused_before_the_first_round(too_old: str, release_of, tmp_path: Path) -> None:
    today, older = Machine(tmp_path), Machine(tmp_path, release_of("0.10.0"))
    coordinator, site = (today, older) if too_old == "learner" else (older, today)
    # A controller compiles no kernels for analyses.
    write_trial(tmp_path, learnerGroups=[{"name": "c", "external": True, "maxLearners": 3}])
    with coordinator.coordinating("federation.yaml", "run", "c"):
        refused = site.run(*JOIN)
    assert refused.returncode == REFUSED, refused.stderr
    assert re.search(rf"{too_old} has .* needs 0\.11\.0 or later", refused.stderr), refused.stderr
    assert not {"analysis", "sums"} & {entry["kind"] for entry in today.entries("c")}
