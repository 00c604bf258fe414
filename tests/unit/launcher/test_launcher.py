"""A child behaves the same whether it is forked or started anew, and ends with its parent."""

import os
import resource
import signal
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

import pytest

from metisfl.launcher.forks import Fork
from metisfl.launcher.parent import Launcher, output_of, python_module
from metisfl_driver.local.plan import TABLE_MODULES
from tests.support.local_runs import alive, descendants
from tests.support.waiting import HANG_SECONDS, eventually

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="only Linux forks such processes safely")

both_ways = pytest.mark.parametrize("fork", [False, True], ids=["new", "forked"])
WAITING = "import time\nprint('waiting', flush=True)\ntime.sleep(1000)"


@pytest.fixture
def environment(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "libraries").mkdir()
    return {"PATH": os.environ["PATH"], "PYTHONPATH": f"{tmp_path}{os.pathsep}{tmp_path / 'libraries'}"}


@pytest.fixture
def launcher():
    with Launcher() as launcher:
        yield launcher


def start(launcher, environment, code, name="job", *, fork=True):
    Path(f"{name}.py").write_text(code)
    return launcher.start(python_module(name, "argument"), environment, Path(f"{name}.log"), fork=fork)


def printed(name="job"):
    return eventually(Path(f"{name}.log").read_text, f"{name} has printed something")


@both_ways
def test_a_child_has_its_arguments_variables_folder_and_log(launcher, environment, tmp_path, monkeypatch, fork):
    launcher.preload(["json"], environment | {"ONLY_FOR_IMPORTS": "1"}, [])
    (tmp_path / "job.py").write_text(
        "import os, sys\n"
        "print(__name__, sys.argv[1:], os.getcwd(), repr(sys.stdin.read()), flush=True)\n"
        "print(*map(os.getenv, ['OWN', 'ONLY_FOR_IMPORTS', 'OPENBLAS_NUM_THREADS']), file=sys.stderr)\n"
    )
    log, folder = tmp_path / "job.log", tmp_path / "libraries"
    log.write_text("earlier\n")
    child = launcher.start(python_module("job", "a b"), environment | {"OWN": "own"}, log, directory=folder, fork=fork)
    assert isinstance(child, Fork) == fork
    assert child.wait(HANG_SECONDS) == 0
    assert log.read_text().splitlines() == ["earlier", f"__main__ ['a b'] {folder} ''", "own None None"]


def test_launchers_fork_from_a_server_while_it_is_shared(launcher, environment):
    launcher.preload(["wave"], environment, [])
    with launcher.sharing_server():
        inside = Launcher()
    code = "import sys\nsys.exit('wave' in sys.modules)"
    with inside, Launcher() as outside:
        assert [start(each, environment, code, fork=True).wait(HANG_SECONDS) for each in (inside, outside)] == [1, 0]


@both_ways
@pytest.mark.parametrize(
    ("ending", "status", "last_words"),
    [("pass", 0, ""), ("sys.exit(7)", 7, ""), ("sys.exit('why')", 1, "why"), ("1 / 0", 1, "ZeroDivisionError")],
)
def test_a_child_completes_its_files_however_it_exits(launcher, environment, fork, ending, status, last_words):
    launcher.preload(["json"], environment, [])
    Path("kept.py").write_text(
        "import atexit, gc\n"
        "file = open('unclosed.txt', 'w')\n"
        "file.write('buffered')\n"
        "atexit.register(print, 'exit function')\n"
        "gc.freeze()\n"
    )
    assert start(launcher, environment, f"import kept, sys\n{ending}", fork=fork).wait(HANG_SECONDS) == status
    assert Path("unclosed.txt").read_text() == "buffered"
    assert "exit function" in printed()
    assert last_words in printed()


def test_a_fork_without_open_files_waits_for_threads_and_calls_exit_functions(launcher, environment):
    launcher.preload(["json"], environment, [])
    code = (
        "import atexit, threading\n"
        "atexit.register(print, 'exit function')\n"
        "threading.Thread(target=lambda: threading.main_thread().join() or print('thread')).start()\n"
    )
    assert start(launcher, environment, code).wait(HANG_SECONDS) == 0
    assert printed().splitlines() == ["thread", "exit function"]


