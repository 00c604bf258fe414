"""`metisfl new`, as its users type it. tests/integration/local/test_new.py runs what it writes."""

from __future__ import annotations

import runpy
from collections.abc import Iterable
from importlib.util import find_spec
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner, Result

from metisfl.spec import FederationFile
from metisfl_cli.learners import learners_of
from metisfl_cli.main import main
from metisfl_learner.tasks.local import local_context

FRAMEWORKS = ["jax", "keras", "sklearn", "torch", "transformers"]


def new(*arguments: str) -> Result:
    result = CliRunner().invoke(main, ["new", *arguments])
    assert result.exception is None or isinstance(result.exception, SystemExit), result.exception
    return result


@pytest.fixture(autouse=True)
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.chdir(tmp_path)
    return tmp_path


@pytest.mark.parametrize("framework", FRAMEWORKS)
def test_three_files_are_written_and_valid(framework: str) -> None:
    result = new("it works", "--framework", framework)
    assert result.exit_code == 0, result.output
    assert "cd 'it works'\n  metisfl run . --output trained\n" in result.output
    assert sorted(file.name for file in Path("it works").iterdir()) == ["federation.yaml", "learner.py", "predict.py"]
    assert FederationFile.read(Path("it works/federation.yaml")).checked().metadata.name == "it-works"
    for file in Path("it works").glob("*.py"):
        compile(file.read_text(), file, "exec")


@pytest.mark.parametrize(
    ("folder_name", "name"),
    [
        ("Größe_2", "grosse-2"),
        ("123", "123"),
        ("no", "no"),
        ("1e3", "1e3"),
        ("研究", "my-federation"),
        ("a" * 39 + "-" + "b" * 60, None),
    ],
)
def test_the_folder_names_the_federation(folder_name: str, name: str | None) -> None:
    assert new(folder_name).exit_code == 0
    found = FederationFile.read(Path(folder_name) / "federation.yaml").checked()
    assert found.metadata.name == name or (name is None and folder_name.startswith(found.metadata.name))
    assert found.spec.learner.source_ref is not None
    assert found.spec.learner.source_ref.name == found.metadata.name


def test_files_that_are_there_stay_as_they_are() -> None:
    Path("mine").mkdir()
    Path("mine/learner.py").write_text("x = 1")
    result = new("mine")
    assert result.exit_code == 2
    assert "mine already has a learner.py; choose another folder" in result.output
    assert [file.name for file in Path("mine").iterdir()] == ["learner.py"]


def test_a_folder_that_cannot_be_made_is_named() -> None:
    Path("file").touch()
    result = new("file/mine")
    assert result.exit_code == 1
    assert "cannot write to file/mine: Not a directory" in result.output


