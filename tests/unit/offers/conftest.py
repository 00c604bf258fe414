from pathlib import Path

import pytest

from metisfl_site.offers import child
from tests.unit.offers.staged import Stage


@pytest.fixture(autouse=True)
def forked_table_jobs(request, tmp_path_factory, monkeypatch):
    """A site reads its tables in child processes, which spend most of their time on imports. Here they are forked.

    Only the extended tests start enough of them to pay for the start of the process that forks.
    """
    if not request.node.get_closest_marker("extended"):
        return

    def output_of(command, given, seconds):
        from tests.support import commands  # It compiles the kernels, which collecting these tests must not do.

        module, *arguments = command[command.index("-m") + 1 :]
        question = tmp_path_factory.mktemp("job") / "question.json"
        question.write_bytes(given)
        done = commands.run(arguments, Path.cwd(), module=module, stdin=question)
        if done.returncode:
            raise ChildProcessError(done.stderr.splitlines()[-1])
        return done.stdout

    monkeypatch.setattr(child, "output_of", output_of)


@pytest.fixture
def staged(tmp_path, monkeypatch):
    """Takes fields of the site's spec."""
    return lambda **settings: Stage(tmp_path, monkeypatch, **settings)
