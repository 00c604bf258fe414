"""Libraries are imported ahead of a learner's module only if the user's code leaves their variables alone."""

import py_compile
import shutil
import sys
from importlib.machinery import PathFinder
from types import SimpleNamespace

import pytest

from metisfl_learner.process.early_imports import early_imports

SETS = "import os\nos.environ['A'] = '1'\n"


@pytest.fixture
def imported(tmp_path, monkeypatch):
    def imported(source, others=()):
        for name, text in {"study/main.py": f"{source}\nimport torch.nn, yaml\n", **dict(others)}.items():
            (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
            (tmp_path / name).write_text(text)
        monkeypatch.syspath_prepend(tmp_path)
        return early_imports("study.main", ["metisfl_learner.tables"])

    return imported


@pytest.mark.parametrize(
    "source",
    [
        SETS,
        "import os\nos.environ[\n    'A'\n] += '1'",
        "import os\ndel os.environ['A']",
        "import os\nos.environ.pop('A')",
        "import os\nos.environ.setdefault('A', '1')",
        "import os\nos.environ |= {'A': '1'}",
        "import os\nconfigure(os.environ)",
        "import os\nos.putenv('A', '1')",
        "from os import environ as variables",
        "import sys\nsys.path.insert(0, 'src')\nimport prelude",
        "from sys import path",
        "import sys as _sys\n_sys.path.append('src')",
        "import os\nos.sys.path.append('src')",
        "from sys import *\npath.append('src')",
        "import site\nsite.addsitedir('src')",
        "from importlib.util import spec_from_file_location",
        "exec(open('prelude.py').read())",
        "import dotenv\ndotenv.load_dotenv()",
    ],
)
def test_nothing_is_imported_for_a_module_that_may_change_a_variable(imported, source):
    assert imported(source) == []


@pytest.mark.parametrize(
    ("source", "others"),
    [
        ("", {"study/__init__.py": SETS}),
        ("import prelude", {"prelude.py": SETS}),
        ("from . import prelude", {"study/prelude.py": SETS}),
        ("from .deep.prelude import *", {"study/deep/prelude.py": SETS}),
        ("from kit import *", {"kit/__init__.py": "__all__ = ['inner']", "kit/inner.py": SETS}),
        ("if True:\n    import kit", {"kit/__init__.py": "from .inner import x", "kit/inner.py": SETS}),
    ],
)
def test_nothing_is_imported_if_another_module_of_the_user_changes_a_variable(imported, source, others):
    assert imported(source, others) == []


@pytest.mark.parametrize(
    "source",
    [
        "import os\nprint(os.environ['A'], os.environ.get('B'), os.getenv('C'))",
        "# os.environ['A'] = '1'",
        "import cycle, broken, absent, pytest\nfrom ... import beyond",
        "from cycle import unused",
        "import os, sys\nsite = os.path.basename(sys.argv[0])",
    ],
)
def test_safe_libraries_are_imported_otherwise(imported, source):
    others = {"cycle.py": "import study.main", "broken.py": "def", "unused.py": SETS}
    assert imported(source, others) == ["torch.nn", "metisfl_learner.tables"]


@pytest.mark.parametrize("form", ["editable", "archive", "compiled"])
def test_a_module_of_the_user_counts_in_any_form(imported, tmp_path, monkeypatch, form):
    (folder := tmp_path / "elsewhere").mkdir()
    (folder / "prelude.py").write_text(SETS)
    if form == "editable":
        finder = SimpleNamespace(find_spec=lambda name, *_: PathFinder.find_spec(name, [str(folder)]))
        monkeypatch.setattr(sys, "meta_path", [*sys.meta_path, finder])
    elif form == "archive":
        monkeypatch.syspath_prepend(shutil.make_archive(str(folder), "zip", folder))
    else:
        py_compile.compile(str(folder / "prelude.py"), str(tmp_path / "prelude.pyc"))
    assert imported("import prelude") == []
