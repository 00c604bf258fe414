"""Forks `metisfl join` into a confined learner, and the process that serves it from outside.

The learner can put links and pipes into its state directory. The outer process therefore follows no link there.
"""

import os
import shutil
import signal
import site
import socket
import sys
import tempfile
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated

from pydantic import Field

from metisfl.exits import LearnerExit
from metisfl.host.files import regular_file, remove_left_overs, replacing, write_private
from metisfl.host.library_defaults import LIBRARY_DEFAULTS
from metisfl.launcher import watchdog
from metisfl.sites import ledger
from metisfl.sites.outcome import (
    BEST_FILE,
    CODE_FILE,
    COMPARISON_FILE,
    CONFINEMENT_FILE,
    FINAL_FILE,
    MODEL_FILE,
    OUTCOME_FILE,
    JoinOutcome,
    has_model,
    read_outcome,
    write_outcome,
)
from metisfl.sites.output_folder import make_room, study_in
from metisfl.sites.record import Record
from metisfl.spec.fields import SpecModel
from metisfl.variables import LearnerVariable
from metisfl.wire.model_files import PERSONAL_FILE, PUBLISHED_FOLDER
from metisfl_site.confinement import kernel, system
from metisfl_site.confinement.gaps import ConfinementError, Gap, check_accepted, described
from metisfl_site.confinement.ledger_server import LedgerServer
from metisfl_site.confinement.listening import serve
from metisfl_site.confinement.namespaces import FORWARDED
from metisfl_site.confinement.probe import probe
from metisfl_site.confinement.record_server import RecordServer
from metisfl_site.confinement.relay import Relay
from metisfl_site.confinement.sandbox import Sandbox

NO_RANKS = (
    "a confined script has no loopback interface on this machine, so several ranks cannot reach each other. To give "
    f"scripts the whole network instead, accept the gap {Gap.SCRIPT_NETWORK}"
)
NO_CUDA = (
    "warning: a confined script cannot name its threads, so CUDA may find no GPU, and the script may train on the CPU "
    "instead. Run the site as another user than root"
)


class Confinement(SpecModel):
    """What a site decides; see `Sandbox`. A site's service writes it to a file for `metisfl join`."""

    code: Path | None = None
    """The learner's current folder, which it can write. The outer process stays where it was started."""

    readable: list[Path] = []
    writable: list[Path] = []
    hidden: list[Path] = []
    accepted_gaps: list[Gap] = []
    variables: list[str] = []
    """The names of further environment variables that the learner gets."""

    parameters: dict[str, str] = {}
    """The site's own parameters. They are in this file because other studies could read them on a command line."""

    hub_cache: Annotated[Path | None, Field(exclude_if=lambda path: path is None)] = None
    """The cache of Hugging Face that has the study's base model. Only its `readable` parts can be read."""

    def own_variables(self) -> dict[str, str]:
        """Return the environment variables that confined code gets beyond the common ones."""
        variables = {name: os.environ[name] for name in self.variables if name in os.environ}
        if self.hub_cache is not None:
            variables["HF_HUB_CACHE"] = str(self.hub_cache)
        return variables

    def keep_for_model(self, output: Path) -> None:
        """Let `metisfl predict` confine the code of the model in `output` in the same way. Raises OSError."""
        content = self.model_dump_json(by_alias=True, exclude={"code", "writable", "parameters"})
        write_private(output / CONFINEMENT_FILE, content.encode())


@dataclass(frozen=True)
class Inside:
    """The confined process, before it becomes the learner."""

    state_dir: Path
    sockets: Path
    own_variables: Mapping[str, str]

    def variables(self, around: Mapping[str, str]) -> dict[str, str]:
        """Create the learner's home and an empty temporary folder, and return its environment variables.

        `around` is the environment of this process. Call this while the state directory is locked. Raises OSError.
        """
        shutil.rmtree(self.state_dir / "tmp", ignore_errors=True)
        for name in ("tmp", "home"):
            (self.state_dir / name).mkdir(exist_ok=True)
        variables = confined_variables(around, self.own_variables)
        variables.pop(LearnerVariable.PARK_AFTER_STOP, None)
        if LearnerVariable.OUTPUT_DIR in variables:
            variables[LearnerVariable.OUTPUT_DIR] = str(self.state_dir / PUBLISHED_FOLDER)
        # The link has a short path, which the sockets of `multiprocessing` need.
        return variables | {"HOME": str(self.state_dir / "home"), "TMPDIR": str(self.sockets / "tmp")}


