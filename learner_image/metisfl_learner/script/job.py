"""One run of a script's command, from the learner's side.

When the learner ends, it cancels a Slurm job. That also works if a wrapper script has submitted the job, unless it used
`ssh` or `setsid`.
"""

import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from metisfl.exits import ConfidentialError, DataError
from metisfl.user_code.script_command import SLOWER_FACTOR, Command, has_cancel_limit
from metisfl.variables import LearnerVariable, inherited
from metisfl_learner.checks.confinement_advice import about_scripts
from metisfl_learner.checks.example_sets.description import LearnerExamples
from metisfl_learner.context.parameters import Parameters, unobserved
from metisfl_learner.learner import LearnerContext, Progress
from metisfl_learner.script import process_guard
from metisfl_learner.script.exchange import (
    CRASHED,
    DATA_ERROR,
    PROGRESS,
    REFUSAL,
    Exchange,
    LoopSettings,
    Message,
    ScriptContext,
    cancelled_name,
    parameters_name,
    polls,
    reply_name,
    request_name,
    warnings_name,
)
from metisfl_learner.script.kept_states import KeptStates
from metisfl_learner.script.progress import INTERVAL_SECONDS

_STATUS_SECONDS = 10.0
"""How long a script that has left its loop may take to exit. Its status shows whether it has crashed."""
_LOG_SECONDS = 60.0
_NO_EARLY_STOPPING = "remove any break or early stopping, and set termination.plateau to stop all sites together"

_HANG_LIMIT_SHARE = 0.8
"""The time that a script has for a cancelled request, as a share of the learner's own limit for code that hangs. It is
below 1, because reaching that limit would end the learner."""


class ScriptError(ConfidentialError):
    """An error of a script.

    The controller always gets `message`, which has none of the script's output. `private` is added only in the site's
    own log.
    """

    def __init__(self, message: str, private: str = "") -> None:
        super().__init__(f"{message} ({private})" if private else message, shared=message)


class ScriptRefusedError(ScriptError):
    """The script cannot take part as it is written, so starting it again would not help."""


class ScriptDataError(ScriptError, DataError):
    """The script has crashed because it cannot open or use its data."""


