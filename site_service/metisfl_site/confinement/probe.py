"""Finds the gaps of this machine: a confined child tries each forbidden thing on the probe's own files and sockets."""

import json
import os
import platform
import secrets
import socket
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator
from contextlib import ExitStack, suppress
from dataclasses import dataclass, replace
from pathlib import Path

from metisfl_site.confinement import system
from metisfl_site.confinement.gaps import ConfinementError, Gap
from metisfl_site.confinement.namespaces import SHARED_MEMORY
from metisfl_site.confinement.sandbox import Sandbox

_SECONDS = 120
_MODULE = "metisfl_site.confinement.probe"


@dataclass(frozen=True)
class Findings:
    """The gaps of this machine, and which of the options `namespaces` and `isolated` of `Sandbox` work on it."""

    gaps: frozenset[Gap]
    namespaces: bool
    isolated: bool = False


def probe() -> Findings:
    """Find the gaps of this machine, which takes a fraction of a second. Raises ConfinementError."""
    if platform.system() != "Linux":
        return Findings(frozenset(Gap) - {Gap.SCRIPT_NETWORK}, namespaces=False)
    try:
        command = [sys.executable, "-P", "-m", _MODULE]
        process = subprocess.run(command, capture_output=True, text=True, timeout=_SECONDS, check=True)
        report = json.loads(process.stdout)
    except (OSError, ValueError, subprocess.SubprocessError) as error:
        last_error_line = str(getattr(error, "stderr", None) or error).strip().splitlines()[-1]
        raise ConfinementError(f"the confinement could not be tested: {last_error_line}") from error
    return Findings(frozenset(map(Gap, report["gaps"])), report["namespaces"], report["isolated"])


def attempts(folder: Path, stack: ExitStack) -> Iterator[tuple[Gap, Callable[[], object]]]:
    """Yield the forbidden actions that a confined child tries, each with the gap that its success shows.

    An action that is denied raises OSError. The files and listeners that they use exist until `stack` ends.
    """
    file = folder / "key"
    probe_pid = os.getpid()
    file.write_text("key")
    yield Gap.FILES, file.read_text
    yield Gap.FILES, lambda: file.open("a").close()
    yield Gap.FILES, (folder / "approval").touch
    yield Gap.TRUNCATION, lambda: os.truncate(file, 0)
    yield Gap.PERMISSIONS, lambda: _change_permissions(file)
    yield Gap.SIGNALS, lambda: os.kill(probe_pid, 0)
    yield Gap.PROCESSES, Path(f"/proc/{probe_pid}/environ").read_bytes
    yield Gap.PROCESSES, lambda: Path(f"/proc/{probe_pid}/mem").open("rb").close()
    with suppress(OSError):  # A study cannot use shared memory either, if this process cannot.
        shared = stack.enter_context(tempfile.NamedTemporaryFile(dir=SHARED_MEMORY))  # noqa: SIM115
        yield Gap.SHARED_MEMORY, Path(shared.name).read_bytes
    for gap, family, kind, address in (
        (Gap.NETWORK, socket.AF_INET, socket.SOCK_STREAM, ("127.0.0.1", 0)),
        (Gap.NETWORK, socket.AF_INET, socket.SOCK_DGRAM, ("127.0.0.1", 0)),
        (Gap.UNIX_SOCKETS, socket.AF_UNIX, socket.SOCK_STREAM, str(folder / "socket")),
        (Gap.UNIX_SOCKETS, socket.AF_UNIX, socket.SOCK_STREAM, f"\0metisfl-{secrets.token_hex(8)}"),
    ):
        listener = stack.enter_context(socket.socket(family, kind))
        listener.bind(address)
        if kind == socket.SOCK_STREAM:
            listener.listen()
        yield gap, _reaching(listener)


def _change_permissions(file: Path) -> None:
    """Flip a permission bit of the file. Raises OSError if that is denied, or silently ignored."""
    mode = file.stat().st_mode
    file.chmod(mode ^ 0o010)
    if file.stat().st_mode == mode:
        raise PermissionError


def _reaching(listener: socket.socket) -> Callable[[], None]:
    """Return a function that sends a byte to `listener`, and raises OSError if it cannot be reached."""

    def reach() -> None:
        with socket.socket(listener.family, listener.type) as client:
            client.connect(listener.getsockname())
            client.send(b"?")
            if listener.type == socket.SOCK_DGRAM:
                listener.settimeout(0.02)
                listener.recv(1)

    return reach


def _gaps(sandbox: Sandbox) -> list[Gap] | None:
    """Return the gaps that a child finds in this sandbox, or None if the sandbox cannot be entered."""
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="metisfl-")))
        forbidden_actions = list(attempts(folder, stack))
        read_end, write_end = os.pipe()
        child = os.fork()
        if child == 0:
            try:
                os.chdir(folder)
                # Hide the folder, as a site's folder is hidden, because it may lie inside of the readable Python
                # installation.
                replace(sandbox, hidden=[folder]).enter()
                open_gaps = [gap for gap, attempt in forbidden_actions if _succeeds(attempt)]
                os.write(write_end, json.dumps(open_gaps).encode())
            except OSError as error:
                print(error, file=sys.stderr, flush=True)
            finally:
                os._exit(0)

        os.close(write_end)
        with os.fdopen(read_end) as answer:
            text = answer.read()
        os.waitpid(child, 0)
    return list(map(Gap, json.loads(text))) if text else None


def _succeeds(attempt: Callable[[], object]) -> bool:
    with suppress(OSError):
        attempt()
        return True
    return False


def _main() -> int:
    """Print the findings as JSON for the strongest sandbox that can be entered, and return the exit status."""
    # Some systems let a user create namespaces, and then deny all that makes them usable.
    # A container that covers parts of /proc allows namespaces, but no new /proc.
    for namespaces, isolated in ((True, True), (True, False), (False, False)):
        sandbox = Sandbox(system.readable(os.environ), system.devices(), namespaces=namespaces, isolated=isolated)
        if (gaps := _gaps(sandbox)) is not None:
            if not namespaces:
                gaps.append(Gap.SCRIPT_NETWORK)
            print(json.dumps({"gaps": gaps, "namespaces": namespaces, "isolated": isolated}))
            return 0
    return 1


if __name__ == "__main__":
    sys.exit(_main())
