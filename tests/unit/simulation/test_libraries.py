"""What a worker imports before it may run the user's code."""

import sys

import pytest

from metisfl_simulation.workers.libraries import import_libraries_of

MARK = "raise RuntimeError('the code of the user has run')\n"


@pytest.mark.parametrize(
    ("package", "module", "imported"),
    [
        ('"""Text."""', '"""Text."""\nimport os, first\nfrom second import os\n' + MARK, ["first", "second"]),
        ("", "import first\n" + MARK + "import second", ["first"]),
        ("", "import first\nimport own\nimport second", ["first"]),
        ("", "import first\nfrom project import data\nimport second", ["first"]),
        ("", "from . import data\nimport first", []),
        ("import second\n" + MARK, "import first", ["second"]),
    ],
)
def test_only_the_libraries_before_any_code_of_the_user_are_imported(tmp_path, monkeypatch, package, module, imported):
    files = {"project/__init__.py": package, "project/learner.py": module, "project/data.py": MARK, "own.py": MARK}
    files |= {"site-packages/first.py": "", "site-packages/second.py": "import os"}
    for name, text in files.items():
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text(text)
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.syspath_prepend(tmp_path / "site-packages")

    import_libraries_of("project.learner")

    assert [name for name in ("first", "second", "own", "project") if sys.modules.pop(name, None)] == imported
