"""Calls of learners that lose their leases while they are answered."""

from collections.abc import AsyncIterator
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import grpc
import numpy as np
import pytest

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.wire.codecs import Codec, Encoding
from metisfl.wire.layout import Layout
from metisfl.wire.limits import CHUNK_BYTES
from metisfl.wire.sections import Sections
from metisfl_controller.conductor.learner_calls import LearnerCalls
from metisfl_controller.conductor.tables.table_work import TableWork
from metisfl_controller.security.authorization import OpenAuthorizer
from metisfl_controller.server.grpc_context import GrpcContext
from metisfl_controller.server.servicer import Servicer
from metisfl_controller.state.records import DiskFailedError
from metisfl_controller.transfers.downloads import GlobalModel

LAYOUT = Layout.of({"w": np.zeros(CHUNK_BYTES, np.float32)})


class AbortedError(Exception):
    pass


class Context:
    """Of a learner that loses its lease as soon as it has this many messages."""

    def __init__(self, learner: SimpleNamespace, messages: int) -> None:
        self._learner, self._left = learner, messages

    async def read(self) -> Any:
        return grpc.aio.EOF

    async def write(self, message: Any) -> None:
        assert self._left > 0, "a message came after the lease had ended"
        self._left -= 1
        if not self._left:
            self._learner.lease = ""

    async def abort(self, code: grpc.StatusCode, words: str) -> None:
        raise AbortedError(code, words)


async def test_a_download_under_way_ends_with_the_lease() -> None:
    """As that of a learner that is revoked does."""
    learner = SimpleNamespace(id="a-0", lease="mine", own_names={})
    encoding = Encoding(LAYOUT, Codec.FLOAT32)
    model = GlobalModel(1, Sections.of(encoding), [LAYOUT.allocate()])

    async def served(wanted: Any, *, unrounded: bool) -> GlobalModel:
        assert wanted.version == 1
        return model

    conductor = Mock(
        registry=SimpleNamespace(holder=lambda lease, now: learner),
        committed=Mock(model_format=Mock(layout=LAYOUT, memory=SimpleNamespace(downloads=lambda layout: 1))),
        models=Mock(versions=SimpleNamespace(serving=SimpleNamespace(served=None, model=served))),
        tables=TableWork(),
        runtime=Mock(clock=lambda: 0.0),
    )
    audit: Any = None
    servicer = Servicer(LearnerCalls(conductor), OpenAuthorizer(), audit)
    request = pb.DownloadRequest(lease_id="mine", model_version=1, codec=encoding.codec.number)

    async def requests() -> AsyncIterator[pb.DownloadRequest]:
        yield request

    context: Any = GrpcContext(Context(learner, messages=2))
    with pytest.raises(AbortedError) as error:
        await servicer.download(requests(), context)
    assert error.value.args[0] is grpc.StatusCode.UNAUTHENTICATED


async def test_a_download_that_the_disk_fails_is_tried_again() -> None:
    """The training that needs it is not over."""

    async def served(wanted: Any, *, unrounded: bool) -> GlobalModel:
        raise DiskFailedError("/state cannot be written: the disk is full")

    conductor = Mock(
        registry=SimpleNamespace(holder=lambda lease, now: SimpleNamespace(id="a-0", lease="mine")),
        models=Mock(versions=SimpleNamespace(serving=SimpleNamespace(served=None, model=served))),
        tables=TableWork(),
        runtime=Mock(clock=lambda: 0.0),
    )
    audit: Any = None

    async def requests() -> AsyncIterator[pb.DownloadRequest]:
        yield pb.DownloadRequest(lease_id="mine", model_version=1)

    context: Any = Context(SimpleNamespace(), messages=0)
    with pytest.raises(AbortedError) as error:
        await Servicer(LearnerCalls(conductor), OpenAuthorizer(), audit).download(requests(), context)
    assert error.value.args == (grpc.StatusCode.UNAVAILABLE, "/state cannot be written: the disk is full")