class Job:
    """One run of a script's command. Its methods raise ScriptError, after which the job is stopped, and OSError."""

    def __init__(self, command: Command, context: LearnerContext, states: KeptStates | None = None) -> None:
        """Start the command."""
        self._context = context
        self._request_number = 0
        """The number of the current request; 0 before the first."""
        self._ranks = 1
        self._last_progress: Message = {}
        self._longest_request_seconds = 0.0

        # Find the program, also beside the Python that runs the learner.
        path = os.pathsep.join([*os.get_exec_path(), str(Path(sys.executable).parent)])
        program = command.arguments[0]
        executable = str(command.folder / program) if os.sep in program else program
        if not shutil.which(executable, path=path):
            raise ScriptError("the script's command was not found or is not executable", f"{program} in PATH={path}")

        # Create the folder of the exchange.
        if context.state_dir is not None:
            context.state_dir.mkdir(parents=True, exist_ok=True)
        self.exchange = Exchange(Path(tempfile.mkdtemp(prefix="exchange-", dir=context.state_dir)).absolute())
        self.exchange.alive.touch()
        self.exchange.write_context(_script_context(context))
        self.settings = _settings(context, states)
        self.exchange.write_settings(self.settings)

        # Start the command through the guard, which ends it when its standard input closes.
        variables = {"PATH": path, LearnerVariable.EXCHANGE_DIR: str(self.exchange.folder)}
        self._guard = subprocess.Popen(
            [sys.executable, "-I", "-S", process_guard.__file__, self.exchange.folder, *command.arguments],
            cwd=command.folder,
            env=inherited(os.environ, [LearnerVariable.UNLISTED_FILES]) | variables,
            stdin=subprocess.PIPE,
            start_new_session=True,
        )

    @property
    def running(self) -> bool:
        return not self._stopped and self.status() is None

    def status(self) -> int | None:
        """Return the command's exit status, negative for a signal; None while it runs."""
        with suppress(FileNotFoundError):
            return int((self.exchange.folder / process_guard.STATUS).read_text())
        if self._guard.poll() is None:
            return None
        return self._guard.returncode or -signal.SIGTERM

    def description(self, progress: Progress) -> Message:
        """Wait until all ranks have begun their loop, and return rank 0's description of the model and the examples."""
        # The first wait is only for rank 0, whose reply says how many ranks to wait for in the second.
        self._ranks = self._wait_for_replies("before its first round", progress)[0]["ranks"]
        first, *others = self._wait_for_replies("before its first round", progress)
        if any(other["examples"] != first["examples"] for other in others):
            raise self.refusal("the ranks of the script give different examples; it must be the total of the site")
        if any(other["sent"] != first["sent"] for other in others):
            raise self.refusal("the ranks of the script have different tensors; each must pass the whole model")
        return first

    def examples(self) -> LearnerExamples | None:
        """Return the script's examples, once it has begun its loop; None if its release does not describe them."""
        return LearnerExamples.load(self.exchange.examples) if self.exchange.examples.exists() else None

    def tell(self, request: Message) -> None:
        """Remove the files of the previous request, and write the next request."""
        replies = [reply_name(self._request_number, rank) for rank in range(self._ranks)]
        for name in (request_name(self._request_number), *replies, cancelled_name(self._request_number)):
            (self.exchange.folder / name).unlink(missing_ok=True)
        self._request_number += 1
        self.exchange.write(request_name(self._request_number), request)

    def ask(self, request: Message, when: str, progress: Progress) -> list[Message]:
        """Write a request, and return the replies of all ranks. A cancelled task still waits for them, because one rank
        cannot be interrupted alone."""
        self.tell(request)
        began_at = time.monotonic()
        replies = self._wait_for_replies(when, progress)
        self._longest_request_seconds = max(self._longest_request_seconds, time.monotonic() - began_at)
        return replies

    def failure(self, message: str) -> ScriptError:
        """Stop the job, and return the error for the caller to raise."""
        # Stopping the job removes the folder of the exchange.
        kind = ScriptDataError if (self.exchange.folder / DATA_ERROR).exists() else ScriptError
        self.stop()
        return kind(message, about_scripts() if "crashed" in message else "")

    def refusal(self, message: str) -> ScriptRefusedError:
        """Stop the job, and return the error to raise if the script cannot take part as it is written."""
        self.stop()
        return ScriptRefusedError(message)

    def stop(self) -> None:
        """Begin to end all processes."""
        assert self._guard.stdin is not None
        self._guard.stdin.close()

    def close(self) -> None:
        """End all processes, and wait for that."""
        self.stop()
        with suppress(subprocess.TimeoutExpired):
            self._guard.wait(4 * process_guard.GRACE_SECONDS)

    @property
    def _stopped(self) -> bool:
        return self._guard.stdin is None or self._guard.stdin.closed

    def _wait_for_replies(self, when: str, progress: Progress) -> list[Message]:
        """Wait for the reply of each rank to the current request. `when` says in messages what the script is doing."""
        reply_names = [reply_name(self._request_number, rank) for rank in range(self._ranks)]
        replies: dict[str, Message] = {}
        deadline = None  # Only a cancelled request has one.
        last_logged = last_read = 0.0
        for waited in polls():
            # The status is read first, because a script may reply and then exit.
            status = self.status()
            names = self.exchange.names() if self.exchange.folder.exists() else []
            if REFUSAL in names:
                raise self.refusal(f"the script cannot be federated: {self.exchange.read(REFUSAL)['reason']}")
            replies |= {name: self.exchange.read(name) for name in reply_names if name in names and name not in replies}
            self._check_running(replies, status, when)
            if len(replies) == len(reply_names):
                break

            if PROGRESS in names and waited - last_read >= INTERVAL_SECONDS:
                last_read = waited
                if self._pass_on_progress() and not has_cancel_limit(self._context.parameters):
                    deadline = None  # A script that advances does not hang, so its time begins again.

            if deadline is None and progress.cancelled:
                (self.exchange.folder / cancelled_name(self._request_number)).touch()
                hang_limit_seconds = max(self._context.cancel_seconds, waited)
                if not has_cancel_limit(self._context.parameters):
                    hang_limit_seconds = max(hang_limit_seconds, SLOWER_FACTOR * self._longest_request_seconds)
                deadline = waited + _HANG_LIMIT_SHARE * hang_limit_seconds
            if deadline is not None and waited > deadline:
                silent_ranks = [rank for rank, name in enumerate(reply_names) if name not in replies]
                raise self._hang_error(silent_ranks, when, waited)

            is_starting = self._request_number == 0
            if is_starting and waited - last_logged > _LOG_SECONDS:
                last_logged = waited
                self._context.logger.info("waiting for the script to begin its loop (%.0f s)", waited)

        self._pass_on_warnings(names)
        self._note_parameters(names)
        return [replies[name] for name in reply_names]

    def _pass_on_progress(self) -> bool:
        """Report the script's progress with the current request, and return whether it has advanced."""
        try:
            message = self.exchange.read(PROGRESS)
        except OSError:
            return False  # On a network file system, a file that is being replaced may be unreadable.
        if message == self._last_progress or message["request"] != self._request_number:
            return False
        self._last_progress = message
        self._context.reporter.record(message["fraction"])
        self._context.reporter.record()  # It has advanced even if the fraction is the same.
        return True

    def _check_running(self, replies: dict[str, Message], status: int | None, when: str) -> None:
        """Raise ScriptError if a rank has left its loop, or if the command has ended."""
        has_left = any("left" in reply for reply in replies.values())
        if has_left:
            status = self.wait(_STATUS_SECONDS)
        # A wrapper, such as a batch file, can exit with status 0 although the script has crashed or was killed.
        if has_left and status == 0 and not (self.exchange.folder / CRASHED).exists():
            raise self.refusal(
                f"the script left its loop {when}, before the federation ended, so any model that it has saved is only "
                f"this site's; {_NO_EARLY_STOPPING}"
            )
        if has_left and not status:
            raise self.failure(self._why_left(when))
        if status is not None:
            raise self.failure(_describe_ending(status, when, began=self._request_number > 0))

    def _hang_error(self, silent_ranks: list[int], when: str, waited: float) -> ScriptError:
        """Warn of ranks that have not replied to a cancelled request, stop the job, and return the error."""
        silent = ", ".join(map(str, silent_ranks))
        message = (
            f"the script hangs {when}: rank {silent} has not finished after {waited:.0f} s, and its task was "
            "cancelled, so it is stopped. If it is only slow, call script.report() or raise parameter cancelSeconds"
        )
        self._context.warn("ScriptHangs", message)
        return self.failure(message)

    def _pass_on_warnings(self, files: list[str]) -> None:
        """Report what the ranks have found. Raises FaultError, because only the learner knows what is accepted."""
        for name in set(files).intersection(map(warnings_name, range(self._ranks))):
            for reason, message in self.exchange.read(name).items():
                self._context.warn_or_stop(reason, message)

    def _note_parameters(self, files: list[str]) -> None:
        """Record which parameters the ranks have read. A script whose release does not say may have read all."""
        parameters = self._context.parameters
        if isinstance(parameters, Parameters):
            for file in map(parameters_name, range(self._ranks)):
                parameters.asked.update(self.exchange.read(file)["asked"] if file in files else parameters.keys())

    def _why_left(self, when: str) -> str:
        """Return the error message for a script that has left its loop, and whose exit status does not say why."""
        # `sbatch --wait` asks for the status of its job only every 32 s.
        if (self.exchange.folder / CRASHED).exists():
            return f"the script or one of its ranks crashed {when}, with an exception; see the output of its job"
        return (
            f"the script left its loop {when}, by an exception or a break, and has not exited yet; see its output, and "
            f"{_NO_EARLY_STOPPING}"
        )

    def wait(self, seconds: float) -> int | None:
        """Return the exit status, if the command ends in this time."""
        deadline = time.monotonic() + seconds
        while (status := self.status()) is None and time.monotonic() < deadline:
            time.sleep(0.05)
        return status


