"""A controller that was restored from a backup meets certificates that it has issued since."""

import shutil

import grpc
import pytest

from metisfl.host.birth_time import birth_time
from tests.integration.controller.edits import edit
from tests.integration.controller.secured import DENIED, UNAUTHENTICATED, refused, secured  # noqa: F401

SITES = [{"name": "a", "external": True, "maxLearners": 3}, {"name": "b"}]
UNAVAILABLE = grpc.StatusCode.UNAVAILABLE


async def awaited_code(site):
    """The code that the status asks for, or None."""
    warnings = {each["reason"]: each["message"] for each in (await site.table.status())["warnings"]}
    return warnings["RestoreNotConfirmed"].split()[-1] if "RestoreNotConfirmed" in warnings else None


async def test_a_successor_gets_the_place_back_but_neither_a_copy_nor_a_revoked_site(secured, tmp_path):  # noqa: F811
    state, backup = tmp_path / "state", tmp_path / "backup"
    async with secured() as site:
        first = [await site.enrol(ordinal) for ordinal in (0, 1)]
    shutil.copytree(state, backup)
    async with secured() as site:
        renewed = [await site.enrol(by=pair) for pair in first]
    shutil.rmtree(state)
    backup.rename(state)

    async with secured(security={"revoked": ["a-1"]}) as site:
        renewed_copy = await site.enrol(by=first[0])
        await site.player("a-0", renewed[0]).join()
        async with refused(UNAUTHENTICATED, "unknown"):
            await site.player("a-1", renewed[1]).join()

    async with secured() as site:
        for copy in (first[0], renewed_copy):
            async with refused(DENIED, "revoked"):
                await site.player("a-0", copy).join()
        async with refused(UNAUTHENTICATED, "unknown"):
            await site.player("a-1", renewed[1]).join()
        await site.player("a-0", await site.enrol(by=renewed[0])).join()


async def test_sites_wait_after_a_restore_until_it_is_confirmed_and_not_after_a_restart(secured, tmp_path):  # noqa: F811
    state, backup = tmp_path / "state", tmp_path / "backup"
    if birth_time(tmp_path) is None:
        pytest.skip("this file system does not record when files were created")
    async with secured(learnerGroups=SITES) as site:
        kept, revoked = [await site.enrol(ordinal) for ordinal in (0, 1)]
    shutil.copytree(state, backup)
    async with secured(learnerGroups=SITES, security={"revoked": ["a-1"]}) as site:
        await site.player("a-0", kept).join()
        assert await awaited_code(site) is None

    shutil.rmtree(state)
    backup.rename(state)
    async with secured(learnerGroups=SITES) as site:
        code = await awaited_code(site)
    async with secured(learnerGroups=SITES, security={"confirmedRestore": "restore-earlier"}) as site:
        assert await awaited_code(site) == code
        for call in (site.player("a-1", revoked).join, site.enrol, lambda: site.enrol(by=revoked)):
            async with refused(UNAVAILABLE, "has yet to confirm"):
                await call()

        edit(tmp_path, security={"revoked": ["a-1"], "confirmedRestore": code})
        await site.table.until_status(lambda status: not status["warnings"])
        await site.player("a-0", kept).join()
        async with refused(DENIED, "revoked"):
            await site.player("a-1", revoked).join()
    async with secured(learnerGroups=SITES) as site:
        await site.player("a-0", kept).join()


async def test_each_restore_that_the_operator_has_seen_needs_its_own_confirmation(secured):  # noqa: F811
    async def start(restore_id, confirmed=None):
        privacy = {"differentialPrivacy": {"epsilon": "3"}, "secureAggregation": {"type": "None"}}
        spec = {"learnerGroups": SITES, "privacy": privacy, "security": {"confirmedRestore": confirmed}}
        async with secured({"METISFL_RESTORE_ID": restore_id}, **spec) as site:
            return await awaited_code(site), (await site.table.status())["privacy"].get("unknown")

    assert await start("") == (None, "")
    code, why_epsilon_is_unknown = await start("first")
    assert "restored from a backup" in why_epsilon_is_unknown
    assert (await start("first", code))[0] is None
    assert (await start("second", code))[0] not in (None, code)
