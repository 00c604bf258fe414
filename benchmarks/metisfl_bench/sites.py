"""The sites of `metisfl bench lines`: real learners, each with its own connection, certificate and thread. They share a
process only to start faster. `python -m metisfl_bench.sites` with a JSON argument."""

import asyncio
import json
import sys
import time
from dataclasses import asdict, dataclass
from functools import cache
from pathlib import Path

import numpy as np

from metisfl.host.allocator import keep_chunk_memory
from metisfl_bench.layouts import LAYOUTS
from metisfl_bench.load import GROUP
from metisfl_bench.payload import whole_model
from metisfl_learner.learner import Evaluation, Learner, LearnerContext, TrainingResult, TrainingTask, Weights
from metisfl_learner.process.run import run_learner
from metisfl_learner.process.settings import Settings
from metisfl_learner.user_code.worker import Worker

_TRAININGS = "trainings.txt"
"""The file in a site's state directory that says when each training began and ended."""


@dataclass(frozen=True)
class Sites:
    """The sites of one process. `addresses` has the ordinal of each site, and where it reaches the controller."""

    addresses: list[tuple[int, str]]
    layout: str
    parameters: int
    tls_dir: str
    state_dir: str
    train_seconds: float = 0.0

    def to_json(self) -> str:
        return json.dumps(asdict(self))


class Site(Learner):
    """Changes every parameter, and waits for the rest of parameter `trainSeconds`, as a process waits for its GPU."""

    def __init__(self, context: LearnerContext) -> None:
        super().__init__(context)
        self.train_examples = 100
        self.test_examples = 1

    def initial_weights(self) -> Weights:
        return _model(self.context.parameters["layout"], int(self.context.parameters["parameters"]))

    def train(self, weights: Weights, task: TrainingTask) -> TrainingResult:
        began = time.monotonic()
        trained = {name: values * np.float32(0.99) for name, values in weights.items()}
        time.sleep(max(0.0, began + self.context.number("trainSeconds", 0.0) - time.monotonic()))
        assert self.context.state_dir is not None
        self.context.state_dir.mkdir(parents=True, exist_ok=True)
        with (self.context.state_dir / _TRAININGS).open("a") as file:
            print(began, time.monotonic(), file=file)
        return TrainingResult(trained, examples=100)

    def evaluate(self, weights: Weights) -> Evaluation:
        return Evaluation(1, {"loss": 1.0})


def training_share(state_dir: Path) -> float:
    """The share of the time between the ends of two trainings in which a site has trained: the mean of the sites'
    medians, so that the first round does not count. `state_dir`: as in `Sites`."""
    shares = []
    for file in state_dir.glob(f"*/{_TRAININGS}"):
        began, ended = np.loadtxt(file, unpack=True)
        shares.append(np.median((ended - began)[1:] / np.diff(ended)))
    return float(np.mean(shares))


@cache
def _model(layout: str, parameters: int) -> Weights:
    tensors = LAYOUTS[layout](parameters)
    return tensors.views(whole_model(tensors).content)


async def run(sites: Sites) -> None:
    """Run all sites until STOP. Raises what one of them raises."""
    async with asyncio.TaskGroup() as group:
        for ordinal, address in sites.addresses:
            settings = Settings(
                controller=address,
                entrypoint="metisfl_bench.sites:Site",
                group=GROUP,
                ordinal=ordinal,
                state_dir=Path(sites.state_dir, str(ordinal)),
                tls_dir=Path(sites.tls_dir),
                parameters={
                    "layout": sites.layout,
                    "parameters": str(sites.parameters),
                    "trainSeconds": str(sites.train_seconds),
                },
            )
            group.create_task(run_learner(settings, Worker()))


if __name__ == "__main__":
    keep_chunk_memory(one_arena=False)
    asyncio.run(run(Sites(**json.loads(sys.argv[1]))))
