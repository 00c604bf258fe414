"""What a Python process sees that has a frozen study first in its search path."""

import os
import subprocess
import sys

import pytest

from metisfl.project.frozen_imports import CHECK
from metisfl.project.study import Study
from metisfl.spec import FederationSpec
from metisfl_driver.local.folder.run_folder import RunFolder
from metisfl_driver.local.frozen_code import frozen_code

EDITED = "raise SystemExit('edited')"


@pytest.fixture
def run(tmp_path):
    """Return a function that freezes a script in `tmp_path`, edits files, and starts it."""

    def run(script, edits, arguments=("train.py",), path=()):
        files = {"train.py": script, "lab/net.py": "def fail():\n    return 1 / 0\n", "lab/data/rows.csv": "1"}
        for name, text in {**files, "net.yaml": "a: 1"}.items():
            (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
            (tmp_path / name).write_text(text)
        learner = {"command": ["python", *arguments], "files": ["net.yaml"]}
        spec = FederationSpec.model_validate({"learner": learner, "learnerGroups": [{"name": "a"}]})
        study = Study.freeze(spec, [tmp_path])
        folder = RunFolder(tmp_path / "out")
        folder.frozen.mkdir(parents=True)  # As after a kill.
        with frozen_code(study, folder, print) as code:
            for name, text in edits.items():
                (tmp_path / name).write_text(text)
            environment = os.environ | {"PYTHONPATH": os.pathsep.join(map(str, [code.folder, *path]))}
            command = [sys.executable, *arguments]
            done = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True, check=False)
        assert not list(folder.root.iterdir())
        return done.stdout + done.stderr

    return run


def test_the_code_finds_and_creates_files_in_the_project_itself(run, tmp_path):
    script = "import lab.net, pathlib; print(*pathlib.Path(lab.net.__file__).parent.rglob('*.csv'), __file__)"
    assert run(script, {"lab/net.py": EDITED}) == f"{tmp_path}/lab/data/rows.csv {tmp_path}/train.py\n"


def test_a_traceback_has_the_projects_path_and_the_line_that_ran(run, tmp_path):
    script = "import lab.net, traceback\ntry: lab.net.fail()\nexcept ArithmeticError: traceback.print_exc()"
    assert f'"{tmp_path}/lab/net.py", line 2, in fail\n    return 1 / 0' in run(script, {"lab/net.py": EDITED})


@pytest.mark.parametrize("arguments", [["train.py"], ["-m", "train"]])
def test_an_edit_reaches_neither_a_restarted_script_nor_its_spawned_workers(run, tmp_path, arguments):
    script = (
        "import multiprocessing\n"
        "def work(): print(__file__)\n"
        "if __name__ == '__main__': multiprocessing.get_context('spawn').Process(target=work).start()"
    )
    assert run(script, {"train.py": EDITED}, arguments) == f"{tmp_path}/train.py\n"


@pytest.mark.parametrize("read", ["open('net.yaml')", "pathlib.Path(__file__).with_name('net.yaml').read_text()"])
def test_an_edited_listed_file_cannot_be_read(run, read):
    assert "net.yaml has changed since the run started" in run(f"import pathlib; {read}", {"net.yaml": "a: 2"})


@pytest.mark.parametrize("use", ["exec(text)", "exec(text + ' * 2')", "import ast; ast.parse(text)"])
def test_settings_in_an_edited_python_file_cannot_be_read(run, use):
    script = f"text = open('lab/net.py').read(); {use}"
    printed = run(script, {"lab/net.py": "rate = 2"}, ["train.py", "lab/net.py"])
    assert "lab/net.py has changed since the run started" in printed


def test_the_source_of_an_edited_module_can_be_copied_and_parsed_and_an_unchanged_file_executed(run):
    script = (
        "import ast, shutil; shutil.copy(__file__, 'backup.py'); ast.parse(open(__file__).read())\n"
        "exec(open('lab/net.py').read()); print(fail.__name__)"
    )
    assert run(script, {"train.py": EDITED}) == "fail\n"


def test_the_source_of_a_module_with_a_computed_name_can_be_read_after_an_edit(run):
    script = "import importlib; print(open(importlib.import_module('lab.' + 'net').__file__).read())"
    assert run(script, {"lab/net.py": EDITED}) == f"{EDITED}\n"


def test_a_script_that_is_edited_while_it_runs_shows_the_source_that_runs(run):
    script = "import inspect\ndef rate(): return 1\nopen(__file__, 'w').close(); print(inspect.getsource(rate))"
    assert run(script, {}) == "def rate(): return 1\n\n"


@pytest.mark.parametrize(
    ("edit", "is_noticed"), [("echo a: 2 > net.yaml", True), ("rm net.yaml", True), ("touch net.yaml plot.py", False)]
)
def test_the_check_notices_a_changed_listed_file_that_python_has_not_opened(run, edit, is_noticed):
    printed = run(f"import os, sys; os.system({edit!r}); sys.audit({CHECK!r})", {"lab/net.py": EDITED})
    assert ("net.yaml has changed since the run started" in printed) if is_noticed else not printed


def test_a_listed_file_that_is_saved_again_and_another_of_its_name_can_be_read(run):
    script = "print(open('net.yaml').read(), open('lab/net.yaml').read())"
    assert run(script, {"net.yaml": "a: 1", "lab/net.yaml": "a: 2"}) == "a: 1 a: 2\n"


def test_numba_does_not_cache_a_frozen_function_for_the_edited_file(run, tmp_path, monkeypatch):
    monkeypatch.delenv("NUMBA_CACHE_DIR", raising=False)
    script = "import numba\n@numba.njit(cache=True)\ndef rate(): return 1\nprint(rate())"
    assert run(script, {"train.py": script.replace("1", "2")}) == "1\n"
    assert subprocess.check_output([sys.executable, "train.py"], cwd=tmp_path, text=True) == "2\n"


def test_the_users_sitecustomize_still_runs(run, tmp_path):
    assert run("", {"lab/sitecustomize.py": "print('mine')"}, path=[tmp_path / "lab"]) == "mine\n"
