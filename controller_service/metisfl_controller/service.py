"""Runs a controller with its servers until it is told to stop."""

import asyncio
import contextlib
import gc
import json
import socket
import sys
import uuid
from collections.abc import Awaitable, Callable, Iterator
from email.utils import formatdate
from functools import partial
from pathlib import Path

import uvicorn
from starlette.types import ASGIApp
from uvicorn.protocols.http.h11_impl import H11Protocol

from metisfl.api.warnings import WarningReason
from metisfl.host.durability import make_directory
from metisfl.host.files import write_text
from metisfl.host.listening import listen
from metisfl.logs import ContextLogger
from metisfl.settings import SettingsError
from metisfl.variables import ControllerVariable
from metisfl.wire import rpc
from metisfl_controller.aggregation.compiler_process import CompilerProcess
from metisfl_controller.clock import steady_clock
from metisfl_controller.conductor.conductor import Conductor
from metisfl_controller.conductor.learner_calls import LearnerCalls
from metisfl_controller.conductor.view import ConductorView
from metisfl_controller.configuration import Configuration, ConfigurationFiles, follow
from metisfl_controller.creation import create_conductor
from metisfl_controller.open_files import max_connections, max_rest_connections
from metisfl_controller.rounds.messages import Warn
from metisfl_controller.security.api import TokenGuard, may_read_learner_metrics, security_routes, token_source
from metisfl_controller.security.restores import RestoreGuard
from metisfl_controller.security.setup import Security
from metisfl_controller.server.actions import action_routes
from metisfl_controller.server.call_limits import CallLimits, StreamHandler
from metisfl_controller.server.events import Events
from metisfl_controller.server.grpc_context import create_server, direct_handler
from metisfl_controller.server.pods import pod_routes
from metisfl_controller.server.requests import request_routes
from metisfl_controller.server.rest import build_app
from metisfl_controller.server.servicer import Servicer
from metisfl_controller.server.sums_call import SumsCall
from metisfl_controller.server.tables import table_routes
from metisfl_controller.server.upload_call import UploadCall
from metisfl_controller.settings import Address, Settings
from metisfl_controller.state.inspection import federation_of
from metisfl_controller.state.records import StateError
from metisfl_controller.transfer_processes.advice import watch_loop
from metisfl_controller.transfer_processes.supervisor import TransferProcesses

SHUTDOWN_SECONDS = 5.0

_PORT_TAKEN = "the port is taken, or the address is not this machine's"
"""gRPC does not say whether an address is in use or invalid."""


class _RestServer(uvicorn.Server):
    """Uvicorn without its own signal handlers, because `__main__` handles signals."""

    def __init__(self, config: uvicorn.Config) -> None:
        super().__init__(config)
        self._stopping = asyncio.Event()

    async def main_loop(self) -> None:
        """Wait for `stop`. Uvicorn's own loop wakes up ten times a second, also in a study that waits for weeks."""
        await self._stopping.wait()

    @contextlib.contextmanager
    def capture_signals(self) -> Iterator[None]:
        yield

    async def stop(self, serving: asyncio.Task[None]) -> None:
        """End the task of `serve`. Uvicorn pauses for up to 0.2 s, which only unfinished requests need."""
        self.should_exit = True
        self._stopping.set()
        if self.started and not self.server_state.connections and not self.server_state.tasks:
            for server in self.servers:
                server.close()
            serving.cancel()
        await asyncio.wait({serving}, timeout=SHUTDOWN_SECONDS)


class _RestConnection(H11Protocol):
    """Closes connections that send no request, and new ones if there are too few files for them."""

    def connection_made(self, transport: asyncio.Transport) -> None:  # type: ignore[override]
        super().connection_made(transport)
        # Start the keep-alive timeout, which the first byte of a request ends.
        self.timeout_keep_alive_task = self.loop.call_later(self.timeout_keep_alive, self.timeout_keep_alive_handler)
        if len(self.connections) > max_rest_connections():
            transport.abort()

    def data_received(self, data: bytes) -> None:
        # Uvicorn's own loop would keep this header current. Clients read the controller's clock from it.
        date = formatdate(usegmt=True).encode()
        self.server_state.default_headers = [(b"date", date), *self.config.encoded_headers]
        super().data_received(data)


