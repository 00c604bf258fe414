"""MetisFL 1.0 (https://github.com/NevronAI/metisfl), whose controller is C++. This runs in this project's environment,
as learners speak through its client; the controller runs in an environment that has `metisfl` 1.0."""

from __future__ import annotations

import asyncio
import tempfile
import time
from pathlib import Path
from typing import Any

import uvloop

from benchmarks.compare.attempts import AttemptError, first_success
from benchmarks.compare.children import CompareError, answers, children, free_ports
from benchmarks.compare.output import tell
from benchmarks.compare.systems import metisfl_cpp_learners as learners
from benchmarks.compare.systems.main import main
from benchmarks.compare.work import Work
from metisfl.host.allocator import keep_chunk_memory
from metisfl_bench.cpu_time import CpuLog
from metisfl_bench.memory import peak_bytes

CONTROLLER = "benchmarks.compare.systems.metisfl_cpp_controller"


def aggregation(work: Work) -> list[dict[str, Any]]:
    raise CompareError("its aggregation has no interface of its own")


def rounds(work: Work, python: str) -> dict[str, Any]:
    """Rounds of its controller, run by the interpreter `python`, with all learners in this process.

    The controller crashes now and then when many learners answer at the same time, or loses an update and waits for it
    for ever. Such attempts are made again.
    """
    keep_chunk_memory(one_arena=True)
    deadline = time.monotonic() + work.seconds
    return first_success(lambda: _rounds(work, python, deadline))


def _rounds(work: Work, python: str, deadline: float) -> dict[str, Any]:
    with tempfile.TemporaryDirectory(prefix="compare-metisfl-") as name, children(Path(name)) as started:
        [port] = free_ports(1)
        descriptors = Path(name) / "descriptors"
        tell("starting the controller")
        controller = started.start(python, "-m", CONTROLLER, str(port), str(descriptors))
        started.require(lambda: answers(port), deadline, "the controller")
        tell(f"{work.repetitions + 1} rounds with {work.learners} learners")
        measured = learners.rounds(work, f"127.0.0.1:{port}", descriptors.read_bytes())
        try:
            with CpuLog([controller.pid]) as cpu:
                result = uvloop.run(asyncio.wait_for(measured, deadline - time.monotonic()))
        except TimeoutError:
            raise CompareError(f"the rounds were not done within {work.seconds:g} s, start included") from None
        cpu_seconds = cpu.between([controller.pid], *result.pop("span")) / work.repetitions
        try:
            peak = peak_bytes(controller.pid)
        except OSError as error:
            raise AttemptError("its controller crashed after the last round") from error
        return {**result, "server_cpu_seconds": cpu_seconds, "server_peak_bytes": peak}


if __name__ == "__main__":
    main(aggregation, rounds)
