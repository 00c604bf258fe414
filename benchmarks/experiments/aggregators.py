"""What a controller and the line to it have to do, with and without aggregators.

    python -m benchmarks.experiments.aggregators --aggregators 4 --learners 500
    python -m benchmarks.experiments.aggregators --aggregators 0 --learners 20

Controllers and aggregators are the real processes. The learners send updates without training. All connections to the
controller above go through a relay, which counts the bytes.
"""

import argparse
import asyncio
import contextlib
import json
import secrets
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from metisfl.variables import ControllerVariable, LearnerVariable
from metisfl_bench.cpu_time import cpu_seconds
from metisfl_bench.fanin import SPARE_FILES, open_files
from metisfl_bench.load import GROUP, Load
from metisfl_bench.processes import BenchError, Process, Setup, controller, process

LIMIT_SECONDS = 900.0
CHUNK = 1 << 16
LAYOUT = "uniform16"


@dataclass(frozen=True)
class Group(Setup):
    """The controller of a group behind an aggregator."""

    def federation(self) -> dict[str, Any]:
        document = super().federation()
        document["spec"]["parent"] = {"federation": "bench", "group": GROUP}
        return document


class Relay:
    """Passes connections on to `address`."""

    def __init__(self, address: str) -> None:
        self._host, _, port = address.rpartition(":")
        self._port = int(port)
        self.nbytes = 0
        """The bytes that have passed, in both directions together."""

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        other_reader, other_writer = await asyncio.open_connection(self._host, self._port)
        await asyncio.gather(self._pass(reader, other_writer), self._pass(other_reader, writer))

    async def _pass(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.suppress(ConnectionError):
            while data := await reader.read(CHUNK):
                self.nbytes += len(data)
                writer.write(data)
                await writer.drain()
        writer.close()


@contextlib.contextmanager
def relayed(relay: Relay) -> Iterator[str]:
    """The relay's own address, as long as it runs."""
    started: Future[tuple[str, Callable[[], object]]] = Future()

    async def serve() -> None:
        stop = asyncio.Event()
        server = await asyncio.start_server(relay.serve, "127.0.0.1", 0)
        loop = asyncio.get_running_loop()
        port = server.sockets[0].getsockname()[1]
        started.set_result((f"127.0.0.1:{port}", lambda: loop.call_soon_threadsafe(stop.set)))
        await stop.wait()

    thread = threading.Thread(target=lambda: asyncio.run(serve()))
    thread.start()
    address, stop = started.result()
    try:
        yield address
    finally:
        stop()
        thread.join()


def measure(aggregators: int, learners: int, parameters: int, rounds: int) -> dict[str, Any]:
    """Means of `rounds` rounds, after one that warms up. `learners`: behind each aggregator, or without aggregators the
    number of all. Raises BenchError."""
    # One more round is opened, so that all are still at work when the last one is measured.
    setup = Setup(learners=aggregators or learners, rounds=rounds + 2, checkpoint=True)
    with (
        tempfile.TemporaryDirectory(prefix="metisfl-bench-") as name,
        open_files(learners + SPARE_FILES),
        contextlib.ExitStack() as stack,
    ):
        root = _folder(Path(name), "root")
        above = stack.enter_context(controller(setup, root))
        relay = Relay(above.grpc)
        address = stack.enter_context(relayed(relay))
        if aggregators:
            processes = []
            for number in range(aggregators):
                processes += stack.enter_context(_group(address, number, learners, parameters, Path(name)))
        else:
            processes = [stack.enter_context(_load(address, learners, parameters, root))]

        def figures() -> tuple[float, float, int]:
            return time.monotonic(), cpu_seconds(above.process.popen.pid), relay.nbytes

        # Files are looked at, as requests would be work for the controller.
        _until(root / "state" / "models" / "v000001.safetensors", processes)
        before = figures()
        _until(root / "state" / "models" / f"v{rounds + 1:06}.safetensors", processes)
        seconds, processor, nbytes = (now - then for now, then in zip(figures(), before, strict=True))
        return {
            "aggregators": aggregators,
            "learners": learners * max(1, aggregators),
            "parameters": parameters,
            "round_seconds": round(seconds / rounds, 3),
            "controller_cpu_seconds": round(processor / rounds, 3),
            "controller_peak_mb": round(above.memory("VmHWM") / 1e6),
            "line_mb": round(nbytes / rounds / 1e6, 2),
        }


@contextlib.contextmanager
def _group(address: str, number: int, learners: int, parameters: int, folder: Path) -> Iterator[list[Process]]:
    """An aggregator with its controller and its learners."""
    own = _folder(folder, f"group-{number}")
    token = own / "token"
    token.write_text(secrets.token_hex())
    setup = Group(learners, rounds=1, checkpoint=True, environment={ControllerVariable.API_TOKEN_FILE: str(token)})
    environment = {
        LearnerVariable.CONTROLLER: address,
        LearnerVariable.ENTRYPOINT: "metisfl_learner.aggregator:Aggregator",
        LearnerVariable.GROUP: GROUP,
        LearnerVariable.ORDINAL: str(number),
        LearnerVariable.ENDPOINT_FILE: str(own / "endpoint.json"),
        LearnerVariable.API_TOKEN_FILE: str(token),
    }
    with (
        controller(setup, own) as running,
        _load(running.grpc, learners, parameters, own) as load,
        process(["-m", "metisfl_learner"], own, environment=environment) as aggregator,
    ):
        yield [running.process, load, aggregator]


def _load(address: str, learners: int, parameters: int, folder: Path) -> contextlib.AbstractContextManager[Process]:
    load = Load(address, 0, learners, LAYOUT, parameters, shared_connection=False)
    return process(["-m", "metisfl_bench.load", load.to_json()], folder)


def _until(file: Path, processes: list[Process]) -> None:
    deadline = time.monotonic() + LIMIT_SECONDS
    while not file.exists():
        for each in processes:
            if each.popen.poll() is not None:
                raise BenchError(f"{each.popen.args!r} has ended:\n{each.tail()}")
        if time.monotonic() > deadline:
            raise BenchError(f"{file.name} was not made within {LIMIT_SECONDS:g} s")
        time.sleep(0.002)


def _folder(parent: Path, name: str) -> Path:
    folder = parent / name
    folder.mkdir()
    return folder


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--aggregators", type=int, default=4)
    parser.add_argument("--learners", type=int, default=500, help="behind each aggregator")
    parser.add_argument("--parameters", type=int, default=10_000)
    parser.add_argument("--rounds", type=int, default=3)
    arguments = parser.parse_args()
    print(json.dumps(measure(**vars(arguments))))


if __name__ == "__main__":
    main()