async def serve(
    settings: Settings, log: ContextLogger, stop: asyncio.Event, compiler: CompilerProcess | None = None
) -> None:
    """Run until `stop` is set. `compiler`: compiles this federation's kernels in the meantime.

    Raises SettingsError, SpecError, StateError, OSError."""
    clock = steady_clock()
    files = ConfigurationFiles(settings.federation_file, settings.partition_plan)
    configuration = files.read()
    federation = configuration.federation
    uid = settings.federation_uid or _stored_uid(settings.state_dir, new=settings.adopt_state)
    log = log.bind(federation=federation.metadata.name)

    if refusal := federation.spec.controller.why_not_on(sys.platform):
        raise SettingsError(refusal)
    count = federation.spec.controller.transfer_processes
    processes = TransferProcesses(count, settings, log) if count else None
    conductor = await create_conductor(settings, configuration, uid, clock, log, compiler, others=processes)
    try:
        await conductor.start()
        # Modules exist as long as the process, so garbage collection can ignore them. It also runs less often than by
        # default, because with thousands of learners it would block the event loop for a long time.
        gc.freeze()
        gc.set_threshold(50_000, 20, 50)
        gc.enable()
        security = Security.open(settings, federation.spec, uid, clock, log)
        restores = RestoreGuard(settings, uid, security, conductor.committed.warnings)
        if restores.is_restored and conductor.committed.results.outcome is None:
            await conductor.privacy.restored(federation.spec)
        await restores.follow(federation.spec)

        async def amend(changed: Configuration) -> None:
            await security.amend(settings, changed.federation.spec)
            conductor.amend(changed)
            conductor.learners.connections.end_revoked(security.certificates.revoked)
            await restores.follow(changed.federation.spec)

        def warn(message: str) -> None:
            conductor.monitoring.monitor.warn(Warn(WarningReason.CHANGE_IGNORED, message))

        background_tasks = [
            asyncio.create_task(follow(files, configuration, amend, warn, log)),
            asyncio.create_task(security.audit.run()),
            asyncio.create_task(watch_loop(conductor, has_processes=processes is not None)),
        ]
        try:
            await _serve_until_stopped(conductor, security, processes, settings, log, stop, background_tasks)
        finally:
            if processes is not None:
                await processes.stop()
            for task in background_tasks:
                task.cancel()
            await security.close()
    finally:
        await conductor.close()


async def _serve_until_stopped(
    conductor: Conductor,
    security: Security,
    processes: TransferProcesses | None,
    settings: Settings,
    log: ContextLogger,
    stop: asyncio.Event,
    background_tasks: list[asyncio.Task[None]],
) -> None:
    """Run the servers and the conductor until `stop` is set. `background_tasks` must not end before the controller
    stops. Raises the error of a task that does."""
    # The HTTP socket is closed again if the gRPC server cannot start.
    with contextlib.ExitStack() as undo:
        listener = undo.enter_context(_listen(settings.http_address))
        serving = await _serve_learners(conductor, security, settings.grpc_address, processes)
        stop_serving_learners, grpc_address = serving
        undo.pop_all()

    http_address = Address(settings.http_address.host, listener.getsockname()[1])
    events = Events(ConductorView(conductor), user_actions=settings.user_actions)
    app = _rest_app(conductor, security, settings, events)
    config = uvicorn.Config(app, http=_RestConnection, ws="none", log_config=None, access_log=False, lifespan="off")
    rest = _RestServer(config)

    rest_task = asyncio.create_task(rest.serve(sockets=[listener]))
    conductor_task = asyncio.create_task(conductor.run())
    stop_task = asyncio.create_task(stop.wait())
    endpoints = {"grpc": str(grpc_address), "http": str(http_address)}
    if settings.endpoint_file:
        write_text(settings.endpoint_file, json.dumps(endpoints))
    log.info("serving", extra=endpoints)

    try:
        running = {conductor_task, stop_task, rest_task, *background_tasks}
        done, _ = await asyncio.wait(running, return_when=asyncio.FIRST_COMPLETED)
        for task in done:
            task.result()
    finally:
        log.info("stopping")
        for task in (conductor_task, stop_task):
            task.cancel()
        await stop_serving_learners()
        events.close()
        await rest.stop(rest_task)


