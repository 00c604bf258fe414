"""The calls of `metisfl.v1.Controller` for both sides: their names, kinds, and serialisers.

Generated gRPC stubs would copy every payload through protobuf. This table uses `metisfl.wire.frames` for the two model
streams instead. A test compares it with the service's descriptor.

Each transfer's header is checked for the lease, the certificate and the task. An error ends the stream, because a gRPC
call has only one status. The controller also ends a stream after four minutes of silence, before common proxies do.

The first message on `Tasks` is `Ready`, which contains the sizes of the learner's data sets. They cannot be part of
`Join`, because the answer to `Join` tells the learner which share of the data it has.

Learners and controller use grpcio. A custom HTTP/2 server could receive chunks directly into their slots. With mutual
TLS, that gains too little to justify custom protocol code on the port that remote sites can reach.

The settings of gRPC have these reasons:

- Windows and frame sizes are the defaults. Read buffers are limited, because larger ones are no faster.
- Messages have 1 MiB, the fastest size that does not double the memory of a stream.
- 100,000 calls may wait, for up to 10 minutes. By default, gRPC cancels calls at random once 1,000 are waiting, and a
  task for thousands of learners causes that many downloads within a second.
- The controller uses uvloop, because grpcio wakes the event loop for every message. It switches threads every
  millisecond, so that the end of a round waits less for the interpreter's lock.

A received chunk is copied into its slot on purpose: slots are contiguous and are reused, whereas messages would stay
scattered over the heap until they are folded.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any

import grpc

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.wire import frames
from metisfl.wire.limits import MAX_MESSAGE_BYTES

SERVICE = "metisfl.v1.Controller"

AGGREGATOR = "aggregator"
"""What an aggregator sends in Join as `framework`, where other learners name theirs."""

_PING_SECONDS = 20
_PING_TIMEOUT_SECONDS = 60
"""How long a ping may go unanswered. A ping waits behind the megabytes of a model that are already in buffers, and data
that arrive meanwhile do not count as its answer. With 30 s, transfers at 1 Mbit/s through a proxy are cut."""

MAX_SILENCE_SECONDS = _PING_SECONDS + _PING_TIMEOUT_SECONDS
"""A learner's calls fail at most this long after the other side has stopped answering."""

_READ_BUFFER_BYTES = 256 << 10
"""The largest read buffer of a connection. By default, gRPC enlarges it to several MiB during a transfer, and keeps it
while the connection is idle, so a controller would hold that much for every learner that has uploaded a model. Releases
of grpcio that do not know this option ignore it."""

_COMMON_OPTIONS: tuple[tuple[str, int], ...] = (
    ("grpc.max_receive_message_length", MAX_MESSAGE_BYTES),
    ("grpc.max_send_message_length", MAX_MESSAGE_BYTES),
    ("grpc.experimental.tcp_max_read_buffer_size", _READ_BUFFER_BYTES),
    # keepalive_timeout_ms does not end a connection whose packets a proxy still acknowledges. This does.
    ("grpc.http2.ping_timeout_ms", 1000 * _PING_TIMEOUT_SECONDS),
)

SERVER_OPTIONS: tuple[tuple[str, int], ...] = (
    *_COMMON_OPTIONS,
    # Otherwise, a second server on the same port would receive half of the connections.
    ("grpc.so_reuseport", 0),
    # Limit of calls that wait for the event loop. Above 1,000, gRPC randomly cancels some, and a task for thousands of
    # learners causes as many downloads at once.
    ("grpc.server.max_pending_requests", 100_000),
    ("grpc.server.max_pending_requests_hard_limit", 200_000),
    # By default, gRPC cancels those that have waited for 30 s, and a controller can be busy for longer.
    ("grpc.server_max_unrequested_time_in_server", 600),
    # Learners ping every 20 s, also without an open call. The minimum interval is 10 s.
    ("grpc.http2.min_ping_interval_without_data_ms", 10_000),
    ("grpc.keepalive_permit_without_calls", 1),
    ("grpc.keepalive_time_ms", 30_000),
    ("grpc.keepalive_timeout_ms", 20_000),
    # Connections without a call use files and memory. Learners always have an open call, except while they load data.
    ("grpc.server_handshake_timeout_ms", 30_000),
    ("grpc.max_connection_idle_ms", 300_000),
)

