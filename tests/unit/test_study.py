"""Which files a frozen study has, what its digest depends on, and how processes reach the files."""

import json
from pathlib import Path

import pytest

from metisfl.project.overlay import overlay
from metisfl.project.study import Study, kept_from
from metisfl.spec import SpecError
from metisfl_driver.submission.files import select
from tests.support.frozen_studies import frozen, spec_of, write

ROWS = json.dumps([{"age": 40, "ill": 1}] * 9)


@pytest.fixture
def project(tmp_path):
    return write(tmp_path / "project", {"learner.py": "import network", "network.py": ""})


def test_imported_and_listed_files_are_kept_and_sent_and_nothing_else(project):
    wanted = {"conf/small.py": "", "conf/loss/a.yaml": "a: 1", "labels.txt": "cat", "mean.npy": "1", "b 1.toml": ""}
    others = {
        "patients.json": '{"name": "Ada Lovelace"}',
        "net.yaml": "a: 1",
        "conf/weights.npy": "1",
        "conf/local.yaml": "",
        "conf/federation.yaml": "apiVersion: metisfl.dev/v1alpha1",
        ".gitignore": "local.*",
        "local.py": "",
        ".venv/pyvenv.cfg": "",
        "env/pyvenv.cfg": "",
        "env/bin/tool.py": "",
        "metisfl-runs/a/source/learner.py": "",
    }
    write(project, wanted | others | {"plot.py": ""})
    files = ["conf", "labels.txt", "mean.npy", "*.toml"]
    study = frozen(project, files=files)
    assert study.kept.contents.keys() == {"learner.py", "network.py", *wanted}
    assert select(project, spec=spec_of(files=files)).sent.keys() == study.kept.contents.keys()
    assert list(study.notes()) == [
        "note: the run keeps no copy of conf/local.yaml (in .gitignore), conf/weights.npy (data, or a file of an "
        "unknown type)"
    ]


@pytest.mark.parametrize("by_pattern", [False, True])
@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("rows.json", ROWS),
        ("rows.csv", "age,ill\n" + "40,1\n" * 9),
        ("rows.parquet", "PAR1"),
        ("data/one.yaml", "age: 40"),
        ("letters/one.txt", "Dear colleague"),
        ("login.yaml", "password: hunter22"),
        ("secrets/db.yaml", "a: 1"),
        ("site.pem", "a"),
    ],
)
def test_data_and_secrets_are_neither_kept_nor_sent_even_if_they_are_listed(project, name, text, by_pattern):
    write(project, {name: text})
    learner = {"files": ["**" if by_pattern else name], "parameters": {"data": "letters"}}
    study = frozen(project, **learner)
    assert study.files.keys() == select(project, spec=spec_of(**learner)).sent.keys() == {"learner.py", "network.py"}
    assert by_pattern or name in next(study.notes())


def test_a_listed_link_does_not_copy_data_or_files_outside_of_the_project(project):
    write(project, {"data/one.yaml": "age: 40", "../outside.yaml": "a: 1"})
    (project / "a.yaml").symlink_to("data/one.yaml")
    (project / "b.yaml").symlink_to("../outside.yaml")
    for files in (["a.yaml", "b.yaml"], ["*.yaml"]):
        assert not frozen(project, files=files).kept.settings
        assert select(project, spec=spec_of(files=files)).sent.keys() == {"learner.py", "network.py"}


@pytest.mark.parametrize("entry", ["../a.yaml", "/etc/passwd", "conf/../../a", ".env", ""])
def test_only_files_of_the_project_can_be_listed(entry):
    with pytest.raises(SpecError, match="a path in the project"):
        spec_of(files=[entry])


def test_a_misspelt_entry_is_named(project):
    assert "nte.yaml (in learner.files, but not found)" in next(frozen(project, files=["nte.yaml"]).notes())


def test_an_imported_module_is_kept_although_git_ignores_it(project):
    write(project, {".gitignore": "network.py"})
    assert "network.py" in frozen(project).kept.files


def test_a_folder_of_images_is_not_searched_but_its_imported_module_is_kept(project):
    write(project, {f"images/{number}.png": "" for number in range(400)})
    write(project, {"network.py": "import images.load", "images/load.py": "", "images/net.yaml": ""})
    study = frozen(project, files=["images/*.yaml"])
    assert (list(study.kept.contents), study.unlisted) == (["images/load.py", "learner.py", "network.py"], [])
    assert list(study.notes()) == ["note: the run keeps no copy of images (too many files)"]


