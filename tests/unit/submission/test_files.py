"""Which files of a project are sent."""

from __future__ import annotations

import shutil
import subprocess

import pytest

from metisfl.submission import SubmissionError
from metisfl.submission.files import MAX_SETTINGS_BYTES, Reason, select
from tests.unit.submission.conftest import Write

KEY = "-----BEGIN EC PRIVATE KEY-----"


def test_code_and_settings_are_sent_and_data_keys_and_runs_are_not(project: Write) -> None:
    sent = ["settings.json", "clinic/models/linear.py", "data/loader.py", "conf/größe 1.yaml", "tokenizer.json"]
    left_out = {
        "table.CSV": Reason.DATA,
        "scan.unknown": Reason.DATA,
        "data/patients.json": Reason.DATA,
        "large.json": Reason.DATA,
        "site.pem": Reason.KEY,
        "aws_credentials.ini": Reason.KEY,
        "hospital.yaml": Reason.KEY,
        "README.md": Reason.NOT_NEEDED,
    }
    files = dict.fromkeys([*sent, *left_out, ".env", "env/pyvenv.cfg", "env/a.py", "__pycache__/a.pyc"], "")
    files |= {"large.json": "0" * (MAX_SETTINGS_BYTES + 1), "hospital.yaml": f"key: {KEY}"}
    files |= {"out/.metisfl-run.json": '{"federation": "a", "uid": "1"}', "out/a.json": "", "metisfl-runs/a/b.py": ""}
    selection = select(project(files | {"fetched/summary.json": "", "fetched/report.html": ""}))
    assert set(selection.sent) == {*sent, "federation.yaml", "learner.py"}
    assert selection.left_out == {**left_out, **dict.fromkeys(["out/", "metisfl-runs/", "fetched/"], Reason.RUN)}


@pytest.mark.skipif(shutil.which("git") is None, reason="git is the oracle")
def test_gitignore_files_mean_what_they_mean_to_git(project: Write) -> None:
    names = ["a.py", "local_a.py", "local_keep.py", "build/b.py", "pkg/build.py", "pkg/c.py", "pkg/top.py", "top.py"]
    ignores = {
        ".gitignore": "\ufefflocal_*\r\n!local_keep.py\r\nbuild/\r\n/top.py\r\n",
        "pkg/.gitignore": "c.py\n!a.py",
    }
    folder = project(dict.fromkeys([*names, "pkg/a.py"], "") | ignores)
    (folder.parent / ".gitignore").write_text("a.py\n")
    subprocess.run(["git", "init", "--quiet", folder.parent], check=True, capture_output=True)
    command = ["git", "ls-files", "--others", "--exclude-per-directory=.gitignore"]
    listed = subprocess.run(command, cwd=folder, check=True, capture_output=True, text=True).stdout.split()
    assert set(select(folder).sent) == {name for name in listed if not name.endswith(".gitignore")}
    (folder.parent / ".gitignore").write_text("clinic/\n")
    assert "a.py" in select(folder).sent, "the project was named, although its repository ignores it"


def test_named_files_are_sent_in_any_case(project: Write) -> None:
    folder = project({"data/a.csv": "", "data/b.csv": "", "words/x.bin": "", "b.npy": "", ".gitignore": "words/"})
    selection = select(folder, ["data/a.csv", "words", "*.npy"])
    assert {"data/a.csv", "words/x.bin", "b.npy"} <= selection.sent.keys()
    assert selection.left_out == {"data/b.csv": Reason.DATA}
    for pattern, why in (("c.csv", "no such file"), ("../other", "inside of"), (".", "inside of")):
        with pytest.raises(SubmissionError, match=why):
            select(folder, [pattern])


def test_links_do_not_lead_out_of_the_project(project: Write) -> None:
    folder = project({})
    (folder.parent / "private.py").write_text("")
    for name, target in {"outer.py": "../private.py", "inner.py": "learner.py", "loop": ".", "broken.py": "x"}.items():
        (folder / name).symlink_to(target)
    selection = select(folder)
    assert "inner.py" in selection.sent
    assert selection.left_out == dict.fromkeys(["outer.py", "loop/", "broken.py"], Reason.LINK)
