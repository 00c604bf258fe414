"""What a store may answer, and for how long: destinations against an S3 that does as its reference says."""

import asyncio
from collections.abc import Iterator
from contextlib import ExitStack
from functools import cache
from pathlib import Path

import numpy as np
import obstore
import pytest
from obstore.exceptions import BaseError
from obstore.store import from_url

from metisfl_controller.output import object_store as module
from metisfl_controller.output.destination import DestinationError, ExistsError, ForbiddenError
from metisfl_controller.output.object_store import ObjectStore, part_bytes
from tests.support import object_store
from tests.support.object_store import GET, LIST, PUT, serving

MIB = 1 << 20
URL = "s3://bucket/models"


@pytest.fixture
def store(monkeypatch: pytest.MonkeyPatch) -> Iterator[object_store.ObjectStore]:
    with serving() as there:
        for name, value in there.environment().items():
            monkeypatch.setenv(name, value)
        yield there


@cache
def content() -> bytes:
    return np.random.default_rng(1).bytes(33 * MIB + 1)


@pytest.fixture
def model(tmp_path: Path) -> Path:
    path = tmp_path / "model"
    path.write_bytes(content())
    return path


async def test_a_missing_object_is_told_only_to_whoever_may_list(store: object_store.ObjectStore) -> None:
    destination = ObjectStore(URL, "demo")
    assert await destination.read("lineage.json") is None
    store.allowed = frozenset({GET, PUT})
    with pytest.raises(ForbiddenError, match="AccessDenied"):
        await destination.read("lineage.json")
    await destination.create("lineage.json", b"{}")
    assert await destination.read("lineage.json") == b"{}"


async def test_what_is_there_is_never_replaced_by_creating(store: object_store.ObjectStore) -> None:
    destination = ObjectStore(URL, "demo")
    await destination.write("lineage.json", b"old")
    with pytest.raises(ExistsError):
        await destination.create("lineage.json", b"new")
    assert await destination.read("lineage.json") == b"old"


@pytest.mark.parametrize("size", [1, 8 * MIB, 78 << 30, 80 << 30, (1 << 40) + 1, 48 << 40])
def test_a_file_of_any_size_fits_into_the_parts_that_a_store_takes(size: int) -> None:
    """10,000 parts of 5 MiB to 5 GiB: docs.aws.amazon.com/AmazonS3/latest/userguide/qfacts.html."""
    part = part_bytes(size)
    assert 5 * MIB <= part <= 5 << 30
    assert -(-size // part) <= object_store.MAX_PARTS


async def test_parts_grow_with_the_file(
    store: object_store.ObjectStore, model: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    destination = ObjectStore(URL, "demo")
    await destination.write("model", model)
    assert store.part_sizes == [8 * MIB] * 4 + [MIB + 1]
    monkeypatch.setattr(module, "MAX_PARTS", 3)
    await destination.write("model", model)
    assert store.part_sizes == [11 * MIB + 1] * 2 + [11 * MIB - 1]
    assert store.objects["bucket/models/demo/model"] == content()


async def test_a_completion_takes_its_time_and_may_fail_after_status_200(
    store: object_store.ObjectStore, model: Path
) -> None:
    store.completion_seconds, store.failing_completions = 1.0, 1
    await ObjectStore(URL, "demo").write("model", model)
    assert store.objects["bucket/models/demo/model"] == content()


async def test_an_upload_outlives_a_store_that_is_away_for_a_while(
    store: object_store.ObjectStore, model: Path
) -> None:
    """Small objects are told of at once instead: the delivery tries again."""
    store.broken = 6
    await ObjectStore(URL, "demo").write("model", model)
    assert store.objects["bucket/models/demo/model"] == content()
    store.broken = 6
    with pytest.raises(DestinationError, match="SlowDown"):
        await ObjectStore(URL, "demo").write("lineage.json", b"{}")


async def test_the_same_trouble_has_the_same_words(store: object_store.ObjectStore) -> None:
    store.allowed = frozenset()
    told = set()
    for _ in range(3):
        with pytest.raises(ForbiddenError) as caught:
            await ObjectStore(URL, "demo").read("lineage.json")
        told.add(str(caught.value))
        store.broken = 1
    assert len(told) == 1, told


@pytest.mark.slow
async def test_a_slow_uplink_and_a_slow_store_are_waited_for(monkeypatch: pytest.MonkeyPatch, model: Path) -> None:
    """In real time: four parts at once take 80 s to arrive, and another object as long to be made of its parts."""
    with ExitStack() as running:
        stores, writes = [], []
        for kind in ("uplink", "completion"):
            store = running.enter_context(serving())
            store.uplink = 32 * MIB / 80 if kind == "uplink" else None
            store.completion_seconds = 80.0 if kind == "completion" else 0.0
            for name, value in store.environment().items():
                monkeypatch.setenv(name, value)
            stores.append(store)
            writes.append(ObjectStore(URL, "demo").write("model", model))
        await asyncio.gather(*writes)
        assert [store.objects["bucket/models/demo/model"] == content() for store in stores] == [True, True]


async def test_a_client_that_lists_the_bucket_page_by_page_finds_all(store: object_store.ObjectStore) -> None:
    store.page = 3
    destination = ObjectStore(URL, "demo")
    names = [f"v{number:06}.safetensors" for number in range(8)]
    for name in names:
        await destination.write(name, name.encode())
    client = from_url("s3://bucket", client_options={"allow_http": True})
    found = [entry["path"] async for page in obstore.list(client, "models") for entry in page]
    assert found == [f"models/demo/{name}" for name in names]
    store.allowed = store.allowed - {LIST}
    with pytest.raises(BaseError, match="AccessDenied"):
        await obstore.list(client, "models").collect_async()