def confined_variables(around: Mapping[str, str], own: Mapping[str, str]) -> dict[str, str]:
    """Return the environment of confined code, without HOME and TMPDIR. `own` is added to what is kept of `around`."""
    variables = {"USER": "metisfl", "HF_HUB_OFFLINE": "1", **LIBRARY_DEFAULTS, **system.variables(around), **own}
    if "HF_HOME" in variables:
        # Models are read from the site's cache. Data sets, modules and their locks are written to the study's home.
        variables.setdefault("HF_HUB_CACHE", str(Path(variables.pop("HF_HOME"), "hub")))
    # Python would look for the packages of `pip install --user` in the new home, which the study writes.
    variables["PYTHONUSERBASE"] = site.getuserbase()
    return variables


def run_confined(confinement: Confinement, scratch: Path, command: Sequence[str]) -> int:
    """Run a command that has no network and can write only `scratch`, and return its exit status.

    It reads this process's standard input, and none of its processes is left afterwards. Raises ConfinementError and
    OSError.
    """
    machine = probe()
    check_accepted(machine.gaps, confinement.accepted_gaps, f"acceptedGaps in {CONFINEMENT_FILE}")
    sandbox = Sandbox(
        readable=[*system.readable(os.environ), *confinement.readable],
        writable=[*system.devices(), scratch],
        hidden=confinement.hidden,
        namespaces=machine.namespaces,
        isolated=machine.isolated,
    )
    sandbox.check()
    _check_reach(sandbox, confinement)
    _say(f"the study's code is {described(machine.gaps - {Gap.SCRIPT_NETWORK})}")
    own = confinement.own_variables()
    variables = confined_variables(os.environ, own) | {"HOME": str(scratch), "TMPDIR": str(scratch)}

    if sys.platform == "linux":
        kernel.prctl(kernel.SET_CHILD_SUBREAPER, 1)
    signal.pthread_sigmask(signal.SIG_BLOCK, FORWARDED)
    if (child := os.fork()) == 0:
        requests = os.dup(0)
        _enter(sandbox)
        os.dup2(requests, 0)
        os.execve(command[0], list(command), variables)
    return _wait(child)


def confine(
    confinement: Confinement,
    endpoint: str,
    state_dir: Path,
    record: Record | None,
    output: Path | None,
    *,
    is_script: bool,
    on_model: Callable[[Path], None] = lambda _: None,
) -> Inside:
    """Fork into a confined learner and a supervisor.

    This function returns only in the learner. The supervisor serves the learner's sockets, moves its model to `output`
    when it ends, and exits with its status. Before the move, it calls `on_model` with the folder of the model. It also
    does so if the learner has stopped before a first model arrived, which the site may then be sent by hand.

    Raises ConfinementError and OSError.
    """
    machine = probe()
    check_accepted(machine.gaps, confinement.accepted_gaps, "--accept-gap")
    lacks_loopback = is_script and Gap.SCRIPT_NETWORK in machine.gaps
    has_network = lacks_loopback and Gap.SCRIPT_NETWORK in confinement.accepted_gaps
    if lacks_loopback and not has_network:
        _say(NO_RANKS)
    description = described(machine.gaps if has_network else machine.gaps - {Gap.SCRIPT_NETWORK})

    state_dir.mkdir(mode=0o700, parents=True, exist_ok=True)
    if output is not None:  # An error is better now than at the end of the federation.
        output.mkdir(parents=True, exist_ok=True)
        tempfile.TemporaryFile(dir=output).close()

    with ExitStack() as stack:
        sockets = Path(tempfile.mkdtemp(prefix="metisfl-"))
        stack.callback(shutil.rmtree, sockets, ignore_errors=True)
        (sockets / "tmp").symlink_to(state_dir / "tmp")

        # The supervisor serves one socket for each handler. An environment variable tells the learner its path.
        handlers = {LearnerVariable.RELAY: Relay(endpoint, os.environ, _say).handle}
        if record is not None:
            handlers[LearnerVariable.RECORD_KEEPER] = RecordServer(record).handle
        readable = [*system.readable(os.environ), *confinement.readable]
        if (ledger_file := ledger.protected_file(state_dir)).exists():
            handlers[LearnerVariable.LEDGER_KEEPER] = LedgerServer(ledger_file).handle
            readable.append(ledger_file)
        socket_paths = {name: sockets / str(number) for number, name in enumerate(handlers)}
        listeners = {name: stack.enter_context(_listener(path)) for name, path in socket_paths.items()}

        system.create_cuda_devices()
        writable = [*system.devices(), *confinement.writable, *socket_paths.values(), state_dir]
        if confinement.code is not None:
            writable.append(confinement.code)
        sandbox = Sandbox(
            readable=readable,
            writable=writable,
            hidden=confinement.hidden,
            namespaces=machine.namespaces,
            network=has_network,
            isolated=machine.isolated,
        )
        sandbox.check()
        if is_script and system.has_nvidia_gpu() and not sandbox.names_threads:
            _say(NO_CUDA)
        _check_reach(sandbox, confinement)
        _say(f"the learner is {description}")

        if sys.platform == "linux":
            kernel.prctl(kernel.SET_CHILD_SUBREAPER, 1)
        group = _start_process_group(stack)
        # Block signals until the parent has installed the handlers that pass them on to the child.
        signal.pthread_sigmask(signal.SIG_BLOCK, FORWARDED)
        child = os.fork()
        if child != 0:
            # This is the supervisor.
            for name, listener in listeners.items():
                serve(listener, handlers[name])
            status = _wait(child)
        else:
            # This is the learner. It leaves the cleanup to the supervisor.
            stack.pop_all()
            for listener in listeners.values():
                listener.close()
            os.setpgid(0, group)
            _enter(sandbox)
            os.chdir(confinement.code or os.curdir)
            variables = confinement.own_variables() | {str(name): str(path) for name, path in socket_paths.items()}
            return Inside(state_dir, sockets, variables | {LearnerVariable.CONFINEMENT: description})
    sys.exit(_finish(status, state_dir, output, on_model))