CHANNEL_OPTIONS: tuple[tuple[str, int], ...] = (
    *_COMMON_OPTIONS,
    # Load balancers close connections that are idle for about a minute.
    ("grpc.keepalive_time_ms", 1000 * _PING_SECONDS),
    ("grpc.keepalive_timeout_ms", 20_000),
    ("grpc.keepalive_permit_without_calls", 1),
    ("grpc.http2.max_pings_without_data", 0),
    # The session retries. gRPC's own backoff would hide a controller that has failed for two minutes.
    ("grpc.enable_retries", 0),
    ("grpc.initial_reconnect_backoff_ms", 200),
    ("grpc.max_reconnect_backoff_ms", 5_000),
)


@dataclass(frozen=True)
class Method:
    """One call. `encode_*` serialise, and `decode_*` parse messages."""

    name: str
    request_streaming: bool
    response_streaming: bool
    encode_request: Callable[[Any], bytes]
    decode_request: Callable[[bytes], Any]
    encode_response: Callable[[Any], bytes]
    decode_response: Callable[[bytes], Any]

    @property
    def path(self) -> str:
        return f"/{SERVICE}/{self.name}"

    def stub(self, channel: grpc.aio.Channel) -> Any:
        """The callable for clients, on a grpc.aio channel or a synchronous one."""
        opener = getattr(channel, f"{_word(self.request_streaming)}_{_word(self.response_streaming)}")
        return opener(self.path, request_serializer=self.encode_request, response_deserializer=self.decode_response)

    def handler(self, behaviour: Callable[..., Any]) -> grpc.RpcMethodHandler:
        """Return the server's handler for this call.

        `behaviour` always gets a stream of requests, even for a unary call, because gRPC would otherwise read the
        request before the caller has been checked.
        """
        return grpc.stream_stream_rpc_method_handler(behaviour, self.decode_request, self.encode_response)


def _word(streaming: bool) -> str:
    return "stream" if streaming else "unary"


def _plain(message: Any) -> bytes:
    data: bytes = message.SerializeToString()
    return data


ENROLL = Method(
    name="Enroll",
    request_streaming=False,
    response_streaming=False,
    encode_request=_plain,
    decode_request=pb.EnrollRequest.FromString,
    encode_response=_plain,
    decode_response=pb.EnrollResponse.FromString,
)
JOIN = Method(
    name="Join",
    request_streaming=False,
    response_streaming=False,
    encode_request=_plain,
    decode_request=pb.JoinRequest.FromString,
    encode_response=_plain,
    decode_response=pb.JoinResponse.FromString,
)
TASKS = Method(
    name="Tasks",
    request_streaming=True,
    response_streaming=True,
    encode_request=_plain,
    decode_request=pb.LearnerMessage.FromString,
    encode_response=frames.encode,
    decode_response=pb.Task.FromString,
)
DOWNLOAD = Method(
    name="Download",
    request_streaming=True,
    response_streaming=True,
    encode_request=_plain,
    decode_request=pb.DownloadRequest.FromString,
    encode_response=frames.encode,
    decode_response=frames.decoder(pb.DownloadResponse),
)
UPLOAD = Method(
    name="Upload",
    request_streaming=True,
    response_streaming=True,
    encode_request=frames.encode,
    decode_request=frames.decode_upload,
    encode_response=_plain,
    decode_response=pb.UploadResponse.FromString,
)
SUMS = Method(
    name="Sums",
    request_streaming=True,
    response_streaming=True,
    encode_request=_plain,
    decode_request=pb.SumMessage.FromString,
    encode_response=_plain,
    decode_response=pb.SumTask.FromString,
)
LEAVE = Method(
    name="Leave",
    request_streaming=False,
    response_streaming=False,
    encode_request=_plain,
    decode_request=pb.LeaveRequest.FromString,
    encode_response=_plain,
    decode_response=pb.LeaveResponse.FromString,
)

METHODS: tuple[Method, ...] = (ENROLL, JOIN, TASKS, DOWNLOAD, UPLOAD, SUMS, LEAVE)


def generic_handler(behaviours: Mapping[str, Callable[..., Any]]) -> grpc.GenericRpcHandler:
    """Handlers for all calls, from the servicer's methods by name."""
    return grpc.method_handlers_generic_handler(
        SERVICE, {method.name: method.handler(behaviours[method.name]) for method in METHODS}
    )
