"""A controller on loopback that validates nothing: it asks what was drawn, and records every message that arrives."""

import asyncio
from contextlib import asynccontextmanager, suppress
from functools import partial
from itertools import zip_longest

import grpc
import grpc.aio
from google.protobuf.json_format import MessageToDict, ParseDict

from metisfl import __version__
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.proto.v1 import model_pb2
from metisfl.secure_aggregation.errors import SecureAggregationError
from metisfl.secure_aggregation.learner_session import LearnerSession
from metisfl.secure_aggregation.roster import Roster
from metisfl.wire import frames, rpc
from metisfl.wire.announcements import from_message, to_message
from metisfl.wire.layout import Layout, aligned_zeros
from metisfl.wire.transport import Transport
from tests.promises.draws import statistics_of
from tests.promises.learner import model
from tests.promises.transcript import Sent

_LAYOUT = Layout.of(model(), ("task",))
_RESULTS = {pb.TASK_KIND_EVALUATE: "evaluation"}


@asynccontextmanager
async def controller(offers, key_fingerprint):
    scripted, server = _Controller(offers, key_fingerprint), grpc.aio.server(options=rpc.SERVER_OPTIONS)
    calls = {method.name: partial(scripted.serve, method.name.lower()) for method in rpc.METHODS}
    server.add_generic_rpc_handlers([rpc.generic_handler(calls)])
    scripted.address = f"127.0.0.1:{server.add_insecure_port('127.0.0.1:0')}"
    await server.start()
    try:
        yield scripted
    finally:
        await server.stop(grace=None)
    if scripted.error is not None:
        raise scripted.error


def _play_peers(task_id, keys, drawn):
    """The drawn roster with the site's keys in first place, and the shares that the other members send to the site."""
    peers = [LearnerSession() for _ in range(drawn["members"] - 1)]
    members = (from_message(keys), *(peer.announcement for peer in peers))
    least, largest = drawn["minContributors"], drawn["largestExamples"]
    roster = pb.Roster(
        session=task_id, members=map(to_message, members), min_contributors=least, largest_examples=largest
    )
    roster.clips = True  # Otherwise, the site would keep back its updates, whose values are large.
    roster.shifts.extend(drawn.get("shifts", ()))
    shares = pb.Shares()
    with suppress(SecureAggregationError):
        for position, peer in enumerate(peers, 1):
            shares.shares.add(position=position, content=peer.share(Roster(task_id, members, least), position)[0])
    return roster, shares


