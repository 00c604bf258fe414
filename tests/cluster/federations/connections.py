"""Records the connections of pods from the kernel's connection tracking. The node must be this machine."""

import json
import re
import subprocess
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from tests.support.network_policies import Json, Peer, admits

TABLE = Path("/proc/net/nf_conntrack")
# The source of the reply is the pod behind a Service. Policies apply to that address and port.
_ENTRY = re.compile(r" (tcp|udp) .*? src=(\S+) .* src=(\S+) dst=\S+ sport=(\d+)")
_WATCH_PODS = "/api/v1/pods?watch=true&resourceVersion=0"
_SECONDS = 0.5
"""The kernel keeps an entry for at least ten seconds after its connection has been closed."""


@dataclass(frozen=True)
class Connection:
    source: Peer
    target: Peer
    port: int
    protocol: str

    def is_allowed(self, policies: list[Json]) -> bool:
        """Kubernetes always allows connections from a pod's own node, such as the kubelet's probes."""
        return self.source.name == "node" or (
            admits(policies, "egress", self.source, self.target, self.port, self.protocol)
            and admits(policies, "ingress", self.target, self.source, self.port, self.protocol)
        )

    def __str__(self) -> str:
        return f"{self.source.name} > {self.target.name}:{self.port}"


@contextmanager
def recorded(kubectl: Any, namespaces: set[str]) -> Iterator[list[Connection]]:
    """After the block, the list has the connections from and to the pods of these namespaces."""
    entries: set[tuple[str, ...]] = set()
    stop = threading.Event()

    def record() -> None:
        is_last = False
        while not is_last:
            is_last = stop.wait(_SECONDS)
            entries.update(_ENTRY.findall(TABLE.read_text()))

    connections: list[Connection] = []
    with _watched_peers(kubectl) as peers, ThreadPoolExecutor(1) as thread:
        recording = thread.submit(record)
        try:
            yield connections
        finally:
            stop.set()
        recording.result()
    for protocol, *addresses, port in sorted(entries):
        source, target = (peers.get(each, Peer(each, name=each)) for each in addresses)
        if namespaces & {source.namespace, target.namespace}:
            connections.append(Connection(source, target, int(port), protocol.upper()))


@contextmanager
def _watched_peers(kubectl: Any) -> Iterator[dict[str, Peer]]:
    """After the block, the pods and the node by address. Polling could miss the address of a short-lived pod."""
    command = [kubectl.executable, f"--kubeconfig={kubectl.kubeconfig}", "get", "--raw", _WATCH_PODS]
    peers: dict[str, Peer] = {}
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as watch, ThreadPoolExecutor(1) as thread:
        output = thread.submit(watch.communicate)
        try:
            yield peers
        finally:
            watch.terminate()
    # The last line is empty or incomplete.
    for line in output.result()[0].split("\n")[:-1]:
        pod = json.loads(line)["object"]
        assert pod["kind"] == "Pod", f"the watch has failed: {pod}"
        meta, status = pod["metadata"], pod["status"]
        if address := status.get("podIP"):
            peers[address] = Peer(address, meta["namespace"], meta.get("labels", {}), meta["name"])
            peers[status["hostIP"]] = Peer(status["hostIP"], name="node")
