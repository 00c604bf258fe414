"""The bare server must not need more messages than the controller, whose rounds would otherwise look faster."""

import asyncio
from collections.abc import AsyncIterator
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.wire.codecs import Codec
from metisfl.wire.transport import Transport
from metisfl_bench.bare import Bare, BareServer
from metisfl_bench.fanin import FanInBench
from metisfl_bench.layouts import LAYOUTS
from metisfl_bench.load import LoadLearner, Payloads


async def arriving(messages: list[bytes]) -> AsyncIterator[bytes]:
    for message in messages:
        yield message


@pytest.mark.parametrize(
    ("parameters", "codec", "attached", "messages"),
    [
        (10_000, "Float32", True, 1),
        (10_000, "Int8", True, 1),
        (10_000, "Int4", True, 1),
        (400_000, "Float32", False, 4),
    ],
)
async def test_tasks_have_the_grant_and_a_small_model(
    parameters: int, codec: str, attached: bool, messages: int
) -> None:
    server = BareServer(Bare(1, 1, FanInBench.layout, parameters, codec))
    layout = LAYOUTS[FanInBench.layout](parameters)
    payloads = Payloads(layout)
    payloads.agree(Transport(Codec(codec)))
    learner = LoadLearner(Mock(), 0, layout, payloads)
    tasks = server._tasks(arriving([b""]), None)
    task = pb.Task.FromString(await anext(tasks))
    assert (task.granted, bool(task.download)) == (True, attached)
    if attached:
        await learner._fetch(task)  # It checks the size.

    receipt = pb.UploadResponse(receipt=pb.Receipt(outcome=pb.OUTCOME_ACCEPTED))
    call: Any = AsyncMock(read=AsyncMock(return_value=receipt))
    header = pb.UploadHeader(sections=[payloads.trained.section], granted=True)
    await learner._send(call, header, payloads.trained)
    upload, context = [each.args[0] for each in call.write.await_args_list], AsyncMock()
    await server._upload(arriving(upload), context)
    assert len(upload) == messages
    context.write.assert_awaited_once_with(receipt.SerializeToString())
    assert pb.Task.FromString(await asyncio.wait_for(anext(tasks), 30)).kind == pb.TASK_KIND_STOP