def test_only_files_that_could_belong_to_the_model_are_watched(project):
    wanted = {"mean.npy": "1", "net.yaml": "a: 1", "vocabulary.txt": "x" * 200_000}
    data = {"a.npy": "1", "data/b.yaml": "", "rows.json": ROWS, "large.npy": "1" * 200_000, "README.md": ""}
    write(project, wanted | data | {f"letters/{number}.txt": "" for number in range(11)})
    assert frozen(project, parameters={"train": "a.npy", "net": "net.yaml"}).unlisted == list(wanted)


def test_a_controller_keeps_the_modules_and_settings_of_a_mounted_config_map(tmp_path):
    files = {"learner.py": "", "small.py": "", "net.yaml": "a: 1"}
    write(tmp_path / "..2027_01_05", files)
    (tmp_path / "..data").symlink_to("..2027_01_05")
    for name in files:
        (tmp_path / name).symlink_to(f"..data/{name}")
    code, notes = kept_from(spec_of(), [tmp_path])
    assert (code.contents.keys(), notes) == (files.keys(), [])


def test_a_module_with_a_secret_runs_frozen_but_is_not_kept(project):
    write(project, {"network.py": "PASSWORD = 'hunter22'"})
    study = frozen(project)
    assert (list(study.files), study.kept.contents) == (["learner.py", "network.py"], {})
    assert "network.py may contain a key or password" in next(study.notes())


def test_the_settings_files_beside_a_script_are_named_until_they_are_listed(project):
    write(project, {"net.yaml": "a: 1", "requirements.txt": "torch", "rows.json": ROWS})
    command = ["python", "learner.py"]
    assert list(frozen(project, command=command).notes()) == [
        "note: the run keeps no copy of net.yaml; list those that the model needs in learner.files"
    ]
    assert not list(frozen(project, command=command, files=["net.yaml"]).notes())


@pytest.mark.parametrize(
    ("first_line", "edited", "counts"),
    [
        ("", "network.py", True),
        ("", "plot.py", False),
        ("", "notes.yaml", False),
        ("importlib.import_module(name)", "plot.py", True),
        ("importlib.import_module('plot')", "plot.py", True),
        ("importlib.import_module('pl' + 'ot')", "plot.py", True),
        ("importlib.import_module('torch.nn')", "plot.py", False),
    ],
)
def test_the_digest_changes_with_the_files_that_can_affect_the_result(project, first_line, edited, counts):
    write(project, {"learner.py": f"{first_line}\nimport network"})
    before = frozen(project).digest
    write(project, {edited: "a = 1"})
    assert (frozen(project).digest != before) == counts


def test_the_digest_changes_with_the_spec_and_a_listed_file_but_not_with_the_folder(project):
    write(project, {"net.yaml": "a: 1"})
    before = frozen(project, files=["net.yaml"]).digest
    project = project.rename(project.with_name("moved"))
    assert frozen(project, files=["net.yaml"]).digest == before
    assert frozen(project, files=["net.yaml"], parameters={"a": "1"}).digest != before
    write(project, {"net.yaml": "a: 2"})
    assert frozen(project, files=["net.yaml"]).digest != before


def test_the_digest_changes_with_a_listed_module_that_nothing_imports(project):
    write(project, {"config.py": "STEP = 1"})
    before = frozen(project, files=["config.py"]).digest
    write(project, {"config.py": "STEP = 10"})
    assert frozen(project, files=["config.py"]).digest != before


def test_the_digest_changes_with_any_text_in_embedded_code(project):
    one, other = ({"learner.py": f"RUN_ID = '{number:032x}'".encode()} for number in (1, 2))
    assert Study.freeze(spec_of(), [project], one).digest != Study.freeze(spec_of(), [project], other).digest


def test_an_overlay_has_the_frozen_files_and_links_and_returns_what_was_created(project):
    write(project, {"data/rows.csv": "1", "../shared/rows.csv": "2"})
    with overlay({"learner.py": b"frozen"}, project, pytest.fail) as folder:
        write(project, {"learner.py": "edited"})
        assert (folder / "learner.py").read_text() == "frozen"
        assert (folder / "data/rows.csv").resolve() == project / "data/rows.csv"
        assert (folder.parent / "shared/rows.csv").read_text() == "2"
        write(folder, {"saved/model.pt": "3", "../log.txt": "4"})
    assert not folder.exists()
    names = ("learner.py", "data/rows.csv", "saved/model.pt", "../log.txt")
    assert [Path(project, name).read_text() for name in names] == ["edited", "1", "3", "4"]
