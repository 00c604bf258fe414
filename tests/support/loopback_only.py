"""Runs a command in a network namespace with only loopback, and lists its attempts to contact other addresses.

The kernel counts the connections and packets that have no route, and the only name server is a socket of this module.
Attempts of native libraries and of child processes are therefore found too. Linux only.
"""

import json
import re
import socket
import subprocess
import sys
import threading
from collections.abc import Mapping, Sequence
from pathlib import Path
from tempfile import TemporaryDirectory

# With its own process namespace, nothing that the command starts can outlive it.
UNSHARE = ["unshare", "--map-root-user", "--net", "--pid", "--fork", "--kill-child", "--mount-proc"]

_RESOLVER_FILES = {
    "resolv.conf": "nameserver 127.0.0.1\n",
    "nsswitch.conf": "passwd: files\ngroup: files\nhosts: files dns\n",
    "hosts": f"127.0.0.1 localhost {socket.gethostname()}\n::1 localhost\n",
}


def is_available() -> bool:
    try:
        return subprocess.run([*UNSHARE, "ip", "link", "set", "lo", "up"], capture_output=True).returncode == 0
    except FileNotFoundError:
        return False


def attempts_of(command: Sequence[str], folder: Path, environment: Mapping[str, str], seconds: float) -> list[str]:
    """Run a command that must succeed, and describe each of its attempts."""
    with TemporaryDirectory() as scratch:
        done = subprocess.run(
            [*UNSHARE, sys.executable, "-I", "-S", __file__, scratch, *command],
            cwd=folder,
            env=environment,
            capture_output=True,
            text=True,
            timeout=seconds,
        )
        report = Path(scratch, "attempts.json")
        attempts = json.loads(report.read_text()) if report.exists() else None
    assert done.returncode == 0, f"{command} has failed, with the attempts {attempts}\n{done.stdout}{done.stderr}"
    return attempts


def _watch(scratch: Path, command: Sequence[str]) -> int:
    """Run the command, as the first process of the namespaces."""
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    for name, text in _RESOLVER_FILES.items():
        (scratch / name).write_text(text)
        subprocess.run(["mount", "--bind", scratch / name, f"/etc/{name}"], check=True)
    if Path("/run/nscd").is_dir():  # This cache would look names up outside of the namespace.
        subprocess.run(["mount", "-t", "tmpfs", "none", "/run/nscd"], check=True)
    server = socket.socket(type=socket.SOCK_DGRAM)
    server.bind(("127.0.0.1", 53))
    names = set()
    threading.Thread(target=_refuse_lookups, args=(server, names), daemon=True).start()

    status = subprocess.call(command)

    attempts = [f"looked up {name}" for name in sorted(names)]
    if _count_without_route():
        attempts.append("tried to reach an address that has no route")
    (scratch / "attempts.json").write_text(json.dumps(attempts))
    return status


def _refuse_lookups(server: socket.socket, names: set[str]) -> None:
    """Record the name of each DNS query, and answer that it does not exist."""
    while True:
        query, client = server.recvfrom(4096)
        labels, rest = [], query[12:]
        while length := rest[0]:
            labels.append(rest[1 : 1 + length].decode(errors="replace"))
            rest = rest[1 + length :]
        names.add(".".join(labels))
        server.sendto(query[:2] + b"\x81\x83" + query[4:], client)


def _count_without_route() -> int:
    headings, values = (line.split() for line in Path("/proc/net/snmp").read_text().splitlines()[:2])
    count = int(values[headings.index("OutNoRoutes")])
    if (ipv6 := Path("/proc/net/snmp6")).exists():
        count += int(re.search(r"Ip6OutNoRoutes\s+(\d+)", ipv6.read_text())[1])
    return count


if __name__ == "__main__":
    sys.exit(_watch(Path(sys.argv[1]), sys.argv[2:]))
