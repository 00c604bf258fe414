"""Runs a sweep on a Ray cluster with two CPUs. Usage: sweep.py FOLDER. It only runs where there is only loopback."""

import socket
import sys
from pathlib import Path

import metisfl


def main(folder: Path) -> None:
    assert [name for _, name in socket.if_nameindex()] == ["lo"], "run this in a network namespace of its own"
    from ray.cluster_utils import Cluster

    options = {"num_cpus": 2, "resources": {"TPU": 0}, "object_store_memory": 100 << 20, "include_dashboard": False}
    cluster = Cluster(initialize_head=True, head_node_args=options)
    try:
        result = metisfl.sweep(folder / "federation.yaml", seeds=2, jobs=2, ray=cluster.address, output=folder / "out")
    finally:
        cluster.shutdown()
    assert not result.failed, result


if __name__ == "__main__":
    main(Path(sys.argv[1]))
