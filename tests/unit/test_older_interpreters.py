"""Files that other interpreters than the project's own run."""

import ast
from pathlib import Path

import pytest

from metisfl.project import frozen_imports
from metisfl_driver.cluster.put import receiver


@pytest.mark.parametrize(("module", "version"), [(frozen_imports, (3, 8)), (receiver, (3, 11))])
def test_a_file_has_the_syntax_of_the_oldest_python_that_runs_it(module, version):
    tree = ast.parse(Path(module.__file__).read_text(), feature_version=version)
    assert "from __future__ import annotations" in map(ast.unparse, tree.body)
