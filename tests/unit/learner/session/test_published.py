"""Storing the published model at a site."""

import asyncio
import hashlib
import random
from pathlib import Path

import pytest

from metisfl.logs import logger
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.sites.outcome import BEST_FILE, FINAL_FILE, MODEL_FILE
from metisfl.sites.output_folder import STUDY_FILE
from metisfl.wire.frames import ChunkFrame, checksum
from metisfl.wire.limits import CHUNK_BYTES
from metisfl_learner.connection.client import StreamClosedError
from metisfl_learner.connection.transfers import TransferError
from metisfl_learner.exits import FatalError
from metisfl_learner.privacy.ledger import Ledger
from metisfl_learner.session.published import MAX_ATTEMPTS, ModelOutput

CONTENT = random.Random(1).randbytes(2 * CHUNK_BYTES + 7)


class Client:
    """Its connection breaks after `chunks` chunks."""

    def __init__(self, chunks: int) -> None:
        self.chunks = chunks
        self.offsets: list[int] = []

    async def download(self, lease_id, into) -> None:
        (start,) = into.request(lease_id).offsets
        self.offsets.append(start)
        for offset in range(start, len(CONTENT), CHUNK_BYTES)[: self.chunks]:
            data = memoryview(CONTENT)[offset : offset + CHUNK_BYTES]
            into.chunk(ChunkFrame(section=0, offset=offset, checksum=checksum(data), data=data))
        if into.arriving.received < len(CONTENT):
            raise TransferError("broken")


def stop(content: bytes = CONTENT) -> pb.Task:
    published = pb.PublishedModel(version=3, sha256=hashlib.sha256(content).hexdigest(), size=len(CONTENT))
    return pb.Task(kind=pb.TASK_KIND_STOP, published=published)


def files_in(folder: Path) -> list[bytes]:
    return [file.read_bytes() for file in folder.iterdir() if file.name != STUDY_FILE]


def output_in(folder: Path, study: str = "first") -> ModelOutput:
    output = ModelOutput(folder, None, Ledger(), logger("test"))
    output.joined(pb.JoinResponse(federation_uid=study, sends_model=True))
    return output


async def test_an_interrupted_download_continues(tmp_path: Path) -> None:
    output, client = output_in(tmp_path), Client(2)
    with pytest.raises(StreamClosedError):
        await output.receive(client, "lease", stop())
    assert files_in(tmp_path) == []
    await output.receive(client, "lease", stop())
    assert client.offsets == [0, 2 * CHUNK_BYTES]
    assert (tmp_path / MODEL_FILE).read_bytes() == CONTENT


async def test_an_interrupted_download_of_the_final_version_does_not_repeat_the_result(tmp_path: Path) -> None:
    task = stop()
    task.best.CopyFrom(task.published)
    task.best.version = 2
    output, client = output_in(tmp_path), Client(2)
    for _ in range(2):
        with pytest.raises(StreamClosedError):
            await output.receive(client, "lease", task)
    await output.receive(client, "lease", task)
    assert client.offsets == [0, 2 * CHUNK_BYTES] * 2
    assert files_in(tmp_path) == [CONTENT] * 3
    assert FINAL_FILE in output.result


async def test_a_final_version_that_is_also_the_best_is_downloaded_once(tmp_path: Path) -> None:
    task = stop()
    task.best.CopyFrom(task.published)
    output, client = output_in(tmp_path), Client(3)
    await output.receive(client, "lease", task)
    assert client.offsets == [0]
    assert files_in(tmp_path) == [CONTENT] * 3
    assert f"{FINAL_FILE}, SHA-256 {hashlib.sha256(CONTENT).hexdigest()}" in output.result


@pytest.mark.parametrize("is_recorded", [True, False])
def test_the_result_of_another_study_is_moved_aside(tmp_path: Path, is_recorded: bool) -> None:
    if is_recorded:
        asyncio.run(output_in(tmp_path).receive(Client(3), "lease", stop()))
    names = [MODEL_FILE, BEST_FILE, FINAL_FILE, "personal.safetensors", "kept-code.json"]
    for name in (*names, "notes.txt"):
        (tmp_path / name).write_text(name)
    asyncio.run(output_in(tmp_path, "second").receive(Client(3), "lease", stop()))
    (earlier,) = tmp_path.glob("earlier-*")
    assert [(earlier / name).read_text() for name in names] == names
    assert {file.name for file in tmp_path.iterdir()} == {MODEL_FILE, STUDY_FILE, "notes.txt", earlier.name}
    assert (tmp_path / MODEL_FILE).read_bytes() == CONTENT


async def test_the_best_version_of_an_earlier_end_of_the_study_is_removed(tmp_path: Path) -> None:
    await output_in(tmp_path).receive(Client(3), "lease", stop())
    for name in (BEST_FILE, FINAL_FILE):
        (tmp_path / name).write_bytes(b"earlier")
    await output_in(tmp_path).receive(Client(3), "lease", stop())
    assert files_in(tmp_path) == [CONTENT]


async def test_a_file_with_another_digest_replaces_nothing(tmp_path: Path) -> None:
    await output_in(tmp_path).receive(Client(3), "lease", stop())
    (tmp_path / MODEL_FILE).write_bytes(b"earlier")
    with pytest.raises(FatalError, match="the controller has announced another"):
        await output_in(tmp_path).receive(Client(3), "lease", stop(b"other"))
    assert files_in(tmp_path) == [b"earlier"]


async def test_attempts_without_progress_end(tmp_path: Path) -> None:
    output = output_in(tmp_path)
    for _ in range(MAX_ATTEMPTS - 1):
        with pytest.raises(StreamClosedError):
            await output.receive(Client(0), "lease", stop())
    with pytest.raises(FatalError, match="cannot be downloaded: broken"):
        await output.receive(Client(0), "lease", stop())


def test_an_unusable_folder_is_refused_at_the_start(tmp_path: Path) -> None:
    (tmp_path / "file").touch()
    with pytest.raises(FatalError, match="see --output"):
        output_in(tmp_path / "file" / "results")