def _script_context(context: LearnerContext) -> ScriptContext:
    return ScriptContext(
        learner_id=context.learner_id,
        federation=context.federation,
        parameters=unobserved(context.parameters),
        partition=context.partition,
        state_dir=context.state_dir,
        evaluator=context.evaluator,
    )


def _settings(context: LearnerContext, states: KeptStates | None) -> LoopSettings:
    """Return the settings for the script, including where it keeps its state if it can keep any."""
    settings = LoopSettings(
        evaluator=context.evaluator,
        all_trainable=context.all_trainable,
        earlier_layout=context.earlier_layout,
        widens_16_bits=context.widens_16_bits,
    )
    if states is None or states.root is None or context.evaluator:
        return settings
    current = states.current()
    if not states.exists(current):
        current = ""
    return replace(settings, states=str(states.root), initial_state=states.initial, current_state=current)


def described_status(status: int) -> str:
    return f"exit status {status}" if status > 0 else f"signal {-status} ({signal.strsignal(-status)})"


def _describe_ending(status: int, when: str, *, began: bool) -> str:
    """Return the error message for a command that ended too early. `began` says whether it had begun its loop."""
    if status:
        how = described_status(status)
        return f"the script or one of its ranks crashed {when}, with {how}; its output is in the learner's log"
    if began:
        return f"the script's command ended {when}, before the federation did; see its output, and {_NO_EARLY_STOPPING}"
    return (
        "the script's command ended without taking part: it must iterate over script.rounds() or call "
        f"script.federate(), keep {LearnerVariable.EXCHANGE_DIR}, and stay in the foreground, as with sbatch --wait"
    )