def _rest_app(conductor: Conductor, security: Security, settings: Settings, events: Events) -> ASGIApp:
    """Create the REST application with all its routes. Raises SettingsError if a token is required, but missing."""
    view = ConductorView(conductor)
    token = token_source(settings.api_token_file) if settings.api_token_file else None
    may_read_all = partial(may_read_learner_metrics, token, settings.metrics_token_sha256)
    app = build_app(view, events, conductor.runtime.metrics.registry, may_read_all)
    app.include_router(action_routes(conductor, events, settings.user_actions))
    app.include_router(security_routes(security))
    app.include_router(pod_routes(conductor.note_pods))
    app.include_router(table_routes(conductor.tables, view))
    if view.federation.spec.parent is not None:
        app.include_router(request_routes(conductor))
    return TokenGuard(app, token) if token else app


async def _serve_learners(
    conductor: Conductor, security: Security, address: Address, processes: TransferProcesses | None
) -> tuple[Callable[[], Awaitable[None]], Address]:
    """Serve the calls of learners, in this process or through transfer processes.

    Returns a function that stops this, and the address on which it listens. Raises SettingsError and OSError.
    """
    handlers = _handlers(LearnerCalls(conductor), security)
    if processes is not None:
        try:
            address = processes.reserve(address)
        except OSError as error:
            raise _not_listening(ControllerVariable.GRPC_ADDRESS, address, _PORT_TAKEN) from error
        warn = conductor.committed.warnings.add
        await processes.start(address, handlers, conductor.runtime.metrics.loop_cpu, warn, tls=security.tls is not None)
        return processes.stop, address

    server = create_server(direct_handler(handlers), max_connections())
    try:
        port = security.listen(server, str(address))
    except RuntimeError as error:
        await server.stop(None)
        raise _not_listening(ControllerVariable.GRPC_ADDRESS, address, _PORT_TAKEN) from error
    await server.start()
    return partial(server.stop, grace=0.5), Address(address.host, port)


def _handlers(calls: LearnerCalls, security: Security) -> dict[str, StreamHandler]:
    """Return the handlers of the learners' calls, by the names of their methods."""
    servicer = Servicer(calls, security.authorizer, security.audit)
    limits = CallLimits(security.authorizer)
    return {
        rpc.ENROLL.name: limits.enrolment(security.enroll),
        rpc.JOIN.name: limits.unary(servicer.join),
        rpc.TASKS.name: limits.stream(servicer.tasks),
        rpc.DOWNLOAD.name: limits.stream(servicer.download),
        rpc.UPLOAD.name: limits.stream(UploadCall(calls, security.authorizer).serve),
        rpc.SUMS.name: limits.stream(SumsCall(calls, security.authorizer).serve),
        rpc.LEAVE.name: limits.unary(servicer.leave),
    }


def _listen(address: Address) -> socket.socket:
    try:
        return listen(address.host, address.port)
    except OSError as error:
        raise _not_listening(ControllerVariable.HTTP_ADDRESS, address, error.strerror or str(error)) from error


def _not_listening(setting: str, address: Address, why: str) -> SettingsError:
    return SettingsError(f"{setting}: cannot listen on {address}: {why}; port 0 picks a free one")


def _stored_uid(state_dir: Path, new: bool) -> str:
    """Return the UID of a federation outside of Kubernetes, which is kept in a file in the state directory.

    Without that file, the UID is taken from the history. A `new` federation, or one without a history, gets a random
    UID. Raises StateError.
    """
    path = state_dir / "uid"
    try:
        make_directory(state_dir)
        uid = path.read_text().strip() if path.exists() else ""
        if not uid:
            uid_in_history = None if new else federation_of(state_dir)
            uid = uid_in_history or str(uuid.uuid4())
            write_text(path, uid)
        return uid
    except OSError as error:
        raise StateError(f"cannot use the state directory {state_dir}: {error}") from error
