"""A controller that was restored from a backup meets certificates that it has issued since."""

import shutil

from tests.integration.controller.secured import DENIED, UNAUTHENTICATED, refused, secured  # noqa: F401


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
