"""What a site of release 0.2.0 has spent, counted and recorded still counts, wherever it is kept today.

Each stored site has begun three trainings, of which its policy's budget allows five. The tests only use commands.
"""

import asyncio
import json

import pytest
import yaml

from metisfl.differential_privacy.accountant import divergences, epsilon_of
from tests.integration.released.archives import STORED_0_2
from tests.integration.released.machine import Machine
from tests.integration.released.release import assert_contains, unpacked
from tests.support.encrypted import get
from tests.support.in_process import controller, federation

NOISE = "4"
PRIVATE = {
    "learner": {"entrypoint": "third_learners:PrivateLearner"},
    "training": {"batchSize": 10},
    "privacy": {"differentialPrivacy": {"epsilon": "2.6", "noiseMultiplier": NOISE}},
    "security": {"tls": {"mode": "Disabled"}},
}
POLICIES = {"with-dataset": {"dataset": "tumours"}, "without-dataset": {}}
"""By the names of the sites, which are also those of their groups."""

BEGUN, ALLOWED = 3, 5
POLICY = ("--policy", "policy.yaml")
REFUSED, AGAINST_POLICY = 5, 8


@pytest.fixture
def sites(tmp_path):
    return unpacked(STORED_0_2, tmp_path, "sites")


def edit_spec(file, **fields):
    document = yaml.safe_load(file.read_text())
    document["spec"] |= fields
    file.write_text(yaml.safe_dump(document))


async def join(home, addresses, *options):
    """The exit status and the output of a site, with its stored bundle."""
    edit_spec(home / "bundle.yaml", endpoint=addresses["grpc"])
    site = await asyncio.to_thread(Machine(home).run, "join", "bundle.yaml", *options)
    return site.returncode, site.stdout + site.stderr


async def join_new_federation(home, *options, spec=PRIVATE):
    """The exit status and the output of the only site, and the rounds that it has trained."""
    group = {"name": home.name, "external": True, "maxLearners": 1}
    document = federation(1, ALLOWED, learnerGroups=[group], **spec) | {"metadata": {"name": "steps"}}
    async with controller(home.parent / "new", document) as addresses:
        status, output = await join(home, addresses, *options)
        return status, output, (await get(addresses, "federation")).json()["committedRounds"]


def entries(home):
    listed = Machine(home).at_once("ledger", "--json")
    return [json.loads(line) for line in listed.splitlines()]


def stored_entries(home):
    return [json.loads(line) for line in (home / "entries.jsonl").read_text().splitlines()]


@pytest.mark.parametrize("name", POLICIES)
async def test_a_new_federation_gets_the_rest_of_the_budget_and_the_ledger_continues(sites, name):
    home, before = sites / name, stored_entries(sites / name)
    assert_contains(entries(home), before)
    status, output, rounds = await join_new_federation(home, *POLICY)
    assert (status, rounds) == (AGAINST_POLICY, ALLOWED - BEGUN), output
    assert "differentialPrivacy.maxEpsilon" in output
    now = entries(home)
    assert_contains(now[: len(before)], before)
    assert sum(entry["kind"] == "charge" for entry in now) == ALLOWED


async def test_the_budget_of_a_dataset_also_counts_with_another_state_directory(sites):
    status, output, rounds = await join_new_federation(sites / "with-dataset", *POLICY, "--state-dir", "other")
    assert (status, rounds) == (AGAINST_POLICY, ALLOWED - BEGUN), output


async def test_another_dataset_has_its_whole_budget(sites):
    edit_spec(sites / "with-dataset" / "policy.yaml", dataset="fractures")
    status, output, rounds = await join_new_federation(sites / "with-dataset", *POLICY, "--state-dir", "other")
    assert (status, rounds) == (0, ALLOWED), output


@pytest.mark.parametrize("name", POLICIES)
@pytest.mark.parametrize(("limit", "kind"), [("maxTrainings", "training"), ("maxEvaluations", "evaluating")])
async def test_earlier_tasks_count_towards_the_limits_of_the_policy(sites, name, limit, kind):
    home = sites / name
    allowed = 1 + sum(entry["kind"] == kind for entry in stored_entries(home))
    assert allowed > 1
    edit_spec(home / "policy.yaml", **{limit: allowed})
    status, output, _ = await join_new_federation(home, *POLICY)
    assert status == AGAINST_POLICY, output
    assert f"spec.{limit}" in output
    assert sum(entry["kind"] == kind for entry in entries(home)) == allowed


@pytest.mark.parametrize("name", POLICIES)
async def test_a_site_that_trained_with_noise_refuses_to_train_without(sites, name):
    status, output, rounds = await join_new_federation(sites / name, spec={"learner": PRIVATE["learner"]})
    assert (status, rounds) == (REFUSED, 0), output
    assert "privacy.differentialPrivacy" in output


async def test_the_continued_federation_counts_the_training_that_only_the_sites_know_of(sites):
    """They were killed in round 3, so its four rounds cost five trainings."""
    (sites / "run").rename(sites / "state")
    async with controller(sites, yaml.safe_load((sites / "federation.yaml").read_text())) as addresses:
        ends = await asyncio.gather(*(join(sites / name, addresses, *POLICY) for name in POLICIES))
        assert [status for status, _ in ends] == [0, 0], ends
        status = (await get(addresses, "federation")).json()
    assert status["committedRounds"] == 4
    spent = epsilon_of(divergences(1.0, float(NOISE), ALLOWED), 1e-5)
    assert float(status["privacy"]["epsilon"]) == pytest.approx(spent, abs=0.01)
