"""Topology Swarm, with a real controller in this process."""

import asyncio

import numpy as np
import pytest

from metisfl.sites.ledger import FILE, read_ledger
from metisfl.sites.policy import PolicySpec
from metisfl.spec.aggregation import Weighting
from metisfl_cli.ledger_text import ledger_lines
from metisfl_controller.conductor.summation import swarm as summation
from metisfl_controller.rounds.policies.weighting import WEIGHTINGS
from metisfl_learner import TrainingResult
from metisfl_learner.privacy.swarm import Swarm
from tests.support.encrypted import (
    SWARM,
    Site,
    examples,
    expected,
    following,
    get,
    site,
    sites,
    until,
    version,
)
from tests.support.in_process import controller, federation

ALL = [0, 1, 2]


async def finished(addresses):
    """The status and the rounds."""
    return [(await get(addresses, path)).json() for path in ("federation", "rounds")]


def assert_version(folder, sites_by_round):
    np.testing.assert_allclose(version(folder, len(sites_by_round))["w"], expected(sites_by_round), rtol=0, atol=1e-6)


def trainings(folder, ordinal):
    return sum(entry["kind"] == "training" for entry in read_ledger(folder / str(ordinal) / FILE))


def warnings(status):
    return [(each["reason"], each["learner"]) for each in status["warnings"]]


async def test_learners_take_turns_and_history_and_ledger_show_it(tmp_path):
    async with controller(tmp_path, federation(3, 4, **SWARM)) as addresses:
        await sites(addresses["grpc"], 3, tmp_path)
        status, rounds = await finished(addresses)
        activities = (await get(addresses, "activities")).json()
    assert_version(tmp_path, [ALL] * 4)
    assert (status["state"], warnings(status)) == ("Complete", [])
    assert status["metrics"][0]["value"] == pytest.approx(expected([ALL] * 4).std())
    assert [each["merger"] for each in rounds] == ["site-0", "site-1", "site-2", "site-0"]
    assert {each["learner"] for each in activities if each["activity"] == "Merging"} == {"site-0", "site-1", "site-2"}
    ledger = "\n".join(ledger_lines(read_ledger(tmp_path / "1" / FILE)))
    assert [ledger.count(text) for text in ("round 2, 3 updates", "merged, encrypted", " encrypted,")] == [1, 1, 5]


class Large(Site):
    """Two records, and a counter."""

    def initial_weights(self):
        return {"w": np.zeros(300_000, np.float32), "steps": np.array(0)}

    def train(self, weights, task):
        return TrainingResult({name: np.asarray(value + 2 * self.site) for name, value in weights.items()}, 10)


async def test_a_round_takes_half_as_many_bytes_more_also_with_updates_in_files(tmp_path):
    """The budget has no room for all updates."""
    total = {}
    for name, key, spec in (("central", {"key": None}, {}), ("swarm", {}, SWARM)):
        document = federation(6, 2, controller={"memoryBudget": "8Mi"}, **spec)
        async with controller(tmp_path / name, document) as addresses:
            await asyncio.gather(*(site(addresses["grpc"], each, tmp_path, Large, **key) for each in range(6)))
            last = (await finished(addresses))[1][-1]
        total[name] = last["bytesSent"] + last["bytesReceived"]
    assert total["swarm"] / total["central"] == pytest.approx(1.5, abs=0.01)
    model = version(tmp_path / "swarm", 2)
    assert (set(model["w"]), model["steps"]) == ({10}, 10)


async def test_the_merger_notices_if_training_changes_nothing(tmp_path):
    class Idle(Site):
        def train(self, weights, task):
            return TrainingResult(weights, 10)

    async with controller(tmp_path, federation(2, 2, **SWARM)) as addresses:
        await sites(addresses["grpc"], 2, tmp_path, Idle)
        status = (await get(addresses, "federation")).json()
    assert status["fault"] == "ModelNeverChanged"
    assert warnings(status)[0] == ("ModelUnchanged", "site-0")
    assert "check the learning rate" in status["warnings"][0]["message"]


@pytest.mark.usefixtures("without_pauses")
async def test_a_late_merger_is_replaced_and_nobody_trains_again(tmp_path, monkeypatch):
    merge, release = Swarm.merge, asyncio.Event()

    async def stuck_at_first_site(self, task, *more):
        if "/site-0/" in task.task_id:
            await release.wait()
        return await merge(self, task, *more)

    monkeypatch.setattr(Swarm, "merge", stuck_at_first_site)
    document = federation(3, 1, topology={"type": "Swarm", "swarm": {"mergeDeadlineSeconds": 3}})
    async with controller(tmp_path, document) as addresses:
        learners = asyncio.ensure_future(sites(addresses["grpc"], 3, tmp_path))
        waiting = await until(addresses, lambda status: status["round"] and status["round"]["merger"])
        await learners
        status, rounds = await finished(addresses)
    assert waiting["message"] == "round 1: site-0 is merging"
    assert (rounds[0]["merger"], warnings(status)) == ("site-1", [("MergeFailed", "site-0")])
    assert rounds[0]["phaseSeconds"]["aggregate"] >= 3
    assert [trainings(tmp_path, each) for each in ALL] == [1, 1, 1]
    assert_version(tmp_path, [ALL])