def test_a_framework_that_is_not_installed_is_named(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("metisfl.host.extras.find_spec", lambda name: None if name == "torch" else find_spec(name))
    assert "pip install '.[torch]'" in new("mine").output


def test_the_folders_train_and_test_are_not_classes(folder: Path) -> None:
    for name in ("train/ant", "train/bee", "test/ant", "test/bee"):
        Path("photos", name).mkdir(parents=True)
    assert "classes: ant, bee\n" in new("mine", "--data", "photos").output
    spec = FederationFile.read(Path("mine/federation.yaml")).checked().spec
    assert spec.learner.parameters == {"data": str(folder / "photos" / "train")}
    assert "one subfolder for each class" in new("other", "--data", "photos/train/ant").output


@pytest.mark.parametrize(
    ("folders", "told"),
    [
        ("seg_train/seg_train/sea seg_train/seg_train/street seg_test/seg_test/sea seg_pred", "classes: sea, street"),
        ("flowers/rose flowers/tulip __MACOSX/flowers", "classes: rose, tulip"),
        ("bus train valley", "classes: bus, train, valley"),
        ("strain-a/day1 strain-a/day2 strain-b/day1", "classes: strain-a, strain-b"),
        ("train test1", "train must have one subfolder for each class"),
    ],
)
def test_the_classes_are_found_in_the_layouts_of_public_data_sets(folders: str, told: str) -> None:
    for name in folders.split():
        Path("photos", name).mkdir(parents=True)
    assert told in new("mine", "--data", "photos").output


@pytest.mark.slow
def test_no_held_out_image_was_trained_on_as_a_copy_or_before_others_were_added(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    from PIL import Image

    def add_twice(shades: range) -> None:
        for shade in shades:
            Path(f"photos/{shade % 2}").mkdir(parents=True, exist_ok=True)
            for name in (shade, f"copy of {shade}"):
                Image.new("L", (4, 4), shade).save(f"photos/{shade % 2}/{name}.bmp")

    seen: dict[str, set[float]] = {"train": set(), "test": set()}

    def record(*_: object, **given: Any) -> None:
        for side, shades in seen.items():
            shades.update(given[side][0][:, 0, 0, 0].tolist())

    monkeypatch.setattr("metisfl_learner.adapters.torch.TorchLearner.__init__", record)
    add_twice(range(90))
    assert new("mine", "--data", "photos").exit_code == 0
    learner = runpy.run_path("mine/learner.py")["MyLearner"]
    for added in (range(0), range(90, 100)):
        add_twice(added)
        for terms in learners_of(FederationFile.read(Path("mine/federation.yaml")).checked()):
            learner(local_context(terms, {}))
    assert len(seen["train"]) + len(seen["test"]) == len(seen["train"] | seen["test"]) == 100
    assert 8 < len(seen["test"]) < 32


def new_from(heading: str, cells: Iterable[object]) -> Result:
    """A table with these cells, a column `row` that is a half more than their position, and a target."""
    lines = [f"{cell},{row}.5,{row % 2}\n" for row, cell in enumerate(cells)]
    Path("rows.csv").write_text(f"{heading},row,ill\n" + "".join(lines))
    return new("mine", "--data", "rows.csv", "--target", "ill")


def test_codes_of_which_most_look_like_numbers_are_left_out() -> None:
    result = new_from("ticket", (7 * row if row % 4 else f"PC {row}" for row in range(200)))
    assert result.exit_code == 0, result.output
    assert "column 'ticket' is left out" in result.output


def test_no_project_is_written_whose_table_the_learners_would_refuse() -> None:
    result = new_from("dose", [*range(100), "refused", *range(100)])
    assert result.exit_code == 1
    assert "table.missing.dose=refused" in result.output
    assert not Path("mine").exists()


@pytest.mark.parametrize("heading", ["id", "patient_nbr", "subject#"])
def test_the_rows_of_a_person_stay_at_one_learner_and_on_one_side(heading: str) -> None:
    assert new_from(f"ward_id,{heading}", (f"{row % 5},{row // 3}" for row in range(900))).exit_code == 0
    learners = learners_of(FederationFile.read(Path("mine/federation.yaml")).checked())
    tables = [local_context(terms, {}).table("rows.csv", divide=True) for terms in learners]
    assert sorted(person for table in tables for person in set(table.frame["row"] // 3)) == list(range(300))
    assert all(len(table.train.y) % 3 == len(table.test.y) % 3 == 0 for table in tables)


@pytest.mark.parametrize("persons", [[*range(18)] * 10, ["", *range(90), *range(90)]])
def test_persons_that_cannot_be_held_out_are_noted(persons: list[object]) -> None:
    assert "the metrics will be too good for new persons" in new_from("subject", persons).output
    assert "person:" not in Path("mine/federation.yaml").read_text()


def test_a_table_needs_its_target() -> None:
    Path("rows.csv").write_text("age,ill\n" + "".join(f"{age}.5,{age % 2}\n" for age in range(40)))
    assert "--target; rows.csv has age, ill" in new("mine", "--data", "rows.csv").output
    assert not Path("mine").exists()


def test_the_learners_of_a_table_get_each_row_once() -> None:
    Path("rows.csv").write_text("age,ill\n" + "".join(f"{age}.5,{age % 2}\n" for age in range(900)))
    assert new("mine", "--data", "rows.csv", "--target", "ill").exit_code == 0
    learners = learners_of(FederationFile.read(Path("mine/federation.yaml")).checked())
    tables = [local_context(terms, {}).table("rows.csv", divide=True) for terms in learners]
    assert sorted(age for table in tables for age in table.frame["age"]) == [age + 0.5 for age in range(900)]
    assert all(200 < len(table.train.y) < 280 and 40 < len(table.test.y) < 80 for table in tables)
