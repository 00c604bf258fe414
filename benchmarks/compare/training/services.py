"""The processes of another system's deployment, inside its network namespace. Standard library only."""

from __future__ import annotations

import os
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

from benchmarks.compare.children import Children, children, exit_on_sigterm
from benchmarks.compare.training import rounds
from benchmarks.compare.training.cases import LIMIT_SECONDS

HOST = "127.0.0.1"
CERTIFICATE = "server.pem"
KEY = "server.key"


@contextmanager
def deployment(environment: Mapping[str, str]) -> Iterator[Children]:
    """Start processes in the block. They then run until the benchmark stops this process, or one of them fails."""
    exit_on_sigterm()
    logs = rounds.given_folder() / "logs"
    logs.mkdir()
    path = os.pathsep.join([str(Path(sys.executable).parent), os.environ["PATH"]])
    with children(logs, {"PATH": path, **environment}) as started:
        yield started
        wait_for(started, lambda: False, "the end of the benchmark")


def wait_for(started: Children, done: Callable[[], bool], what: str) -> None:
    """Raises CompareError if a process fails, or after LIMIT_SECONDS."""
    started.require(done, time.monotonic() + LIMIT_SECONDS, what)


def write_certificate(folder: Path) -> None:
    """Write KEY and a self-signed CERTIFICATE for HOST, which is also the clients' root certificate."""
    command = [
        "openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-days", "1",
        "-subj", "/CN=compare", "-addext", f"subjectAltName=IP:{HOST}", "-keyout", KEY, "-out", CERTIFICATE,
    ]  # fmt: skip
    subprocess.run(command, cwd=folder, check=True, timeout=60)
