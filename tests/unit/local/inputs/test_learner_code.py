"""A class of a script in another process."""

import subprocess
import sys
from pathlib import Path

import pytest

from metisfl.user_code.given_class import MARK, PICKLE, is_for_another_python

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
    file = tmp_path / PICKLE
    assert file.read_bytes().endswith(MARK)
    file.write_bytes(file.read_bytes().removesuffix(MARK) + mark)

    assert is_for_another_python(tmp_path) == expected


def test_a_class_that_python_3_11_has_stored_without_a_mark_is_recognised(tmp_path):
    (tmp_path / PICKLE).write_bytes(Path(__file__).with_name("class_of_python_3_11.pickle").read_bytes())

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
