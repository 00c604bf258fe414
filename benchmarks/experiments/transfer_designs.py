"""Three designs of a controller's transfers, with bare grpcio: how much of their CPU time can only one core do?

    python -m benchmarks.experiments.transfer_designs

Each server sends every learner a model, and checks and copies each update into a slot. It has no protocol and no sums.

- *event loop* is the product's design. The loop's thread is serial.
- *threads* is grpcio's synchronous server, with a thread for each learner. The time with the interpreter lock is
  serial. py-spy measures it, so it must be on PATH, and may need root.
- *processes* are several event loops on one port, whose slots are shared memory. The process that is told of each
  update is serial.
"""

from __future__ import annotations

import asyncio
import json
import mmap
import multiprocessing
import signal
import socket
import statistics
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import asdict
from multiprocessing.connection import Connection
from multiprocessing.synchronize import Barrier
from pathlib import Path
from typing import Any, NamedTuple

import click
import grpc
import numpy as np
import uvloop

from metisfl.host.allocator import keep_chunk_memory
from metisfl.wire import frames, rpc
from metisfl.wire.limits import CHUNK_BYTES
from metisfl_bench.cpu_time import cpu_seconds, main_thread
from metisfl_bench.references import Exchange

SIZES = ((100, 100_000), (25, 1_000_000))
PROCESSES = 2
SLOTS = 4
SAMPLES_PER_SECOND = 200
OPTIONS = list((dict(rpc.SERVER_OPTIONS) | {"grpc.so_reuseport": 1}).items())


class Costs(NamedTuple):
    """The seconds of one round."""

    round: float
    cpu: float
    serial: float


class Server:
    """Serves the cycles of `metisfl_bench.stream`. `updates` is told of each complete update, if it is given."""

    def __init__(self, exchange: Exchange, updates: Connection | None) -> None:
        self._exchange = exchange
        self._updates = updates
        self._model = [bytes(min(CHUNK_BYTES, exchange.nbytes - at)) for at in range(0, exchange.nbytes, CHUNK_BYTES)]
        self._slots = np.frombuffer(mmap.mmap(-1, SLOTS * exchange.nbytes), np.uint8).reshape(SLOTS, -1)

    def _store(self, chunk: bytes, cycle: int, number: int) -> None:
        frames.checksum(chunk)
        start = number * CHUNK_BYTES
        self._slots[cycle % SLOTS, start : start + len(chunk)] = np.frombuffer(chunk, np.uint8)

    async def on_loop(self, _: object, context: Any) -> None:
        for cycle in range(self._exchange.cycles):
            for message in self._model:
                await context.write(message)
            for number in range(len(self._model)):
                self._store(await context.read(), cycle, number)
            if self._updates is not None:
                self._updates.send_bytes(b"slot")
            await context.write(b"all")

    def in_thread(self, requests: Iterator[bytes], _: object) -> Iterator[bytes]:
        for cycle in range(self._exchange.cycles):
            yield from self._model
            for number in range(len(self._model)):
                self._store(next(requests), cycle, number)
            yield b"all"


def _listen(server: Any, handler: Callable[..., Any], port: int) -> None:
    handlers = {"Cycles": grpc.stream_stream_rpc_method_handler(handler)}
    server.add_generic_rpc_handlers((grpc.method_handlers_generic_handler("bench.Stream", handlers),))
    server.add_insecure_port(f"127.0.0.1:{port}")


def serve_on_loop(exchange: Exchange, port: int, ready: Barrier, updates: Connection | None = None) -> None:
    async def serve() -> None:
        server = grpc.aio.server(options=OPTIONS)
        _listen(server, Server(exchange, updates).on_loop, port)
        await server.start()
        await asyncio.to_thread(ready.wait)
        await server.wait_for_termination()

    keep_chunk_memory(one_arena=True)
    uvloop.run(serve())


