"""Runs the commands of a release, or today's, as a user with a home directory would."""

import json
import os
import re
import shutil
import signal
from collections.abc import Iterator
from contextlib import AbstractContextManager, chdir, contextmanager, nullcontext
from pathlib import Path
from subprocess import CompletedProcess
from tempfile import NamedTemporaryFile

import yaml
from click.testing import CliRunner

from metisfl_cli.main import main as command_line
from tests.integration.released.release import Release
from tests.support import commands
from tests.support.waiting import HANG_SECONDS, eventually

SITE = "north"
_RUN_OPTIONS = ("--listen", "127.0.0.1:0", "--startup-timeout", "3600")


class Machine:
    """Runs commands in `folder`, which is also their home directory."""

    def __init__(self, folder: Path, release: Release | None = None) -> None:
        """Without a `release`, the commands are today's."""
        environment = release.environment if release else dict(os.environ)
        # Compiled kernels stay where they are, because compiling takes longer than a test.
        cache = {"XDG_CACHE_HOME": os.environ.get("XDG_CACHE_HOME") or str(Path.home() / ".cache")}
        self.folder, self.environment = folder, at_home(folder, environment) | cache
        self.environment["METISFL_ALLOW_PLAIN_UPDATES"] = "true"
        self._release = release

    def metisfl(self, *arguments: str) -> str:
        """What a command prints that must succeed."""
        done = self.run(*arguments)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    def script(self, name: str, *arguments: str) -> str:
        """What a Python script in the folder prints, which must succeed."""
        search_path = os.pathsep.join(filter(None, [str(self.folder), self.environment.get("PYTHONPATH")]))
        environment = self._variables | {"PYTHONPATH": search_path}
        with self._forking() as forked:
            done = commands.run(arguments, self.folder, environment=environment, forked=forked, module=Path(name).stem)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    def run(self, *arguments: str) -> CompletedProcess[str]:
        with self._forking() as forked:
            return commands.run(arguments, self.folder, environment=self._variables, forked=forked)

    def _forking(self) -> AbstractContextManager[bool]:
        return self._release.forking() if self._release else nullcontext(True)

    @property
    def _variables(self) -> dict[str, str | None]:
        """The changes to this process's environment."""
        return dict.fromkeys(os.environ) | self.environment

    def at_once(self, *arguments: str) -> str:
        """`metisfl` for a command that ends at once. Today's code runs in this process, which saves its imports."""
        if self._release:
            return self.metisfl(*arguments)
        with chdir(self.folder):
            result = CliRunner().invoke(command_line, arguments, env=self._variables, catch_exceptions=False)
        assert result.exit_code == 0, result.output
        return result.stdout

    @contextmanager
    def running(self, *arguments: str, end: int = signal.SIGINT, **variables: str) -> Iterator[commands.Command]:
        """A command that gets the signal `end` when the block is left."""
        environment = self._variables | variables
        with NamedTemporaryFile() as log:
            with self._forking() as forked:
                process = commands.start(arguments, self.folder, Path(log.name), environment=environment, forked=forked)
            try:
                yield process
            finally:
                process.send_signal(end)
                try:
                    process.wait(HANG_SECONDS)
                finally:
                    process.kill()
                    print(log.read().decode())

    @contextmanager
    def coordinating(self, file: str, output: str, site: str, *options: str) -> Iterator[commands.Command]:
        """`metisfl run` on a free port. The block begins when the bundle of `site` names that port."""
        bundle = self.folder / output / "bundles" / f"{site}.yaml"
        bundle.unlink(missing_ok=True)
        with self.running("run", file, "--output", output, "--no-progress", *_RUN_OPTIONS, *options) as run:
            eventually(bundle.exists, f"{output} has started", needs=[run])
            yield run

    def offer(self, study: str) -> str:
        """Returns the digest that a steward types."""
        said = self.at_once("offer", study, "--sites", "cards", "--sign", "signing", "--to", "inbox", "--code", "code")
        return re.search(rf"{SITE}: offered {study} as (\w+)", said)[1]

    def site(self, *arguments: str) -> str:
        return self.at_once("site", *arguments, "--dir", SITE)

    def states(self) -> dict[str, str]:
        return dict(line.split()[:2] for line in self.site("list").splitlines()[1:])

    def entries(self, state_dir: str) -> list[dict]:
        return [json.loads(line) for line in self.at_once("ledger", state_dir, "--json").splitlines()]


def write_document(file: Path, kind: str, spec: dict, name: str | None = None) -> None:
    head = {"apiVersion": "metisfl.dev/v1alpha1", "kind": kind} | ({"metadata": {"name": name}} if name else {})
    file.write_text(yaml.safe_dump(head | {"spec": spec}))


def copy_code(folder: Path, *files: str) -> None:
    """Copy `step_learner.py`, and further files that are beside it."""
    folder.mkdir(parents=True, exist_ok=True)
    for file in ("step_learner.py", *files):
        shutil.copy(Path(__file__).with_name(file), folder)


def at_home(folder: Path, environment: dict[str, str]) -> dict[str, str]:
    """The environment of a site that keeps everything in its default place below `folder`."""
    others = {name: value for name, value in environment.items() if not name.startswith(("XDG_", "METISFL_"))}
    return others | {"HOME": str(folder)}
