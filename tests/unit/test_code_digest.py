"""The digest of the code behind an entrypoint."""

from pathlib import Path

import pytest

from metisfl.user_code.code_digest import code_of

FILES = {
    "learner.py": "import numpy\nfrom nets import small\n\ndef train():\n    import late\n    import_module('named')\n",
    "nets/__init__.py": "",
    "nets/small.py": "from .layers import dense\nimport learner\n",
    "nets/layers.py": "def dense(): ...\n",
    "late.py": "raise SystemExit\n",
    "named.py": "not Python (\n",
}


def written(folder: Path, files: dict[str, str]) -> Path:
    for name, text in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_bytes(text.encode())
    return folder


@pytest.mark.parametrize("name", FILES)
def test_a_change_of_any_imported_module_changes_the_digest(tmp_path: Path, name: str) -> None:
    before = code_of("learner:Mine", [written(tmp_path, FILES)])
    assert before.files.keys() == FILES.keys()
    assert code_of("learner:Mine", [written(tmp_path, {name: FILES[name] + "x = 1\n"})]).sha256 != before.sha256


def test_place_line_endings_and_other_files_do_not_count(tmp_path: Path) -> None:
    saved = {name: "\ufeff" + text.replace("\n", "\r\n") for name, text in FILES.items()}
    here, there = written(tmp_path / "a", FILES), written(tmp_path / "b", saved | {"predict.py": "import learner"})
    assert code_of("learner:Mine", [here]).sha256 == code_of("learner:Mine", [tmp_path, there]).sha256
    assert code_of("learner:Mine", [here]).sha256 != code_of("learner:Other", [here]).sha256


def test_a_missing_module_has_no_digest(tmp_path: Path) -> None:
    assert code_of("learner:Mine", [tmp_path]).sha256 == ""