class _Controller:
    """Has one method for each call. `finished` is set when the last task has been answered."""

    def __init__(self, offers, key_fingerprint):
        self.sent: list[Sent] = []
        self.finished, self.may_stop = asyncio.Event(), asyncio.Event()
        self.error = None
        self._offers, self._key_fingerprint = list(offers), key_fingerprint
        self._terms, self._statistics = {}, {}
        self._requests, self._current = {}, ""
        self._replies: asyncio.Queue[Sent] = asyncio.Queue()
        self._in_advance: dict[str, pb.MaskingReply] = {}
        """The site's last reply about each sum before its question."""
        self._shares_of_peers: dict[str, pb.Shares] = {}

    async def serve(self, call, requests, context):
        """gRPC would only log an error of this class, and the site would try again."""
        try:
            await getattr(self, call)(requests, context)
        except grpc.aio.BaseError, asyncio.InvalidStateError, StopAsyncIteration:
            raise
        except Exception as error:  # noqa: BLE001 - raised when the controller has stopped
            self.error = error
            self.finished.set()

    def _record(self, kind, message, content=b""):
        fields = MessageToDict(message)
        sent = Sent(kind, fields, bytes(content), self._terms, self._requests.get(fields.get("taskId")))
        self.sent.append(sent)
        if sent.request is not None and kind != "heartbeat":
            self._replies.put_nowait(sent)

    async def _reply(self, task_id, *kinds):
        """The next message about this task that has one of these kinds, or is a failure."""
        while True:
            sent = await self._replies.get()
            if sent.fields["taskId"] == task_id and sent.kind in (*kinds, "failure"):
                return sent

    def _response(self):
        usual = pb.JoinResponse(software_version=__version__, capabilities=pb.Capability.values())
        response = ParseDict(self._terms, usual)
        response.lease.CopyFrom(pb.Lease(id="lease", seconds=600, heartbeat_seconds=60))
        if response.HasField("encryption"):
            response.encryption.key_fingerprint = self._key_fingerprint
        return response

    async def join(self, requests, context):
        self._terms = self._offers[0].terms | self._statistics
        self._record("join", await anext(requests))
        await context.write(self._response())

    async def leave(self, requests, context):
        self._record("leave", await anext(requests))
        await context.write(pb.LeaveResponse())

    @asynccontextmanager
    async def _reading(self, requests):
        async def read():
            async for received in requests:
                for warning in received.warnings:
                    self._record("warning", warning)
                is_total = isinstance(received, pb.LearnerMessage) and received.HasField("sum")
                message, answers = (received.sum, self._total_kind) if is_total else (received, self._answers)
                if isinstance(message, pb.SumMessage) and message.HasField("following"):
                    self._record("masking", message.following)
                    self._in_advance[message.following.task_id] = message.following
                if (kind := message.WhichOneof(message.DESCRIPTOR.oneofs[0].name)) == "values":
                    self._record(answers, pb.SumMessage(task_id=message.task_id), message.values)
                elif isinstance(part := kind and getattr(message, kind), str):
                    self._record(kind, pb.TaskFailure(task_id=message.task_id, message=part))
                elif kind is not None:
                    self._record(kind, part)

        reader = asyncio.create_task(read())
        try:
            yield reader
        finally:
            reader.cancel()

    @property
    def _total_kind(self):
        return "maskedVote" if "rival" in self._requests[self._current].message["sum"]["question"] else "maskedMetrics"

    @property
    def _answers(self):
        return "sums" if "analyses" in self._terms else "statistics"

    async def sums(self, requests, context):
        async with self._reading(requests):
            questions = self._offers[0].questions
            for request, next_request in zip_longest(questions, questions[1:]):
                await self._ask(request, next_request, context)
            if "analyses" in self._terms:
                self.finished.set()
                await self.may_stop.wait()
                await context.write(pb.SumTask(end=pb.SumsEnd(stop="Complete: all was asked")))
                return
            self._statistics = {"statistics": statistics_of(self._terms)}
            await context.write(pb.SumTask(end=pb.SumsEnd()))

    async def _ask(self, request, next_request, context):
        """Of every four sums, three ask for the keys of the following one, and two of these also for its shares."""
        number = len(self._requests)
        task_id, next_id = f"question-{number}", f"question-{number + 1}"

        def send_step(step):
            following = None
            if step.HasField("contributors") and number % 4 < 2 and next_request and next_id in self._in_advance:
                keys = self._in_advance[next_id].keys
                roster, self._shares_of_peers[next_id] = _play_peers(next_id, keys, next_request.roster)
                following = pb.FollowingSum(task_id=next_id, roster=roster)
            return context.write(pb.SumTask(task_id=task_id, masking=step, following=following))

        self._requests[task_id] = request
        has_shared = self._in_advance.get(task_id, pb.MaskingReply()).HasField("shares")
        shares = self._shares_of_peers[task_id] if has_shared else None
        following = pb.FollowingSum(task_id=next_id) if number % 4 < 3 else None
        await context.write(pb.SumTask(task_id=task_id, shares=shares, following=following, **request.message))
        await (self._open if has_shared else self._follow)(task_id, self._answers, send_step)

    async def tasks(self, requests, context):
        async with self._reading(requests) as reader:
            while self._offers[0].tasks[len(self._asked) :]:
                request = self._offers[0].tasks[len(self._asked)]
                await self._run(ParseDict(request.message, pb.Task()), request, context)
            if self._offers[1:]:
                self._offers, self._statistics = self._offers[1:], {}
                await context.abort(grpc.StatusCode.UNAUTHENTICATED, "the federation has changed")
            self.finished.set()
            await self.may_stop.wait()
            await context.write(pb.Task(kind=pb.TASK_KIND_STOP, reason="Complete: all was asked"))
            await reader

    @property
    def _asked(self):
        return [request for request in self._offers[0].tasks if request.message["taskId"] in self._requests]

    async def _run(self, task, request, context):
        def send_step(step):
            if task.kind == pb.TASK_KIND_SUM:
                return context.write(pb.Task(kind=task.kind, sum=pb.SumTask(task_id=task.task_id, masking=step)))
            return context.write(pb.Task(task_id=task.task_id, kind=pb.TASK_KIND_MASKING, masking=step))

        self._requests[task.task_id], self._current = request, task.task_id
        await context.write(task)
        result = self._total_kind if task.kind == pb.TASK_KIND_SUM else _RESULTS.get(task.kind, "upload")
        await self._follow(task.task_id, result, send_step)
        await context.write(pb.Task(task_id=task.task_id, kind=pb.TASK_KIND_DISCARD))

    async def _follow(self, task_id, result, send_step):
        """Wait for the result of a request. If the site announces keys, play the other learners of a masked sum."""
        if (reply := await self._reply(task_id, result, "masking")).kind != "masking":
            return
        keys = ParseDict(reply.fields["keys"], pb.MaskingKeys())
        roster, shares = _play_peers(task_id, keys, self._requests[task_id].roster)
        await send_step(pb.MaskingStep(roster=roster))
        if (await self._reply(task_id, "masking")).kind != "failure":
            await send_step(pb.MaskingStep(shares=shares))
            await self._open(task_id, result, send_step)

    async def _open(self, task_id, result, send_step):
        """Wait for a masked result, and ask the site to help open the sum."""
        if (await self._reply(task_id, result)).kind != "failure":
            positions = range(self._requests[task_id].roster["contributors"])
            await send_step(pb.MaskingStep(contributors=pb.Contributors(positions=positions)))
            await self._reply(task_id, "masking")

    async def download(self, requests, context):
        async for request in requests:
            self._record("download", request)
            if request.update:
                await context.abort(grpc.StatusCode.NOT_FOUND, "there are no other learners")
            transport = Transport.of(self._response()).of_version(request.model_version)
            sections = transport.download_sections(_LAYOUT)
            weights = sections.model.encode(_LAYOUT.pack(model(request.model_version or int(self._current))))
            contents = [weights.data, *(aligned_zeros(size).data for size in sections.sizes[1:])]
            header = pb.DownloadHeader(model_version=request.model_version, sections=sections.announce())
            await context.write(pb.DownloadResponse(header=header))
            for number, content in enumerate(contents):
                for chunk in frames.encode_section(number, content, 0, None):
                    await context.write(chunk)
            finish = model_pb2.Finish(section_checksums=map(frames.section_checksum, contents))
            await context.write(pb.DownloadResponse(finish=finish))

    async def upload(self, requests, context):
        async for first in requests:
            await context.write(pb.UploadResponse(grant=pb.Grant(offsets=[0] * len(first.header.sections))))
            content = bytearray()
            while isinstance(chunk := await anext(requests), frames.Chunk):
                frame = chunk.unpacked() if isinstance(chunk, frames.PackedChunk) else chunk
                frame.verify()
                content += frame.data
            await context.write(pb.UploadResponse(receipt=pb.Receipt(outcome=pb.OUTCOME_ACCEPTED)))
            self._record("upload", first.header, content)