def _check_reach(sandbox: Sandbox, confinement: Confinement) -> None:
    """Warn of paths that the study cannot read. Raises ConfinementError if its data links to one."""
    if data := confinement.parameters.get("data"):
        sandbox.check_links(Path(data))
    # The data has just been checked, and can be large.
    folders = (path for path in confinement.readable if not data or path.resolve() != Path(data).resolve())
    for warning in sandbox.warnings(folders, confinement.parameters):
        _say(f"warning: {warning}")


def _start_process_group(stack: ExitStack) -> int:
    """Start a watchdog in a new process group for the learner, and return the group's ID.

    The group ends with this process. It is separate so that a signal to this process's group reaches the learner only
    once, when this process passes it on.
    """
    read_end, write_end = os.pipe()
    stack.callback(os.close, write_end)
    command = [sys.executable, "-I", "-S", watchdog.__file__]
    try:
        return os.posix_spawn(
            command[0], command, os.environ, file_actions=[(os.POSIX_SPAWN_DUP2, read_end, 0)], setpgroup=0
        )
    finally:
        os.close(read_end)


def _listener(path: Path) -> socket.socket:
    listener = socket.socket(socket.AF_UNIX)
    listener.bind(str(path))
    listener.listen()
    return listener


def _enter(sandbox: Sandbox) -> None:
    """Unblock signals, enter the sandbox, and replace standard input with /dev/null. Raises ConfinementError."""
    signal.pthread_sigmask(signal.SIG_UNBLOCK, FORWARDED)
    # Keep the learner from inheriting open files, because it could use them despite the confinement.
    for descriptor in (int(entry.name) for entry in Path("/dev/fd").iterdir()):
        if descriptor > 2:
            with suppress(OSError):
                os.set_inheritable(descriptor, False)
    try:
        sandbox.enter()
        with Path(os.devnull).open() as null_device:
            os.dup2(null_device.fileno(), 0)
        if sys.platform == "linux":
            kernel.prctl(kernel.SET_PARENT_DEATH_SIGNAL, signal.SIGKILL)
    except OSError as error:
        raise ConfinementError(f"the learner cannot be confined: {error}") from error


