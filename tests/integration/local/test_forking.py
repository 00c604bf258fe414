"""Learners forked from a process that has imported their libraries are as good as new ones."""

from __future__ import annotations

import os
import resource
import signal
import sys
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from metisfl_driver.local.processes.group import ForkedProcess, Launch, ProcessGroup, RunningProcess
from tests.support.waiting import eventually

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="only Linux forks such processes safely")

WANTED = {"modules": [], "folders": [], "tables": False}
MODULE = """
import os
import numpy as np

with open(os.environ["METISFL_LEARNER_ORDINAL"], "w") as file:
    file.write(f"{np.random.random()} {np.__name__} {os.environ.get('OPENBLAS_NUM_THREADS')}")
"""


@pytest.fixture
def environment(tmp_path: Path, unused_tcp_port: int) -> dict[str, str]:
    """Of learners whose controller never comes."""
    (tmp_path / "user_code.py").write_text(MODULE)
    return {
        "PATH": os.environ["PATH"],
        "PYTHONPATH": str(tmp_path),
        "METISFL_CONTROLLER": f"127.0.0.1:{unused_tcp_port}",
        "METISFL_ENTRYPOINT": "user_code:Learner",
        "METISFL_LEARNER_GROUP": "a",
    }


@pytest.fixture
def group(tmp_path: Path, environment: dict[str, str], monkeypatch: pytest.MonkeyPatch) -> Iterator[ProcessGroup]:
    monkeypatch.chdir(tmp_path)
    with ProcessGroup(tmp_path) as group:
        group.prepare_to_fork(environment, WANTED)
        yield group


def start(group: ProcessGroup, environment: dict[str, str], ordinal: str) -> RunningProcess:
    command = (sys.executable, "-P", "-m", "metisfl_learner")
    return group.start(Launch(f"a-{ordinal}", command, environment | {"METISFL_LEARNER_ORDINAL": ordinal}, True))


def test_each_has_its_own_environment_log_and_random_numbers(
    tmp_path: Path, group: ProcessGroup, environment: dict[str, str]
) -> None:
    learners = [start(group, environment, ordinal) for ordinal in "01"]
    assert all(isinstance(learner, ForkedProcess) for learner in learners)
    written = [eventually(lambda file=tmp_path / o: file.exists() and file.read_text(), o).split() for o in "01"]
    assert written[0][0] != written[1][0]
    assert [rest for _, *rest in written] == [["numpy", "None"]] * 2
    assert [learner.exit_code() for learner in learners] == [None, None]
    learners[1].kill()
    assert eventually(learners[1].exit_code, "the killed one has ended") == -signal.SIGKILL
    learners[0].terminate()
    eventually(lambda: learners[0].exit_code() is not None, "the other has ended")


def test_an_application_with_many_open_files_can_fork_learners(
    tmp_path: Path, environment: dict[str, str], monkeypatch
) -> None:
    monkeypatch.chdir(tmp_path)
    limits = resource.getrlimit(resource.RLIMIT_NOFILE)
    with ExitStack() as stack:
        resource.setrlimit(resource.RLIMIT_NOFILE, (limits[1], limits[1]))
        stack.callback(resource.setrlimit, resource.RLIMIT_NOFILE, limits)
        for _ in range(1024):
            stack.enter_context(Path(os.devnull).open())
        group = stack.enter_context(ProcessGroup(tmp_path))
        group.prepare_to_fork(environment, WANTED)
        assert isinstance(start(group, environment, "0"), ForkedProcess)


def test_a_learner_is_still_followed_after_the_fork_server_has_ended(
    group: ProcessGroup, environment: dict[str, str]
) -> None:
    learner = start(group, environment, "0")
    server = group._fork_server
    assert server is not None
    server._process.kill()
    eventually(lambda: not server.works, "the fork server has ended")
    assert learner.exit_code() is None
    learner.kill()
    assert eventually(learner.exit_code, "the learner has ended") == -signal.SIGKILL


def test_each_has_its_own_random_numbers_of_pytorch(
    tmp_path: Path, environment: dict[str, str], monkeypatch: pytest.MonkeyPatch
) -> None:
    module = "import torch" + MODULE.replace("np.random.random()", "torch.rand(2).tolist()")
    (tmp_path / "user_code.py").write_text(module)
    monkeypatch.chdir(tmp_path)
    with ProcessGroup(tmp_path) as group:
        group.prepare_to_fork(environment, WANTED | {"modules": ["torch"]})
        assert all(isinstance(start(group, environment, ordinal), ForkedProcess) for ordinal in "01")
        first, second = (eventually(lambda file=tmp_path / o: file.exists() and file.read_text(), o) for o in "01")
    assert first != second


def test_learners_that_read_tables_are_forked_with_pandas(tmp_path: Path, environment: dict[str, str]) -> None:
    module = "import sys\nprint('loaded:', {'pandas', 'pyarrow'} <= sys.modules.keys(), flush=True)"
    (tmp_path / "user_code.py").write_text(module)
    with ProcessGroup(tmp_path) as group:
        group.prepare_to_fork(environment, WANTED | {"tables": True})
        learner = start(group, environment, "0")
        assert isinstance(learner, ForkedProcess)
        eventually(lambda: learner.log.exists() and "loaded: True" in learner.log.read_text(), "the module has run")


def test_the_exit_status_and_the_reason_arrive(
    tmp_path: Path, group: ProcessGroup, environment: dict[str, str]
) -> None:
    learner = start(group, environment, "x")
    assert eventually(learner.exit_code, "a learner with a wrong setting has ended") == 2
    assert "METISFL_LEARNER_ORDINAL is 'x'" in learner.log.read_text()


def test_exit_functions_are_called(tmp_path: Path, group: ProcessGroup, environment: dict[str, str]) -> None:
    (tmp_path / "user_code.py").write_text(
        "import atexit, tempfile\n"
        "kept = tempfile.TemporaryDirectory(dir='.')\n"
        "atexit.register(print, 'the last words of', kept.name)\n"
    )
    learner = start(group, environment, "0")
    assert eventually(learner.exit_code, "a learner without a class has ended") == 3
    assert "the last words of" in (said := learner.log.read_text())
    assert not Path(said.partition("the last words of ")[2].splitlines()[0]).exists()


def test_a_library_that_starts_threads_is_not_forked(tmp_path: Path, environment: dict[str, str]) -> None:
    environment["METISFL_ENTRYPOINT"] = "metisfl_learner.examples.breast_cancer:BreastCancerLearner"
    (tmp_path / "sklearn.py").write_text(
        "import threading, time\nthreading.Thread(target=time.sleep, args=[100], daemon=True).start()\n"
    )
    with ProcessGroup(tmp_path) as group:
        group.prepare_to_fork(environment, WANTED | {"modules": ["sklearn"]})
        learner = start(group, environment, "x")
        assert not isinstance(learner, ForkedProcess)
        assert eventually(learner.exit_code, "it was started all the same") == 2