@pytest.mark.parametrize("has_open_file", [False, True])
def test_a_fork_frees_its_objects_only_if_a_file_is_open_after_its_exit_functions(launcher, environment, has_open_file):
    launcher.preload(["json"], environment, [])
    Path("kept.py").write_text(
        "import atexit, os\n"
        "class Large:\n"
        "    def __del__(self, write=os.write): write(1, b'freed')\n"
        "large = Large()\n"
        f"if {has_open_file}: atexit.register(lambda: setattr(large, 'file', open('late.txt', 'w')))\n"
    )
    assert start(launcher, environment, "import kept\nraise SystemExit(3)").wait(HANG_SECONDS) == 3
    assert Path("job.log").read_text() == ("freed" if has_open_file else "")


@pytest.mark.parametrize(("library", "draw"), [("numpy.random", "random()"), ("torch", "rand(2).tolist()")])
def test_each_fork_has_its_own_random_numbers(launcher, environment, library, draw):
    launcher.preload([library], environment, [])
    children = [start(launcher, environment, f"import {library}\nprint({library}.{draw})", name) for name in "ab"]
    assert [(type(child), child.wait(HANG_SECONDS)) for child in children] == [(Fork, 0)] * 2
    assert printed("a") != printed("b")


def test_only_the_imports_ask_for_a_gpu_without_cuda(launcher, environment):
    asked = "os.getenv('PYTORCH_NVML_BASED_CUDA_CHECK')"
    Path("libraries", "library.py").write_text(f"import os\nseen = {asked}")
    launcher.preload(["library"], environment, [])
    start(launcher, environment, f"import library, os\nprint(library.seen, {asked})").wait(HANG_SECONDS)
    assert printed() == "1 None\n"


def test_learners_that_read_tables_are_forked_with_pandas(launcher, environment):
    launcher.preload(["metisfl_learner.__main__", *TABLE_MODULES], environment, [])
    start(launcher, environment, "import sys\nprint({'pandas', 'pyarrow'} <= sys.modules.keys())").wait(HANG_SECONDS)
    assert printed() == "True\n"


@pytest.mark.parametrize(
    ("library", "reason"),
    [
        ("import threading, time\nthreading.Thread(target=time.sleep, args=[1000]).start()", "starts a thread"),
        ("device = open('nvidia-uvm', 'w')", "initialises CUDA"),
        ("import absent", "No module named 'absent'"),
        ("try:\n    import own\nexcept ImportError:\n    pass", "own is a module of the project"),
    ],
)
def test_children_start_anew_if_a_library_cannot_be_preloaded(launcher, environment, tmp_path, library, reason):
    Path("libraries", "library.py").write_text(library)
    Path("own.py").write_text("open('imported', 'w')")
    reasons = []
    launcher.preload(["library"], environment, [tmp_path], reasons.append)
    children = [start(launcher, environment, "raise SystemExit(2)", name) for name in "ab"]
    assert [(type(child), child.wait(HANG_SECONDS)) for child in children] == [(subprocess.Popen, 2)] * 2
    assert len(reasons) == 1
    assert reason in reasons[0]
    assert not Path("imported").exists()


def test_an_application_with_many_open_files_can_fork(environment):
    limits = resource.getrlimit(resource.RLIMIT_NOFILE)
    with ExitStack() as stack:
        resource.setrlimit(resource.RLIMIT_NOFILE, (limits[1], limits[1]))
        stack.callback(resource.setrlimit, resource.RLIMIT_NOFILE, limits)
        for _ in range(1024):
            stack.enter_context(Path(os.devnull).open())
        launcher = stack.enter_context(Launcher())
        launcher.preload(["json"], environment, [])
        child = start(launcher, environment, "pass")
        assert isinstance(child, Fork)
        assert child.wait(HANG_SECONDS) == 0


def test_forks_end_with_their_server_and_later_children_start_anew(launcher, environment):
    launcher.preload(["json"], environment, [])
    child = start(launcher, environment, f"import os\nos.kill(os.getppid(), 9)\n{WAITING}")
    assert child.wait(HANG_SECONDS) == -signal.SIGKILL
    eventually(lambda: not alive(child.pid), "the fork has ended")
    assert start(launcher, environment, "pass", "later").wait(HANG_SECONDS) == 0


@both_ways
def test_stopping_kills_only_those_that_ignore_the_request(launcher, environment, fork):
    launcher.preload(["json"], environment, [])
    willing = start(launcher, environment, WAITING, "willing", fork=fork)
    deaf = start(launcher, environment, f"import signal\nsignal.signal(15, signal.SIG_IGN)\n{WAITING}", fork=fork)
    assert printed("willing")
    assert printed()
    launcher.stop(HANG_SECONDS, impatient=lambda: willing.poll() is not None)
    assert (willing.poll(), deaf.poll()) == (-signal.SIGTERM, -signal.SIGKILL)


