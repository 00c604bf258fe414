"""Which files of a project are sent."""

import json
import shutil
import subprocess

import pytest

from metisfl.encryption.keys import ModelKey
from metisfl.project.file_rules import MAX_SETTINGS_BYTES, Reason
from metisfl.spec import load_federation
from metisfl_driver.submission import SubmissionError
from metisfl_driver.submission.files import select
from metisfl_driver.submission.project import Project
from tests.unit.submission.conftest import Write

KEY = "-----BEGIN EC PRIVATE KEY-----"


def selected(folder, include=(), listed=()):
    spec = load_federation(folder / "federation.yaml", [f"learner.files={json.dumps(listed)}"]).spec
    return select(folder, include, spec)


def with_listed(folder, *files):
    return selected(folder, listed=files)


def test_code_and_listed_settings_are_sent_and_data_keys_and_runs_are_not(project: Write) -> None:
    sent = ["settings.json", "clinic/models/linear.py", "data/loader.py", "conf/größe 1.yaml", "tokenizer.json"]
    left_out = {
        "patient.json": Reason.NOT_LISTED,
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
    selection = with_listed(project(files | {"fetched/summary.json": "", "fetched/report.html": ""}), *sent)
    assert set(selection.sent) == {*sent, "learner.py"}
    assert selection.left_out == {**left_out, **dict.fromkeys(["out/", "metisfl-runs/", "fetched/"], Reason.RUN)}


def test_the_settings_of_a_data_set_are_sent_and_its_records_are_not(project: Write) -> None:
    sent = dict.fromkeys(["configs/data/mnist.yaml", "src/conf/dataset/images/small.yml"], "batch_size: 128")
    data = dict.fromkeys(["data/p1.yaml", "data/config/data/p1.yaml", "configs/data/p1.json"], '{"age": 61}')
    data["configs/data/patients.yaml"] = "- {age: 61, stage: II}\n" * 5
    selection = with_listed(project(sent | data), "**")
    assert set(selection.sent) == {*sent, "learner.py"}
    assert selection.left_out == dict.fromkeys(data, Reason.DATA)


def test_the_state_directory_of_a_site_is_not_sent(project: Write) -> None:
    names = ("ledger.jsonl", "privacy.json", "privacy-budget.json", "group-1/settings.json")
    selection = selected(project({f"metisfl-sites/study-a/{name}": "{}" for name in names}))
    assert selection.left_out == {"metisfl-sites/study-a/": Reason.SITE}
    assert set(selection.sent) == {"learner.py"}


@pytest.mark.parametrize(
    ("name", "text", "is_sent"),
    [
        ("secrets/db.yaml", "", False),
        ("db.yaml", "db:\n  password: made-up-word", False),
        ("settings.json", '{"WANDB_API_KEY": "made-up-word"}', False),
        ("db.ini", "url = postgresql://me:made-up-word@db/patients", False),
        ("config.py", 'HF_TOKEN = "made-up-word"', False),
        ("config.py", 'password = os.environ["PASSWORD"]\nconnect(password=password, api_key="")', True),
        ("db.yaml", "password: ${DB_PASSWORD}\napi_key: null\nurl: https://me:${TOKEN}@db:8080/", True),
        ("tokenizer.json", '{"pad_token": "padding", "password": 2048, "passwords": 12345678}', True),
        ("token_classification/keys.yaml", "", True),
    ],
)
def test_passwords_are_not_sent(project: Write, name: str, text: str, is_sent: bool) -> None:
    assert with_listed(project({name: text}), name).left_out == ({} if is_sent else {name: Reason.KEY})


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
    exclude = folder.parent / ".git" / "info" / "exclude"
    exclude.parent.mkdir(exist_ok=True)
    exclude.write_text("build.py\nlocal_keep.py\n")
    command = ["git", "ls-files", "--others", "--exclude-per-directory=.gitignore", f"--exclude-from={exclude}"]
    listed = subprocess.run(command, cwd=folder, check=True, capture_output=True, text=True).stdout.split()
    assert set(with_listed(folder, "**/*.py").sent) == {name for name in listed if name.endswith(".py")}
    (folder.parent / ".gitignore").write_text("clinic/\n")
    assert "a.py" in with_listed(folder, "*.py").sent, "the project was named, although its repository ignores it"


def test_named_files_folders_and_patterns_are_sent(project: Write) -> None:
    folder = project({"data/a.csv": "", "data/b.csv": "", "words/x.bin": "", "b.npy": "", ".gitignore": "words/"})
    selection = selected(folder, ["data/a.csv", "words", "*.npy"])
    assert {"data/a.csv", "words/x.bin", "b.npy"} <= selection.sent.keys()
    assert selection.left_out == {"data/b.csv": Reason.DATA}
    for pattern, why in (("c.csv", "no such file"), ("../other", "inside of"), (".", "inside of")):
        with pytest.raises(SubmissionError, match=why):
            selected(folder, [pattern])


def test_keys_and_hidden_files_are_only_sent_by_their_own_paths(project: Write) -> None:
    names = ["words/a.bin", "words/.env", "words/.git/config", "words/site.pem", ".cache/b.bin"]
    folder = project(dict.fromkeys(names, "") | {"words/site.bin": KEY})
    for patterns in (["words"], ["words/*"], ["**/*.bin"]):
        selection = selected(folder, patterns)
        assert set(selection.sent) == {"learner.py", "words/a.bin"}
        assert selection.left_out == dict.fromkeys(["words/site.bin", "words/site.pem"], Reason.KEY)
    assert {"words/site.pem", "words/.env"} <= selected(folder, ["words/site.pem", "words", "words/.env"]).sent.keys()


def test_the_rest_of_an_ignored_folder_remains_listed(project: Write) -> None:
    folder = project({"words/a/1.txt": "", "words/a/2.txt": "", "words/b/3.txt": "", ".gitignore": "words/"})
    assert selected(folder, ["words/a/1.txt"]).left_out == dict.fromkeys(["words/b/", "words/a/2.txt"], Reason.IGNORED)


def test_a_link_is_only_sent_if_its_target_is(project: Write) -> None:
    targets = {"local.yaml": Reason.IGNORED, "data/a.json": Reason.DATA, ".env": Reason.LINK, "key.pem": Reason.KEY}
    folder = project(dict.fromkeys(targets, "") | {".gitignore": "local.yaml"})
    for number, target in enumerate(targets):
        (folder / f"{number}.yaml").symlink_to(target)
    left_out = selected(folder).left_out
    assert [left_out[f"{number}.yaml"] for number in range(len(targets))] == list(targets.values())


def test_links_do_not_lead_out_of_the_project(project: Write) -> None:
    folder = project({})
    (folder.parent / "private.py").write_text("")
    for name, target in {"outer.py": "../private.py", "inner.py": "learner.py", "loop": ".", "broken.py": "x"}.items():
        (folder / name).symlink_to(target)
    selection = with_listed(folder, "*.py")
    assert "inner.py" in selection.sent
    assert selection.left_out == dict.fromkeys(["outer.py", "loop/", "broken.py"], Reason.LINK)


@pytest.mark.parametrize("encoding", ["utf-8", "utf-16"])
def test_a_model_key_is_never_sent(project: Write, encoding: str) -> None:
    folder = project({"conf/notes.txt": ModelKey.new().text.encode(encoding)})
    assert selected(folder).left_out == selected(folder, ["conf"]).left_out == {"conf/notes.txt": Reason.KEY}
    with pytest.raises(SubmissionError, match="it contains a model key"):
        selected(folder, ["conf/notes.txt"])


def test_a_module_for_the_controller_that_is_no_text_is_named(project: Write) -> None:
    folder = project({"rule.py": ""})
    (folder / "rule.py").write_bytes(b"# gr\xf6\xdfe")
    with pytest.raises(SubmissionError, match=r"a Python file in .* cannot be read"):
        Project.read(folder, ["aggregation={rule: Custom, custom: {entrypoint: 'rule:Mine'}}"])
