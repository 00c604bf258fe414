"""Further nodes, whose link or power a test can cut.

Each has its own namespaces for the network, the processes and the mounts, and its own cgroup. All its processes and
mounts therefore end with its first process, as they would in a power cut.
"""

import os
import re
import shlex
import shutil
import signal
from contextlib import suppress
from pathlib import Path

from _cluster import components, node, pki
from _cluster.components import BRIDGE
from _cluster.errors import ClusterError
from _cluster.home import NODE_IP, Home, Worker
from _cluster.processes import Command, Processes
from _cluster.shell import run, wait_until

# Programs of every node use these paths, whatever their configuration says.
_PRIVATE_FOLDERS = ("/run", "/var/log", "/var/lib/kubelet", "/var/lib/cni")
_SETTINGS = (
    "net.ipv4.ip_forward=1",
    "net.bridge.bridge-nf-call-iptables=1",
    # The node answers for the addresses of its pods, so that no other node needs a route to them.
    "net.ipv4.conf.eth0.proxy_arp=1",
    "net.ipv4.neigh.eth0.proxy_delay=0",
)


def existing(home: Home) -> list[Worker]:
    return [Worker.named(folder.name) for folder in sorted(home.workers.glob("node*"))]


def power_on(home: Home, worker: Worker, version: str) -> None:
    """Create a node unless it exists, connect it, and start it unless it runs."""
    own = home.of(worker)
    if not own.containerd.exists():
        _copy_images(home, own)
    pki.create_for_worker(home, worker)
    own.cni.mkdir(exist_ok=True)
    (own.cni / "10-bridge.conflist").write_text(components.cni_config(own, worker))
    (own.root / "containerd.toml").write_text(components.containerd_config(own))
    (own.root / "kubelet.json").write_text(components.kubelet_config(home, worker))
    _connect(worker)
    _create_cgroups(worker)

    (own.root / "boot").write_text(_boot_script(home, worker, version))
    namespaces = ("unshare", "--pid", "--fork", "--kill-child", "--mount", "--mount-proc", "--uts")
    boot = ("nsenter", f"--net=/run/netns/{worker.label}", "sh", f"{own.root}/boot")
    Processes(home).start(Command(worker.name, (*namespaces, *boot)))


def cut_link(worker: Worker) -> None:
    run("ip", "link", "set", worker.label, "nomaster")


def power_off(home: Home, worker: Worker) -> None:
    """End a node without notice. The link goes first, so that no peer sees a connection close."""
    with suppress(ClusterError):  # A node whose creation has failed may have no link.
        cut_link(worker)
    processes = Processes(home)
    processes.signal(worker.name, signal.SIGKILL)
    processes.stop([worker.name])
    wait_until(lambda: _remove_cgroups(worker), f"the processes of {worker.name} ended", 60)


def remove(home: Home, worker: Worker) -> None:
    """Remove all that a node has on this machine, also if it was only partly created."""
    power_off(home, worker)
    Processes(home.of(worker)).stop(["containerd"])
    run("ip", "link", "delete", worker.label, check=False)
    run("ip", "netns", "delete", worker.label, check=False)
    shutil.rmtree(home.of(worker).root, ignore_errors=True)


def _copy_images(home: Home, own: Home) -> None:
    """Give a node the images that the first node has now. Hard links take neither time nor space."""
    source, copy = home.containerd / "root", own.containerd / "root"
    copy.mkdir(parents=True)
    stores = [store for store in source.iterdir() if re.search(r"\.(content|metadata|snapshotter)\.", store.name)]
    # Files of running containers may vanish meanwhile, and are not needed.
    run("cp", "--archive", "--link", *stores, copy, timeout=300, check=False)
    for database in copy.glob("*/*.db"):
        database.unlink()
        shutil.copy(source / database.relative_to(copy), database)

    # The databases also list the first node's containers. They are deleted before the kubelet's plugin can see them.
    config = f'disabled_plugins = ["io.containerd.grpc.v1.cri"]\n{components.containerd_config(own)}'
    (own.root / "containerd.toml").write_text(config)
    processes = Processes(own)
    processes.start(components.containerd(own))
    try:
        wait_until(lambda: node.answers(own), "containerd ready", 60, lambda: processes.must_run("containerd"))
        node.delete_containers(own)
    finally:
        processes.stop(["containerd"])


def _connect(worker: Worker) -> None:
    """Plug the node's network namespace into the first node's bridge, after creating it if necessary."""
    if not Path("/run/netns", worker.label).exists():
        run("ip", "netns", "add", worker.label)
        run("ip", "link", "add", worker.label, "type", "veth", "peer", "name", "eth0", "netns", worker.label)
        inside = ("ip", "-netns", worker.label)
        run(*inside, "addr", "add", f"{worker.address}/16", "dev", "eth0")
        for device in ("lo", "eth0"):
            run(*inside, "link", "set", device, "up")
        run(*inside, "route", "add", "default", "via", NODE_IP)
        run("ip", "netns", "exec", worker.label, "sysctl", "--quiet", "--ignore", "--write", *_SETTINGS)
    run("ip", "link", "set", worker.label, "master", BRIDGE, "up")


def _cgroups(worker: Worker) -> list[Path]:
    """Return the node's cgroup in each hierarchy."""
    mounts = (line.split() for line in Path("/proc/self/mounts").read_text().splitlines())
    return [Path(point, worker.label) for _, point, kind, *_ in mounts if kind in ("cgroup", "cgroup2")]


def _create_cgroups(worker: Worker) -> None:
    for cgroup in _cgroups(worker):
        cgroup.mkdir(exist_ok=True)
        # In version 1 of cgroups, a new cpuset has no processors and no memory.
        for name in ("cpuset.cpus", "cpuset.mems"):
            if (cgroup.parent / name).exists():
                (cgroup / name).write_text((cgroup.parent / name).read_text())


def _remove_cgroups(worker: Worker) -> bool:
    """Remove the node's cgroups that have no processes. Returns whether none is left."""
    for cgroup in _cgroups(worker):
        for folder, _, _ in os.walk(cgroup, topdown=False):
            with suppress(OSError):
                Path(folder).rmdir()
    return not any(cgroup.exists() for cgroup in _cgroups(worker))


def _boot_script(home: Home, worker: Worker, version: str) -> str:
    """Return the script of the node's first process."""
    own = home.of(worker)
    folders = shlex.join([*_PRIVATE_FOLDERS, f"{own.containerd}/state"])
    programs = (components.containerd(own), components.proxy(home, worker), components.kubelet(home, version, worker))
    lines = [
        "set -e",
        f"hostname {worker.name}",
        f'for folder in {folders}; do mkdir -p "$folder"; mount -t tmpfs tmpfs "$folder"; done',
        "mount --make-rshared /",
        # The kubelet exits if containerd does not answer yet.
        *(f"until {shlex.join(program.argv)}; do sleep 1; done &" for program in programs),
        "wait",
    ]
    return "\n".join(lines) + "\n"