async def test_nobody_trains_again_if_the_controller_restarts_during_a_merge(tmp_path, monkeypatch):
    merge, restarted, current = Swarm.merge, asyncio.Event(), {}

    async def stuck_in_round_2(self, task, *more):
        if task.round == 2:
            await restarted.wait()
        return await merge(self, task, *more)

    monkeypatch.setattr(Swarm, "merge", stuck_in_round_2)
    async with following(current) as address:
        async with controller(tmp_path, federation(3, 2, **SWARM)) as addresses:
            current |= addresses
            learners = asyncio.ensure_future(sites(address, 3, tmp_path))
            await until(addresses, lambda status: status["message"] == "round 2: site-1 is merging")
        async with controller(tmp_path, federation(3, 2, **SWARM)) as addresses:
            current |= addresses
            restarted.set()
            await learners
    assert [trainings(tmp_path, each) for each in ALL] == [2, 2, 2]
    assert_version(tmp_path, [ALL] * 2)


async def test_a_site_whose_policy_forbids_merging_still_trains(tmp_path):
    async with controller(tmp_path, federation(2, 3, **SWARM)) as addresses:
        address = addresses["grpc"]
        await asyncio.gather(site(address, 0, tmp_path, policy=PolicySpec(merge=False)), site(address, 1, tmp_path))
        status, rounds = await finished(addresses)
    assert [each["merger"] for each in rounds] == ["site-1"] * 3
    assert "refused by the site's policy, spec.merge" in status["warnings"][0]["message"]
    assert_version(tmp_path, [[0, 1]] * 3)


async def test_a_late_joiner_needs_only_the_key(tmp_path, monkeypatch):
    merge, joined = Swarm.merge, asyncio.Event()

    async def after_the_join(*arguments):
        await joined.wait()
        return await merge(*arguments)

    monkeypatch.setattr(Swarm, "merge", after_the_join)
    groups = [{"name": "site", "replicas": 2}, {"name": "late", "external": True, "maxLearners": 3}]
    document = federation(2, 2, **SWARM, learnerGroups=groups, selection={"minLearners": 2})
    async with controller(tmp_path, document) as addresses:
        address = addresses["grpc"]
        first = asyncio.gather(sites(address, 2, tmp_path), site(address, 0, tmp_path / "late", group="late"))
        await until(addresses, lambda status: status["round"] and status["round"]["merger"])
        late = asyncio.ensure_future(site(address, 2, tmp_path / "late", group="late"))
        await until(addresses, lambda status: sum(each["connected"] for each in status["learners"]) == 4)
        joined.set()
        await asyncio.gather(first, late)
    assert_version(tmp_path, [[0, 0, 1], [0, 2, 0, 1]])


@pytest.mark.parametrize(("fault", "reason"), [("damage", "is damaged"), ("replay", "a replay from round 1")])
async def test_a_changed_update_is_left_out(tmp_path, monkeypatch, fault, reason):
    download, seen = summation.update_download, []

    def changed(base_version, sections, content):
        """Site 0 has downloaded the updates of sites 1 and 2, and site 1 begins with that of site 0."""
        seen.append(content.copy())
        if len(seen) == 3:
            content = seen[0] if fault == "replay" else np.roll(content, 1)
        return download(base_version, sections, content)

    monkeypatch.setattr(summation, "update_download", changed)
    async with controller(tmp_path, federation(3, 3, **SWARM)) as addresses:
        await sites(addresses["grpc"], 3, tmp_path)
        status, rounds = await finished(addresses)
    assert (warnings(status), rounds[1]["lost"]) == ([("UpdateRefused", "site-0")], ["site-0"])
    assert reason in status["warnings"][0]["message"]
    assert_version(tmp_path, [ALL, [1, 2], ALL])


async def test_with_forged_weights_the_last_version_remains(tmp_path, monkeypatch):
    weighed = []

    def doubled_after_round_1(report):
        weighed.append(report)
        return float(report.examples * (1 if len(weighed) <= 3 else 2))

    monkeypatch.setitem(WEIGHTINGS, Weighting.TRAINING_EXAMPLES, doubled_after_round_1)
    async with controller(tmp_path, federation(3, 3, **SWARM)) as addresses:
        await sites(addresses["grpc"], 3, tmp_path)
        status, _ = await finished(addresses)
    assert (status["state"], status["reason"], status["globalModel"]["version"]) == ("Failed", "QuorumNotReached", 1)
    assert f"the controller gives it weight {2 * examples(0)}" in status["message"]
    assert_version(tmp_path, [ALL])
