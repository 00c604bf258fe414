"""What confinement adds to a round: python -m benchmarks.experiments.confinement [PARAMETERS [ROUNDS [REPEATS]]]

One site joins over TLS, with and without `--confine`, and with a policy, so that its record is written. It trains its
model for one step and evaluates it, so a round is mostly transport. The result is the median time of a round, over runs
that alternate.
"""

import os
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import torch
import yaml

from benchmarks.experiments.runs import LIMIT_SECONDS, ROOT
from metisfl_driver.local.results.record import RunRecord
from metisfl_learner import LearnerContext
from metisfl_learner.adapters.torch import TorchLearner
from metisfl_site.confinement.probe import probe

_REPEATS = 3
_WARM_UP = 2
_WIDTH = 1000
_METISFL = [sys.executable, "-m", "metisfl"]


class Site(TorchLearner):
    def __init__(self, context: LearnerContext) -> None:
        layers = max(1, round(context.integer("parameters", 0) / _WIDTH**2))
        model = torch.nn.Sequential(*(torch.nn.Linear(_WIDTH, _WIDTH) for _ in range(layers)))
        inputs = torch.randn(4, _WIDTH, generator=torch.Generator().manual_seed(context.partition.index))
        labels = torch.arange(2)
        super().__init__(context, model, (inputs[:2], labels), (inputs[2:], labels))


def round_seconds(options: list[str], parameters: int, rounds: int) -> list[float]:
    """Run a federation, and return the time of each round. `options` are passed to `metisfl join`."""
    spec = {
        "learner": {
            "entrypoint": "benchmarks.experiments.confinement:Site",
            "parameters": {"parameters": str(parameters)},
        },
        "training": {"steps": 1},
        "termination": {"maxRounds": rounds + _WARM_UP},
        "privacy": {"secureAggregation": {"type": "None"}},
        "learnerGroups": [{"name": "site", "external": True, "maxLearners": 1}],
    }
    head = {"apiVersion": "metisfl.dev/v1alpha1", "metadata": {"name": "confinement"}}
    with tempfile.TemporaryDirectory(prefix="metisfl-experiment-") as name:
        folder = Path(name)
        (folder / "federation.yaml").write_text(yaml.safe_dump({**head, "kind": "Federation", "spec": spec}))
        policy = {"apiVersion": head["apiVersion"], "kind": "SitePolicy", "spec": {"minBatchSize": 1, "minExamples": 1}}
        (folder / "policy.yaml").write_text(yaml.safe_dump(policy))
        environment = os.environ | {"PYTHONPATH": str(ROOT), "XDG_STATE_HOME": str(folder / "records")}
        with socket.create_server(("127.0.0.1", 0)) as free:
            address = f"127.0.0.1:{free.getsockname()[1]}"
        run = [*_METISFL, "run", "federation.yaml", "--output=run", "--no-progress", f"--listen={address}"]
        bundle = "run/bundles/site.yaml"
        join = [*_METISFL, "join", bundle, "--policy=policy.yaml", "--allow-plain-updates", *options]
        with subprocess.Popen(run, cwd=folder, env=environment, stdout=subprocess.DEVNULL) as coordinator:
            try:
                deadline = time.monotonic() + LIMIT_SECONDS
                while not (folder / bundle).exists() and coordinator.poll() is None and time.monotonic() < deadline:
                    time.sleep(0.1)
                site = subprocess.run(
                    join,
                    cwd=folder,
                    env=environment,
                    capture_output=True,
                    text=True,
                    timeout=LIMIT_SECONDS,
                    check=False,
                )
                if site.returncode:
                    raise RuntimeError(f"metisfl join ended with {site.returncode}:\n{site.stderr}")
                coordinator.wait(LIMIT_SECONDS)
            finally:
                coordinator.terminate()
        record = RunRecord.model_validate_json((folder / "run" / "summary.json").read_text())
    return [(each.ended_at - each.started_at).total_seconds() for each in record.rounds if each.version > _WARM_UP]


def main(parameters: int = 10_000_000, rounds: int = 15, repeats: int = _REPEATS) -> None:
    confine = ["--confine", *(f"--accept-gap={gap}" for gap in probe().gaps)]
    plain: list[float] = []
    confined: list[float] = []
    for repeat in range(repeats):
        print(f"run {repeat + 1} of {repeats}", file=sys.stderr)
        plain += round_seconds([], parameters, rounds)
        confined += round_seconds(confine, parameters, rounds)
    without = statistics.median(plain)
    within = statistics.median(confined)
    print(f"unconfined {1000 * without:.0f} ms, confined {1000 * within:.0f} ms, ratio {within / without:.2f}")


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