def _wait(child: int) -> int:
    """Wait for the child, kill the processes that it has left, and return its exit status, which is negative for a
    signal.

    Signals to this process are passed on to the child meanwhile.
    """
    for number in FORWARDED:
        signal.signal(number, lambda number, _: _signal(child, number))
    signal.pthread_sigmask(signal.SIG_UNBLOCK, FORWARDED)

    ended_pid, wait_status = os.wait()
    while ended_pid != child:
        ended_pid, wait_status = os.wait()
    for number in FORWARDED:
        signal.signal(number, signal.SIG_IGN)

    # The children of each ended process become children of this one.
    while orphans := _children():
        for orphan in orphans:
            _signal(orphan, signal.SIGKILL)
        os.wait()
    return os.waitstatus_to_exitcode(wait_status)


def _signal(process: int, number: int) -> None:
    with suppress(ProcessLookupError):
        os.kill(process, number)


def _children() -> list[int]:
    processes = (int(entry.name) for entry in Path("/proc").glob("[0-9]*"))
    return [process for process in processes if kernel.parent_of(process) == os.getpid()]


def _finish(status: int, state_dir: Path, output: Path | None, on_model: Callable[[Path], None]) -> int:
    """Move the learner's models to `output`, and return the status to exit with.

    A negative `status` is the signal that has ended the learner. This process then raises the same one.
    """
    if output is not None:
        published = state_dir / PUBLISHED_FOLDER
        try:
            if os.path.lexists(published / MODEL_FILE) and output != published:
                if moved := make_room(output, study_in(published)):
                    _say(moved)
                on_model(published)
                for name in (BEST_FILE, FINAL_FILE, COMPARISON_FILE):
                    (output / name).unlink(missing_ok=True)  # It belongs to the model that is replaced.
            elif os.path.lexists(published / CODE_FILE) and output != published and not has_model(output):
                on_model(published)
            for name in (MODEL_FILE, BEST_FILE, FINAL_FILE, PERSONAL_FILE, COMPARISON_FILE):
                _deliver(state_dir, output / name)
        except OSError as error:
            problem = f"the model cannot be moved from {published} to {output}: {error}"
            _say(problem)
            status = LearnerExit.SETTINGS
            with suppress(OSError):
                write_outcome(state_dir / OUTCOME_FILE, JoinOutcome.ERROR, problem)

    if status < 0:
        with suppress(OSError):  # SIGKILL has no handler.
            signal.signal(-status, signal.SIG_DFL)
        signal.raise_signal(-status)
    elif status == 0 and os.environ.get(LearnerVariable.PARK_AFTER_STOP) == "true" and _has_ended(state_dir):
        # Stay idle until this process is told to stop.
        signal.signal(signal.SIGTERM, lambda *_: None)
        signal.pause()

    # Shells report the end by a signal as 128 plus the signal's number.
    return status if status >= 0 else 128 - status


def _has_ended(state_dir: Path) -> bool:
    """Return whether the learner has written an outcome other than that it was stopped."""
    outcome = read_outcome(state_dir / OUTCOME_FILE)
    return outcome is not None and outcome[0] is not JoinOutcome.STOPPED


def _deliver(state_dir: Path, target: Path) -> None:
    """Move the file of the same name as `target` from the learner's published folder to `target`, if it exists.

    The learner does not write to the target folder itself, because that folder may hold its policy. Raises OSError.
    """
    source = state_dir / PUBLISHED_FOLDER / target.name
    if source == target or not os.path.lexists(source):
        return

    # The learner could replace the folder with a link, so open it once, and reach the file only through it.
    published_folder = os.open(source.parent, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW)
    try:
        remove_left_overs(target)
        with regular_file(Path(target.name), published_folder) as model, replacing(target) as copy:
            shutil.copyfileobj(model, copy)
        os.unlink(target.name, dir_fd=published_folder)
    finally:
        os.close(published_folder)
    _say(f"the {'comparison' if target.name == COMPARISON_FILE else 'model'} has been moved to {target}")
    _correct_path_in_outcome(state_dir, source, target)


def _correct_path_in_outcome(state_dir: Path, source: Path, target: Path) -> None:
    """Replace the path `source` with `target` in the message of the learner's outcome file."""
    outcome = read_outcome(state_dir / OUTCOME_FILE)
    if outcome is not None:
        kind, message = outcome
        with suppress(OSError):
            write_outcome(state_dir / OUTCOME_FILE, kind, message.replace(str(source), str(target)))


def _say(line: str) -> None:
    print(line, file=sys.stderr, flush=True)
