"""A class of a script in another process."""

import subprocess
import sys
from pathlib import Path

import pytest

from metisfl.user_code.given_class import MARK, MODULE, PICKLES, is_for_another_python
from metisfl_driver.local.inputs.learner_code import code_of

SCRIPT = """
import multiprocessing
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path
from typing import NamedTuple
from metisfl_driver.local.inputs.learner_code import code_of

FACTOR = 3

class Scan(NamedTuple):
    value: int

class Scans:
    class Reader:
        def read(self, index):
            return Scan(FACTOR * index)

def first(reader):
    return reader.read(2)

class Mine:
    def train(self):
        with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as workers:
            scan = workers.submit(first, Scans.Reader()).result(60)
        print(isinstance(scan, Scan), scan.value)

for name, content in code_of(Mine).files.items():
    Path(name).write_bytes(content if isinstance(content, bytes) else content.encode())
"""


def test_processes_that_a_learner_spawns_find_the_classes_and_functions_of_the_script(tmp_path):
    subprocess.run([sys.executable, "-c", SCRIPT], cwd=tmp_path, check=True, timeout=60)
    learner = [sys.executable, "-c", "from given_learner import Mine; Mine().train()"]
    assert subprocess.check_output(learner, cwd=tmp_path, text=True, timeout=90).split() == ["True", "6"]


@pytest.mark.parametrize(("mark", "expected"), [(MARK, False), (b"cpython-399", True), (b"", False)])
def test_a_stored_class_is_for_the_python_of_its_mark_or_else_of_its_bytecode(tmp_path, mark, expected):
    subprocess.run([sys.executable, "-c", SCRIPT], cwd=tmp_path, check=True, timeout=60)
    (file,) = tmp_path.glob(PICKLES)
    assert file.read_bytes().endswith(MARK)
    file.write_bytes(file.read_bytes().removesuffix(MARK) + mark)

    assert is_for_another_python(tmp_path) == expected


def test_a_class_that_python_3_11_has_stored_without_a_mark_is_recognised(tmp_path):
    stored = Path(__file__).with_name("class_of_python_3_11.pickle")
    (tmp_path / "given_learner.pickle").write_bytes(stored.read_bytes())
    (tmp_path / f"{MODULE}.py").write_text("open('given_learner.pickle')")

    assert is_for_another_python(tmp_path)


PACKAGE = """
import sys, types

class Classes(types.ModuleType):
    count = 7

classes = sys.modules["package.classes"] = Classes("package.classes")
"""
WITH_PACKAGE = """
from pathlib import Path
import package
from metisfl_driver.local.inputs.learner_code import code_of

class Mine:
    def train(self):
        print(package.classes.count)

for name, content in code_of(Mine).files.items():
    Path(name).write_bytes(content if isinstance(content, bytes) else content.encode())
"""


def test_a_learner_may_mention_a_submodule_that_has_a_class_of_its_own_as_torch_classes_does(tmp_path):
    (tmp_path / "package").mkdir()
    (tmp_path / "package/__init__.py").write_text(PACKAGE)
    subprocess.run([sys.executable, "-c", WITH_PACKAGE], cwd=tmp_path, check=True, timeout=60)
    learner = [sys.executable, "-c", "from given_learner import Mine; Mine().train()"]
    assert subprocess.check_output(learner, cwd=tmp_path, text=True, timeout=90).split() == ["7"]


WITH_CACHES = """
import functools
from pathlib import Path
from metisfl_driver.local.inputs.learner_code import code_of

@functools.cache
def factorial(n):
    return n * factorial(n - 1) if n else 1

class Mine:
    @functools.cached_property
    def data(self):
        return [factorial(4)]

    @functools.lru_cache(maxsize=2)
    def rows(self):
        return [factorial(3)]

    def train(self):
        print(*self.data, *self.rows(), self.data is self.data, factorial.cache_info().misses)
        print(self.rows.cache_info().maxsize)

factorial(9)
for name, content in code_of(Mine).files.items():
    Path(name).write_bytes(content if isinstance(content, bytes) else content.encode())
"""


def test_a_learner_may_use_the_caches_of_functools(tmp_path):
    subprocess.run([sys.executable, "-c", WITH_CACHES], cwd=tmp_path, check=True, timeout=60)
    learner = [sys.executable, "-c", "from given_learner import Mine; Mine().train()"]
    assert subprocess.check_output(learner, cwd=tmp_path, text=True, timeout=90).split() == [
        "24",
        "6",
        "True",
        "5",
        "2",
    ]


CELL = """
import enum
import torch

DATA = torch.tensor([1.0, 2.0])
NAMES = {"north", "south", "east", "west"}
ID = "0123456789abcdef0123456789abcdef"

class Kind(enum.Enum):
    ONE = 1

class Mine:
    def train(self):
        return max(DATA), Kind.ONE, ID, [name for name in NAMES if name in {"north", "east"}]
"""


def files_of(cell, file="cell-1"):
    variables = {"__name__": "__main__", "__file__": file}
    exec(compile(cell, file, "exec"), variables)
    return code_of(variables["Mine"]).files


def test_a_class_is_the_same_code_in_another_start_and_at_another_place():
    files, again = files_of(CELL), files_of(f"unrelated = 1\n{CELL}", "cell-2")
    assert (again.keys(), again[f"{MODULE}.py"]) == (files.keys(), files[f"{MODULE}.py"])


@pytest.mark.parametrize("edit", [("max", "min"), ("2.0", "3.0"), ("south", "up"), ("= 1", "= 2"), ('"0123', '"3210')])
def test_an_edited_class_is_other_code_and_does_not_replace_the_stored_one(edit):
    files, edited = files_of(CELL), files_of(CELL.replace(*edit))
    assert files.keys() & edited.keys() == {f"{MODULE}.py"}
    assert files[f"{MODULE}.py"] != edited[f"{MODULE}.py"]
