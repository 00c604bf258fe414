"""What a federation adds to the memory of a script with FSDP2: python -m benchmarks.experiments.sharded_scripts [SIZE]

Two ranks on the CPU train SIZE parameters with Adam, once alone and once as a site. The result has the peak resident
bytes of the larger rank in both runs, their ratio, and the peak of the learner's process. It needs Linux.
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
import tempfile
from pathlib import Path

import psutil

from metisfl_bench.memory import peak_bytes
from metisfl_learner import script

ROOT = Path(__file__).resolve().parents[2]
_MODULE = "benchmarks.experiments.sharded_scripts"
_TORCHRUN = ["-m", "torch.distributed.run", "--rdzv-backend=c10d", "--rdzv-endpoint=127.0.0.1:0"]
_TORCHRUN += ["--local-addr=127.0.0.1", "--nproc-per-node=2"]
_WIDTH = 2000
_ROUNDS = 3


def as_rank(parameters: int, folder: Path) -> None:
    import torch
    from torch.distributed.fsdp import fully_shard

    torch.distributed.init_process_group("gloo")
    # Each layer is sharded when it is created, so that building the model does not set the peak.
    model = torch.nn.Sequential()
    for _ in range(max(1, round(parameters / _WIDTH**2))):
        layer = torch.nn.Linear(_WIDTH, _WIDTH)
        model.append(layer)
        fully_shard(layer)
    fully_shard(model)
    optimizer = torch.optim.Adam(model.parameters(), lr=1e-4)
    for _ in script.rounds(model, examples=4, alone=_ROUNDS, keep=[optimizer]):
        optimizer.zero_grad()
        model(torch.randn(2, _WIDTH)).square().mean().backward()
        optimizer.step()
    peaks = {"rank": peak_bytes(os.getpid())}
    if script.context().federation:
        guard = next(filter(_is_process_guard, psutil.Process().parents()))
        peaks["learner"] = peak_bytes(guard.ppid())
    (folder / f"peak-{torch.distributed.get_rank()}.json").write_text(json.dumps(peaks))
    torch.distributed.destroy_process_group()


def _is_process_guard(process: psutil.Process) -> bool:
    return any(part.endswith("process_guard.py") for part in process.cmdline())


def peaks(parameters: int, *, federated: bool) -> dict[str, int]:
    with tempfile.TemporaryDirectory(dir=".") as name:
        folder = Path(name).absolute()
        command = [sys.executable, *_TORCHRUN, "-m", _MODULE, str(parameters), str(folder)]
        if federated:
            groups = [{"name": "site", "replicas": 1}]
            spec = {"learner": {"command": command}, "termination": {"maxRounds": _ROUNDS}, "learnerGroups": groups}
            document = {"apiVersion": "metisfl.dev/v1alpha1", "kind": "Federation", "metadata": {"name": "s"}}
            (folder / "federation.yaml").write_text(json.dumps(document | {"spec": spec}))
            command = [sys.executable, "-m", "metisfl", "run", "federation.yaml", "--output", "out", "--no-progress"]
        environment = os.environ | {"PYTHONPATH": str(ROOT), "GLOO_SOCKET_IFNAME": "lo"}
        subprocess.run(command, cwd=folder, env=environment, stdout=sys.stderr, check=True)
        found = [json.loads(file.read_text()) for file in folder.glob("peak-*.json")]
    largest = {}
    for key in found[0]:
        largest[key] = max(of_rank[key] for of_rank in found)
    return largest


def main(parameters: int = 100_000_000) -> None:
    alone = peaks(parameters, federated=False)["rank"]
    site = peaks(parameters, federated=True)
    print(json.dumps({"parameters": parameters, "alone": alone, **site, "ratio": site["rank"] / alone}))


if __name__ == "__main__":
    if "RANK" in os.environ:
        as_rank(int(sys.argv[1]), Path(sys.argv[2]))
    else:
        main(*map(int, sys.argv[1:]))
