"""Which versions are kept as they travel, and which are read back."""

import asyncio

import numpy as np
import pytest

from metisfl.wire.codecs import Codec, Encoding
from metisfl.wire.layout import Layout
from metisfl.wire.limits import CHUNK_BYTES
from metisfl.wire.sections import Sections
from metisfl_controller.conductor.versions.served_versions import IN_MEMORY, ServedVersions
from metisfl_controller.state.records import StateError
from metisfl_controller.transfers.chunks import RetiredError
from metisfl_controller.transfers.downloads import GlobalModel


class Model:
    """What of a GlobalModel matters here."""

    def __init__(self, version: int) -> None:
        self.version = version
        self.retired = False

    def retire(self) -> None:
        self.retired = True


class Files:
    """Versions with a file, and how often each was read."""

    def __init__(self, *versions: int) -> None:
        self.versions = set(versions)
        self.read: list[int] = []
        self.damaged: set[int] = set()

    async def __call__(self, version: int) -> Model | None:
        self.read.append(version)
        await asyncio.sleep(0)
        if version in self.damaged:
            raise StateError("damaged")
        return Model(version) if version in self.versions else None


def serving(files: Files, *versions: int) -> tuple[ServedVersions, dict[int, Model]]:
    served, models = ServedVersions(files), {version: Model(version) for version in versions}  # type: ignore[arg-type]
    for version in versions:
        served.add(models[version])  # type: ignore[arg-type]
        served.keep(set(versions[: versions.index(version) + 1]))
    return served, models


async def test_memory_is_bounded_by_the_newest_of_those_in_use() -> None:
    files = Files(*range(6))
    served, models = serving(files, *range(6))
    assert [version for version, model in models.items() if not model.retired] == [4, 5]
    assert len([model for model in models.values() if not model.retired]) == IN_MEMORY
    assert await served.of(5) is models[5]
    assert files.read == []


async def test_an_unused_version_leaves_memory_at_once() -> None:
    served, models = serving(Files(), 0, 1)
    served.keep({1})
    assert (models[0].retired, models[1].retired) == (True, False)
    assert await served.of(0) is None


async def test_requests_for_an_older_version_share_one_read() -> None:
    files = Files(0)
    served, _ = serving(files, 1, 2, 3)
    served.keep({0, 3})
    found = await asyncio.gather(*(served.of(0) for _ in range(5)))
    assert len(set(map(id, found))) == 1
    assert files.read == [0]
    served.keep({3})
    await served.of(0)
    assert files.read == [0, 0], "it was forgotten when nobody used it any more"


async def test_a_cancelled_request_does_not_cancel_the_read_for_others() -> None:
    served, _ = serving(Files(0), 1)
    one, other = (asyncio.ensure_future(served.of(0)) for _ in range(2))
    await asyncio.sleep(0)
    one.cancel()
    model = await other
    assert model is not None
    assert model.version == 0


async def test_a_version_that_could_not_be_read_is_read_again() -> None:
    files = Files(0)
    files.damaged = {0}
    served, _ = serving(files, 1)
    with pytest.raises(StateError):
        await served.of(0)
    files.damaged = set()
    assert await served.of(0) is not None
    assert await served.of(7) is None


async def test_a_download_of_a_version_that_leaves_memory_is_broken_off() -> None:
    layout = Layout.of({"w": np.zeros(3 * CHUNK_BYTES // 4, np.float32)})
    model = GlobalModel(0, Sections.of(Encoding(layout, Codec.FLOAT32)), [layout.allocate()])
    messages = model.chunks([])
    sent = [(await anext(messages)).payload for _ in range(3)]
    model.retire()
    with pytest.raises(RetiredError, match="version 0 is not kept in memory"):
        await anext(messages)
    assert sent == [0, CHUNK_BYTES, CHUNK_BYTES], "so much need not be sent again"