@both_ways
@pytest.mark.parametrize("grace_seconds", [0, 0.2])
def test_no_descendant_or_folder_outlives_a_killed_parent_or_imports_its_main_module(environment, fork, grace_seconds):
    Path("job.py").write_text(
        "import os, signal, subprocess, time\n"
        "signal.signal(signal.SIGTERM, signal.SIG_IGN)\n"
        "print(os.getpid(), subprocess.Popen(['sleep', '1000']).pid, os.getpgrp(), os.getppid(), flush=True)\n"
        "time.sleep(1000)\n"
    )
    Path("job.log").touch()
    Path("program.py").write_text(
        "import os, pathlib, time\n"
        "from metisfl.launcher.parent import Launcher, python_module\n"
        "print(__name__, file=open('imports.txt', 'a'), flush=True)\n"
        f"launcher = Launcher({grace_seconds})\n"
        "pathlib.Path('rows').symlink_to(launcher.temporary_folder('metisfl-'))\n"
        "pathlib.Path('rows/project').symlink_to(os.getcwd())\n"
        "launcher.preload(['json'], os.environ, [])\n"
        f"launcher.start(python_module('job'), os.environ, pathlib.Path('job.log'), fork={fork})\n"
        "time.sleep(1000)\n"
    )
    with subprocess.Popen([sys.executable, "program.py"], env=environment) as parent:
        try:
            eventually(lambda: printed().endswith("\n"), "the child has started", needs=[parent])
        finally:
            parent.kill()
    eventually(lambda: not any(alive(int(pid)) for pid in printed().split()), "all processes have ended")
    eventually(lambda: not Path("rows").exists(), "the temporary folder is gone")
    assert Path("imports.txt").read_text() == "__main__\n"


@pytest.mark.parametrize(
    ("code", "seconds", "message"),
    [
        ("raise SystemExit('first\\n' + input())", HANG_SECONDS, "^given$"),
        ("raise SystemExit(3)", HANG_SECONDS, "has ended with status 3"),
        ("import os; os.kill(os.getpid(), 9)", HANG_SECONDS, "was killed by SIGKILL"),
        (WAITING, 0.1, "has not ended within 0.1 s"),
    ],
)
def test_a_child_without_an_answer_says_why(code, seconds, message):
    with pytest.raises(ChildProcessError, match=message):
        output_of([sys.executable, "-c", code], b"given", seconds)


def test_a_table_job_does_not_outlive_a_killed_site(environment):
    Path("sitecustomize.py").write_text(
        "import sys, time\nif sys.argv[0] == '-m':\n    open('blocked', 'w')\n    time.sleep(1000)"
    )
    site = "from metisfl_site.offers.child import read_in_child; read_in_child('site_table', {}, '')"
    with subprocess.Popen([sys.executable, "-c", site], env=environment) as parent:
        try:
            eventually(Path("blocked").exists, "the job is busy", needs=[parent])
            started = descendants(parent.pid)
        finally:
            parent.kill()
    assert started
    eventually(lambda: not any(map(alive, started)), "all processes have ended")


@pytest.mark.parametrize(
    ("first_lines", "expected"),
    [
        ("os.environ['MODE'] = 'own'", "own False"),
        ("import helper; helper.load_variables()", "own False"),
        ("del os.environ['MODE']", "None False"),
        ("os.environ['MODE'] = 'given'", "given True"),
        ("import helper", "given True"),
    ],
)
def test_a_preloaded_library_sees_the_variables_of_the_users_module(launcher, environment, first_lines, expected):
    libraries = Path("libraries").rename("site-packages").absolute()
    environment |= {"MODE": "given", "PYTHONPATH": f"{Path.cwd()}{os.pathsep}{libraries}"}
    (libraries / "library.py").write_text("import os\nMODE = os.getenv('MODE')")
    (libraries / "helper.py").write_text(
        "import os\nos.environ['OF_HELPER'] = '1'\ndef load_variables(): os.environ.update(MODE='own')"
    )
    Path("own.py").write_text(f"import os\n{first_lines}\nfrom library import MODE")
    job = (
        "from metisfl.launcher import child\n"
        "from metisfl_learner.user_code.variables import restart_if_variables_change\n"
        "with restart_if_variables_change('own:Site'):\n"
        "    import own\n"
        "print(own.MODE, child.fork_server is not None)"
    )
    launcher.preload(["library"], environment, [])
    assert start(launcher, environment, job).wait(HANG_SECONDS) == 0
    assert Path("job.log").read_text() == f"{expected}\n"