def serve_in_threads(exchange: Exchange, port: int, ready: Barrier) -> None:
    keep_chunk_memory(one_arena=True)
    server = grpc.server(ThreadPoolExecutor(exchange.count), options=OPTIONS)
    _listen(server, Server(exchange, None).in_thread, port)
    server.start()
    ready.wait()
    server.wait_for_termination()


def coordinate(ready: Barrier, updates: Connection) -> None:
    ready.wait()
    while True:
        updates.recv_bytes()


def measure(design: str, exchange: Exchange) -> Costs:
    """Run the rounds with one design, whose first process is the serial one."""
    spawn = multiprocessing.get_context("spawn")
    with socket.create_server(("127.0.0.1", 0)) as probe:
        port = probe.getsockname()[1]
    if design == "processes":
        ready = spawn.Barrier(PROCESSES + 2)
        reader, writer = spawn.Pipe(duplex=False)
        processes = [spawn.Process(target=coordinate, args=(ready, reader))]
        for _ in range(PROCESSES):
            processes.append(spawn.Process(target=serve_on_loop, args=(exchange, port, ready, writer)))
    else:
        ready = spawn.Barrier(2)
        serve = serve_in_threads if design == "threads" else serve_on_loop
        processes = [spawn.Process(target=serve, args=(exchange, port, ready))]

    with ExitStack() as stack:
        for process in processes:
            process.start()
            stack.callback(process.kill)
        ready.wait(60)
        ids = [process.pid or 0 for process in processes]
        serial_seconds = _with_lock(ids[0], stack) if design == "threads" else _in_main_thread(ids[0])
        before = sum(map(cpu_seconds, ids))
        learners = [sys.executable, "-m", "metisfl_bench.stream", str(port), json.dumps(asdict(exchange))]
        rounds = json.loads(subprocess.run(learners, check=True, stdout=subprocess.PIPE, timeout=600).stdout)
        used = sum(map(cpu_seconds, ids)) - before
        return Costs(statistics.median(rounds), used / exchange.cycles, serial_seconds() / exchange.cycles)


def _in_main_thread(process: int) -> Callable[[], float]:
    before = cpu_seconds(main_thread(process))
    return lambda: cpu_seconds(main_thread(process)) - before


def _with_lock(process: int, stack: ExitStack) -> Callable[[], float]:
    """Start py-spy, and return a function that ends it and returns how long the interpreter lock was held."""
    file = Path(stack.enter_context(tempfile.TemporaryDirectory()), "samples")
    options = ["--gil", "--nonblocking", "--rate", str(SAMPLES_PER_SECOND), "--format", "raw", "--output", str(file)]
    spy = subprocess.Popen(["py-spy", "record", "--pid", str(process), *options], stdout=subprocess.PIPE, text=True)
    stack.callback(spy.kill)
    assert spy.stdout is not None
    spy.stdout.readline()  # It has attached.

    def seconds() -> float:
        spy.send_signal(signal.SIGINT)
        spy.communicate(timeout=60)
        return sum(int(line.rpartition(" ")[2]) for line in file.read_text().splitlines()) / SAMPLES_PER_SECOND

    return seconds


@click.command(help=__doc__)
@click.option("--rounds", default=20, show_default=True)
@click.option("--runs", default=3, show_default=True, help="Runs of each design, in turn.")
def main(rounds: int, runs: int) -> None:
    click.echo("| size | design | round | CPU time | serial share |\n|---|---|--:|--:|--:|")
    for learners, parameters in SIZES:
        exchange = Exchange(learners, 4 * parameters, rounds, shared_connection=False)
        measured: dict[str, list[Costs]] = {"event loop": [], "threads": [], "processes": []}
        for _ in range(runs):
            for design, costs in measured.items():
                costs.append(measure(design, exchange))
        for design, costs in measured.items():
            median = Costs(*map(statistics.median, zip(*costs, strict=True)))
            times = f"{median.round * 1000:.0f} ms | {median.cpu * 1000:.0f} ms | {median.serial / median.cpu:.0%}"
            click.echo(f"| {learners} × {parameters:,} | {design} | {times} |")


if __name__ == "__main__":
    main()
