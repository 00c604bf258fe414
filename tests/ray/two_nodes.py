"""Simulates on a Ray cluster of two nodes, and kills one of them during a task. Usage: two_nodes.py FOLDER.

Ray contacts cloud metadata and DNS addresses by default, so this only runs where there is no network but loopback.
"""

import json
import socket
import sys
from pathlib import Path

from tests.integration.simulation.commands import Project
from tests.support.waiting import eventually


def main(folder: Path) -> None:
    assert [name for _, name in socket.if_nameindex()] == ["lo"], "run this in a network namespace of its own"
    from ray.cluster_utils import Cluster

    project, marker = Project(folder, forked=False), folder / "marker"
    options = {"num_cpus": 1, "resources": {"TPU": 0}, "object_store_memory": 100 << 20}
    cluster = Cluster(initialize_head=True, head_node_args=options | {"include_dashboard": False})
    try:
        second = cluster.add_node(**options)
        (raylet,) = second.all_processes["raylet"]
        # The first training on the second node in round 3 or later never returns.
        quirk = f"{{marker: {marker}, blockBelow: '{raylet.process.pid}'}}"
        process = project.start("ray", "--ray", cluster.address, "--set", f"learner.parameters={quirk}")
        eventually(lambda: marker.exists() or process.poll() is not None, "a task on the second node", 90)
        cluster.remove_node(second, allow_graceful=False)
        (folder / "result.json").write_text(json.dumps(project.finish(process)))
    finally:
        cluster.shutdown()


if __name__ == "__main__":
    main(Path(sys.argv[1]))
