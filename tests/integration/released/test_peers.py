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
from tests.integration.released.machine import Machine, copy_code
from tests.integration.released.release import ROOT, Release
from tests.integration.released.step_learner import STEP
from tests.integration.released.trial import JOIN, MASKS, check_results, check_trees, write_trial
from tests.integration.released.trial_in_process import run_trial
from tests.support.waiting import HANG_SECONDS, all_succeed, eventually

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
    today, earlier = Machine(tmp_path), Machine(tmp_path, oldest.environment)
    return (today, earlier) if request.param == "earlier site" else (earlier, today)


def write_federation(folder: Path, spec: dict[str, Any]) -> None:
    """By default, the study has a learner beside the controller, and one at a site."""
    document = yaml.safe_load(EXAMPLE.read_text())
    document["spec"]["learner"]["parameters"] = {}
    document["spec"] |= {
        "learnerGroups": [{"name": "local"}, {"name": "site", "external": True, "maxLearners": 1}],
        "selection": {"minLearners": 2},
        "termination": {"maxRounds": ROUNDS},
    }
    document["spec"] |= spec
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
    (accuracy,) = [metric["value"] for metric in federation["metrics"] if metric["name"] == "accuracy"]
    assert accuracy > 0.9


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
    coordinator, site = Machine(tmp_path), Machine(tmp_path, oldest.environment)
    copy_code(tmp_path)
    groups = [{"name": "site", "external": True, "maxLearners": 3}]
    write_federation(tmp_path, STEPS | {"learnerGroups": groups})
    with ExitStack() as stack:
        processes = [
            stack.enter_context(coordinator.coordinating("federation.yaml", "out", "site", default_masks=True))
        ]
        processes += [stack.enter_context(site.running(*JOIN_SITE, f"--state-dir=site-{n}")) for n in range(3)]
        all_succeed(processes)
    check_steps(tmp_path / "out", [1, 2, 3])
    steps = [entry["step"] for entry in site.entries("site-0") if entry["kind"] == "masking"]
    assert steps.count("opened") == ROUNDS


def test_a_study_stops_if_a_peer_cannot_widen_the_range_of_the_masks(machines, tmp_path: Path) -> None:
    coordinator, site = machines
    copy_code(tmp_path)
    write_federation(tmp_path, {"learner": {"entrypoint": "step_learner:LeapingLearner"}} | MASKS | THREE_LEARNERS)
    with (
        coordinator.coordinating("federation.yaml", "out", "site") as controller,
        site.running(*JOIN_SITE, "--state-dir=site"),
    ):
        assert controller.wait(HANG_SECONDS) != 0
    federation = json.loads((tmp_path / "out" / "summary.json").read_text())["document"]
    assert (federation["state"], federation["committedRounds"]) == ("Failed", 1)
    assert "clippingRange" in federation["message"]
    # The site has sent its keys and shares for round 2, but has only helped to open the sum of round 1.
    steps = [entry["step"] for entry in site.entries("site") if entry["kind"] == "masking"]
    assert steps.count("opened") == 1


@pytest.mark.parametrize("spec", [CKKS, {"topology": {"type": "Swarm"}}], ids=["Ckks", "Swarm"])
def test_both_releases_share_a_model_key(spec: dict[str, Any], oldest: Release, tmp_path: Path) -> None:
    copy_code(tmp_path)
    key = str(tmp_path / "model.key")
    oldest.metisfl(tmp_path, "key", "new", "--output", key)
    site = Machine(tmp_path, oldest.environment)
    check_steps(run(Machine(tmp_path), site, spec | STEPS | THREE_LEARNERS, "--key", key), [1, 2, 1])


@pytest.mark.parametrize("spec", [MASKS, {"privacy": {}}], ids=["masks", "no masks"])
async def test_both_releases_answer_each_type_of_analysis(machines, spec: dict[str, Any], tmp_path: Path) -> None:
    coordinator, site = machines
    write_trial(tmp_path, **spec)
    with coordinator.coordinating("federation.yaml", "run", "c") as controller, site.running(*JOIN) as learner:
        all_succeed([controller, learner])
    results = json.loads((tmp_path / "run" / "results.json").read_text())
    check_results(results, tmp_path)
    # The tests of stored analyses compare today's trees with those that each release has stored.
    (today := tmp_path / "today").mkdir()
    write_trial(today, **spec)
    check_trees(results, (await run_trial(today)).results)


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


def test_an_upgraded_site_needs_no_consent_for_a_study_that_it_has_joined(oldest: Release, tmp_path: Path) -> None:
    earlier, today = Machine(tmp_path, oldest.environment), Machine(tmp_path)
    del today.environment["METISFL_ALLOW_PLAIN_UPDATES"]
    copy_code(tmp_path)
    write_federation(tmp_path, STEPS | {"learnerGroups": [{"name": "site", "external": True, "maxLearners": 2}]})
    with earlier.coordinating("federation.yaml", "out", "site") as controller:
        ledger = tmp_path / "joined" / "ledger.jsonl"
        with earlier.running(*JOIN_SITE, "--state-dir=joined") as site:
            eventually(lambda: ledger.exists() and '"kind": "ready"' in ledger.read_text(), "it is ready", needs=[site])
        refused = today.run(*JOIN_SITE, "--state-dir=new")
        assert "spec.plainUpdates" in refused.stderr
        with (
            today.running(*JOIN_SITE, "--state-dir=joined") as upgraded,
            today.running(*JOIN_SITE, "--state-dir=new", "--allow-plain-updates") as consenting,
        ):
            all_succeed([controller, upgraded, consenting])


def test_an_earlier_site_is_refused_if_it_cannot_read_the_table(oldest: Release, tmp_path: Path) -> None:
    coordinator, site = Machine(tmp_path), Machine(tmp_path, oldest.environment)
    copy_code(tmp_path)
    columns = [{"name": "age", "detectionLimits": True}, {"name": "row"}]
    table = {"columns": columns, "target": "row", "missingIndicators": True}
    groups = [{"name": "site", "external": True, "maxLearners": 2}]
    write_federation(tmp_path, STEPS | {"table": table, "learnerGroups": groups})
    with coordinator.coordinating("federation.yaml", "out", "site"):
        refused = site.run(*JOIN_SITE, "--state-dir=site")
    assert refused.returncode == REFUSED, refused.stderr
    assert re.search(r"missingIndicators.* detectionLimits, .* 0\.11\.0 or later", refused.stderr), refused.stderr


@pytest.mark.parametrize("too_old", ["learner", "controller"])
def test_an_older_peer_is_refused_before_the_first_round(too_old: str, release_of, tmp_path: Path) -> None:
    today, older = Machine(tmp_path), Machine(tmp_path, release_of("0.9.0").environment)
    coordinator, site = (today, older) if too_old == "learner" else (older, today)
    copy_code(tmp_path)
    write_federation(tmp_path, STEPS)
    with coordinator.coordinating("federation.yaml", "out", "site"):
        refused = site.run(*JOIN_SITE, "--state-dir=site")
    assert refused.returncode == REFUSED, refused.stderr
    assert re.search(rf"{too_old} has .* needs 0\.10\.0 or later", refused.stderr), refused.stderr
    assert not {"model", "training", "evaluating"} & {entry["kind"] for entry in site.entries("site")}
