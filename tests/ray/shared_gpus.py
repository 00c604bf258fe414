"""Simulates on a Ray cluster that claims to have two GPUs and four CPUs. Usage: shared_gpus.py FOLDER.

It only runs where there is only loopback.
"""

import json
import socket
import sys
from pathlib import Path

from tests.integration.simulation.commands import Project


def main(folder: Path) -> None:
    assert [name for _, name in socket.if_nameindex()] == ["lo"], "run this in a network namespace of its own"
    from ray.cluster_utils import Cluster

    project = Project(folder, forked=False)
    resources = {"num_cpus": 4, "num_gpus": 2, "memory": 1 << 30, "resources": {"TPU": 0}}
    options = resources | {"object_store_memory": 100 << 20, "include_dashboard": False}
    cluster = Cluster(initialize_head=True, head_node_args=options)
    try:
        result = project.simulate("ray", "--ray", cluster.address, "--set", "learner.entrypoint=on_gpu:OnGpu")
        (folder / "result.json").write_text(json.dumps(result))
    finally:
        cluster.shutdown()


if __name__ == "__main__":
    main(Path(sys.argv[1]))
