"""`metisfl new`, as its users type it. tests/integration/local/test_new.py runs what it writes."""

import runpy
import sys
from collections.abc import Iterable
from importlib.util import find_spec
from pathlib import Path
from typing import Any

import numpy as np
import pandas as pd
import pytest
from click.testing import CliRunner, Result

from metisfl.spec import FederationFile, FederationSpec
from metisfl_cli.learners import learners_of
from metisfl_cli.main import main
from metisfl_learner.image_sets.split import persons_of
from metisfl_learner.tasks.local import local_context
from tests.support.bursts import add_burst
from tests.unit.cli.learners.commands import new

FRAMEWORKS = ["jax", "keras", "sklearn", "torch", "transformers"]


@pytest.fixture(autouse=True)
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.chdir(tmp_path)
    return tmp_path


@pytest.mark.parametrize(
    ("stems", "labels"),
    [
        (["東京病院", "Больница"], {"site1": "東京病院", "site2": "Больница"}),
        (["Zürich", "Łódź"], {"zurich": "Zürich", "odz": "Łódź"}),
        (["North", "South"], {}),
    ],
)
def test_sites_keep_the_names_that_their_groups_cannot_spell(stems: list[str], labels: dict[str, str]) -> None:
    random = np.random.default_rng(0)
    for stem in stems:
        pd.DataFrame(random.normal(size=(200, 2)), columns=["x", "y"]).to_csv(f"{stem}.csv", index=False)
    result = new("p", "--data", f"{stems[0]}.csv", "--data", f"{stems[1]}.csv", "--target", "y")
    assert result.exit_code == 0, result.output
    assert FederationFile.read(Path("p/federation.yaml")).checked().spec.group_labels == labels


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


@pytest.mark.parametrize("framework", FRAMEWORKS)
def test_the_spec_has_a_seed_and_the_accepted_faults(framework: str) -> None:
    assert new("mine", "--framework", framework, "--accept", "UnitsDiffer").exit_code == 0
    assert (new_spec().training.seed, new_spec().accept) == (0, ["UnitsDiffer"])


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


def add_images(folders: str) -> None:
    for name in folders.split():
        Path("photos", name).mkdir(parents=True)
        Path("photos", name, "1.pgm").write_bytes(b"P5 1 1 255\n\0")


def test_the_folders_train_and_test_are_not_classes(folder: Path) -> None:
    add_images("train/ant train/bee test/ant test/bee")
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
        ("strain-a strain-a/day1 strain-a/day2 strain-b", "classes: strain-a, strain-b"),
        ("north/cat north/dog south/cat south/dog", "north cannot be a class, because its images are all in further"),
        ("train test1", "train must have one subfolder for each class"),
    ],
)
def test_the_classes_are_found_in_the_layouts_of_public_data_sets(folders: str, told: str) -> None:
    add_images(folders)
    assert told in new("mine", "--data", "photos").output


def test_the_pattern_of_persons_is_tried_and_becomes_a_parameter() -> None:
    add_images("ill/p1 ill/p2 well/p1")
    assert "of 2 persons, such as 'p1' in ill/p1/1.pgm" in new("mine", "--data", "photos", "--person", r"p\d").output
    assert FederationFile.read(Path("mine/federation.yaml")).checked().spec.learner.parameters["person"] == r"p\d"
    assert "finds no person in ill/p2/1.pgm" in new("other", "--data", "photos", "--person", "p1").output
    assert "the same person in all images" in new("other", "--data", "photos", "--person", "/p*").output
    assert "not a regular expression" in new("other", "--data", "photos", "--person", "*").output
    assert "needs a folder of images" in new("other", "--pretrained").output


def add_files(paths: Iterable[str]) -> None:
    for path in paths:
        Path("photos", path).parent.mkdir(parents=True, exist_ok=True)
        Path("photos", path).write_bytes(b"P5 1 1 255\n\0")


@pytest.mark.parametrize(
    "form", ["Patient{person}_{shot}", "{shot}_scan_sub-{person:03}", "case {person}/{shot}", "{person}_{shot}"]
)
def test_persons_are_found_in_the_names_of_images(form: str) -> None:
    owners = {
        f"{'ill' if person % 2 else 'well'}/{form.format(person=person, shot=shot)}.pgm": person
        for person in range(24)
        for shot in range(3)
    }
    add_files(owners)
    assert "of 24 persons" in new("mine", "--data", "photos").output
    found = persons_of([Path(path) for path in owners], Path(), new_spec().learner.parameters["person"])
    assert len({(owners[str(file)], person) for file, person in found.items()}) == 24


@pytest.mark.parametrize(
    "paths",
    [
        [f"{kind}/{number}_{kind}.pgm" for kind in ("ant", "bee") for number in range(30)],
        [f"{kind}/patient{kind}{number}.pgm" for kind in (1, 2) for number in range(30)],
        [f"kind{kind}/{kind}_{number}.pgm" for kind in range(25) for number in range(3)],
        [f"{face}/subject{face}_{number}.pgm" for face in range(12) for number in range(3)],
        [f"{kind}/2024_{number}.pgm" for kind in ("ant", "bee") for number in range(30)],
    ],
    ids=["a counter", "one image each", "the class's number", "persons are the classes", "a year"],
)
def test_other_numbers_in_names_are_no_persons(paths: list[str]) -> None:
    add_files(paths)
    assert new("mine", "--data", "photos").exit_code == 0
    assert "person" not in new_spec().learner.parameters


@pytest.mark.parametrize(
    ("persons", "others", "told"), [(12, ["0/x.pgm"], "only 24 of 25 images"), (4, [], "too few to hold any out")]
)
def test_persons_of_images_that_cannot_be_used_need_a_choice(persons: int, others: list[str], told: str) -> None:
    add_files([*(f"{each % 2}/patient{each}_{shot}.pgm" for each in range(persons) for shot in range(2)), *others])
    refused = new("mine", "--data", "photos")
    assert (refused.exit_code, told in refused.output, Path("mine").exists()) == (1, True, False)
    assert "--person" not in new("mine", "--data", "photos", "--no-person").output
    assert "person" not in new_spec().learner.parameters


def test_near_duplicates_are_counted_and_only_then_become_a_parameter(monkeypatch: pytest.MonkeyPatch) -> None:
    def parameters(project: str) -> dict[str, str]:
        return FederationFile.read(Path(project, "federation.yaml")).checked().spec.learner.parameters

    for scene in range(6):
        add_burst(Path("photos", str(scene % 2)), scene, shots=1)
    assert "near-duplicates" not in new("single", "--data", "photos").output
    assert "nearDuplicates" not in parameters("single")

    add_burst(Path("photos/0"), 0)
    told = new("burst", "--data", "photos").output
    assert "4 of 9 images have near-duplicates, such as 0/0_0.jpg and 0/0_1.png" in told
    assert parameters("burst")["nearDuplicates"] == "together"
    assert "near-duplicates" not in new("persons", "--data", "photos", "--person", r"\d_").output
    assert "nearDuplicates" not in parameters("persons")

    add_burst(Path("photos/1"), 7, shots=12)
    assert "12 of 21 images look almost the same as much of their class" in new("video", "--data", "photos").output

    monkeypatch.setattr("metisfl_cli.projects.images._COMPARED_FILES", 11)
    monkeypatch.setattr("metisfl_cli.projects.images._NEIGHBOURS", 4)
    assert "of the 12 images that were compared have near-duplicates" in new("sample", "--data", "photos").output


def test_images_of_16_bits_are_noticed_before_the_first_run() -> None:
    add_images("ill well")
    Path("photos/ill/1.pgm").write_bytes(b"P5 1 1 65535\n\0\0")
    assert "load_image in learner.py cannot read 1 of the 2 images" in new("mine", "--data", "photos").output


def test_a_pretrained_network_is_recommended_only_for_large_images() -> None:
    add_images("ant bee")
    assert "--pretrained" not in new("small", "--data", "photos").output
    Path("photos/ant/1.pgm").write_bytes(b"P5 99 99 255\n" + bytes(99 * 99))
    assert "add --pretrained" in new("large", "--data", "photos").output


def test_each_folder_becomes_a_site_and_skipped_files_are_counted(folder: Path) -> None:
    add_images("North/cat North/dog South/cat South/ant")
    Path("photos/South/fox").mkdir()
    Path("photos/South/fox/1.heic").touch()
    told = new("mine", "--data", "photos/North", "--data", "photos/South").output
    assert "skipped 1 file (1 .heic)" in told
    assert "no image that Pillow can read: fox" in told
    assert 'CLASSES = [\n    "ant",\n    "cat",\n    "dog",\n]' in Path("mine/learner.py").read_text()
    groups = FederationFile.read(Path("mine/federation.yaml")).checked().spec.learner_groups
    assert [(each.name, each.size, each.parameters) for each in groups] == [
        (name.lower(), 1, {"data": str(folder / "photos" / name)}) for name in ("North", "South")
    ]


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
            shades.update(image[0, 0, 0].item() for image, _ in given[side])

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
    return new("mine", "--data", "rows.csv", "--target", "ill", "--no-time")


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


@pytest.mark.parametrize("count", [4, 7, 18, 32])
def test_a_few_persons_are_held_out_whole_without_a_warning(count: int) -> None:
    assert new_from("subject", (row // 20 for row in range(20 * count))).exit_code == 0
    held_out = float(Path("mine/learner.py").read_text().partition("held_out=")[2][:3])
    contexts = [
        local_context(terms, {}) for terms in learners_of(FederationFile.read(Path("mine/federation.yaml")).checked())
    ]
    tables = [context.table("rows.csv", held_out=held_out, divide=True) for context in contexts]
    assert all(len(table.train.y) > 0 == len(table.train.y) % 20 == len(table.test.y) % 20 for table in tables)
    assert any(len(table.test.y) for table in tables)
    min_count = FederationFile.read(Path("mine/federation.yaml")).checked().spec.table.min_count
    assert min_count == min(11, *(len(table.train.y) // 20 for table in tables))
    assert not any(context.warnings.latest for context in contexts)


@pytest.mark.parametrize(("rare", "common", "order"), [("died", "lived", ["lived", "died"]), ("0", "1", ["0", "1"])])
def test_a_rare_class_becomes_the_positive_one(rare: str, common: str, order: list[str]) -> None:
    Path("rows.csv").write_text("age,end\n" + "".join(f"{age}.5,{common if age % 9 else rare}\n" for age in range(99)))
    assert f"the second class, '{order[1]}'" in new("mine", "--data", "rows.csv", "--target", "end").output
    assert declared_columns()["end"] == order


@pytest.mark.parametrize(
    ("heading", "persons"), [("ward_id", [*range(18)] * 10), ("subject", ["", *range(91), *range(91)])]
)
def test_persons_that_cannot_be_held_out_are_noted(heading: str, persons: list[object]) -> None:
    said = new_from(heading, persons).output
    assert "the metrics will be too good for new persons" in said
    assert f"--person {heading}." in said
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


def declared_columns() -> dict[str, list[str] | None]:
    table = FederationFile.read(Path("mine/federation.yaml")).checked().spec.table
    return {column.name: column.values for column in table.columns}


@pytest.mark.parametrize(
    ("count", "options", "told", "is_category"),
    [
        (26, [], "task: regression, which predicts 'kind' as a number; if its values stand for classes", False),
        (26, ["--task", "classification"], "task: classification of 'kind'\nclasses: 1, 2, 3,", True),
        (5, [], "task: classification of 'kind'; if its values are amounts, use --task regression", True),
        (5, ["--task", "regression"], "task: regression, which predicts 'kind' as a number\n", False),
    ],
)
def test_the_task_is_printed_and_can_be_chosen(count: int, options: list[str], told: str, is_category: bool) -> None:
    pd.DataFrame({"a": np.arange(300) / 7, "kind": np.arange(300) % count + 1}).to_csv("rows.csv", index=False)
    assert told in new("mine", "--data", "rows.csv", "--target", "kind", *options).output
    assert declared_columns()["kind"] == ([str(each + 1) for each in range(count)] if is_category else None)


def write_site(name: str, rows: int, **columns: list[object]) -> None:
    Path(name).mkdir()
    cells = {"age": np.arange(rows) + 0.5} | {key: np.resize(values, rows) for key, values in columns.items()}
    for target in cells.keys() & {"ill", "diagnosis"}:  # No input may repeat it.
        np.random.default_rng(0).shuffle(cells[target])
    pd.DataFrame(cells).to_csv(f"{name}/rows.csv", index=False)


def test_each_table_becomes_a_site_and_the_declaration_fits_all() -> None:
    north = {"births": [0, 1], "stage": [1, 2, 3], "ward": [""], "sex": ["m", "f"], "dose": [0.5, 1.5]}
    write_site("north", 200, **north, diagnosis=["cold", "flu"])
    south = {"Births": [0, 1, 4], "stage": ["1", "2", "3a"], "ward": ["A", "B"], "sex": ["male", "female"]}
    write_site("south", 100, **south, diagnosis=["Cold", "asthma"])
    result = new("mine", "--data", "north/rows.csv", "--data", "south/rows.csv", "--target", "diagnosis")
    assert result.exit_code == 0, result.output
    assert declared_columns() == {
        "age": None,
        "births": None,
        "stage": ["1", "2", "3", "3a"],
        "ward": ["A", "B"],
        "sex": ["f", "female", "m", "male"],
        "dose": None,
        "diagnosis": ["asthma", "cold", "flu"],
    }
    (note,) = (line for line in result.output.splitlines() if "column 'dose' is not there" in line)
    assert "south/rows.csv" in note
    assert "column 'sex' has f, m in one file, and female, male in another" in result.output
    learners = learners_of(FederationFile.read(Path("mine/federation.yaml")).checked())
    tables = {each.learner_id: local_context(each, {}).table(each.parameters["data"], divide=True) for each in learners}
    assert {name: len(table.frame) for name, table in tables.items()} == {"north-0": 200, "south-0": 100}


def test_other_spellings_get_one_note_and_a_sites_own_codes_get_none() -> None:
    write_site("a", 60, district=["005", "006"], ward=["W8", "W9"], sex=["f", "m"], ill=["no", "yes"])
    write_site("b", 60, district=["019", "020"], ward=["W10", "W11"], sex=["female", "male"], ill=["no", "yes"])
    write_site("c", 60, district=["028", "029"], ward=["W20", "W21"], sex=["man", "woman"], ill=["no", "yes"])
    result = new("mine", "--data", "a/rows.csv", "--data", "b/rows.csv", "--data", "c/rows.csv", "--target", "ill")
    assert result.exit_code == 0, result.output
    (note,) = (line for line in result.output.splitlines() if "one spelling" in line)
    assert "'sex' has f, m in one file, and female, male in another, and man, woman in another." in note


@pytest.mark.parametrize(("south", "person"), [({"patient_id": list(range(60))}, "patient_id"), ({}, None)])
def test_persons_are_held_out_together_if_each_site_names_them(south: dict[str, Any], person: str | None) -> None:
    write_site("north", 200, patient_id=list(range(100)), ill=[0, 1])
    write_site("south", 60, **south, ill=[0, 1])
    options = ["--data", "south/rows.csv", "--data", "north/rows.csv", "--target", "ill"]
    if person is None:
        refused = new("mine", *options)
        assert refused.exit_code == 1
        assert "the persons of column 'patient_id' cannot be held out" in refused.output
        options.append("--no-person")
    assert new("mine", *options).exit_code == 0
    assert new_spec().table.person == person


def test_a_category_of_another_site_is_to_be_declared_and_needs_no_traceback(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sys, "path", [*sys.path])
    write_site("north", 100, diagnosis=["cold", "flu"])
    write_site("south", 100, diagnosis=["cold", "asthma"])
    assert new("mine", "--data", "north/rows.csv", "--target", "diagnosis").exit_code == 0
    Path("mine/reader.py").write_text(
        "from metisfl_learner import Learner\n"
        "class Reader(Learner):\n"
        "    train = evaluate = initial_weights = None\n"
        "    def __init__(self, context):\n"
        "        context.table('south/rows.csv')\n"
    )
    result = CliRunner().invoke(main, ["check", "mine", "--set", "learner.entrypoint=reader:Reader"])
    sys.modules.pop("reader", None)
    assert "add it to the column's values in spec.table" in result.output
    assert "Traceback" not in result.output


@pytest.mark.parametrize(
    ("paths", "told"),
    [(["north", "north/rows.csv"], "only tables, or only folders"), (["north"] * 2, "same path twice")],
)
def test_sites_must_have_different_data_of_one_kind(paths: list[str], told: str) -> None:
    write_site("north", 10)
    assert told in new("mine", "--data", paths[0], "--data", paths[1]).output


TIMES = pd.Series(pd.date_range("2020-01-01", periods=600, freq="29h"))


def new_spec() -> FederationSpec:
    return FederationFile.read(Path("mine/federation.yaml")).checked().spec


def hours_of_learners() -> dict[str, list[int]]:
    """The hour of each row that a learner reads."""
    hours = {}
    for terms in learners_of(FederationFile.read(Path("mine/federation.yaml")).checked()):
        frame = local_context(terms, {}).table(terms.parameters["data"]).frame
        hours[terms.learner_id] = list(map(int, frame["seen_hour"]))
    return hours


@pytest.mark.parametrize(
    ("times", "parts"),
    [
        (TIMES, ["Hour", "Weekday", "Month", "Year"]),
        (TIMES.dt.date, ["Weekday", "Month", "Year"]),
        (TIMES.dt.strftime("%d %B %Y"), ["Weekday", "Month", "Year"]),
        (pd.date_range("2020-12-01", periods=600, freq="5min"), ["Hour"]),
        (pd.date_range("2020-12-01", periods=1500, freq="h"), ["Hour", "Weekday"]),
        (pd.date_range("1950-01-01", periods=60, freq="200D"), ["Year"]),
    ],
)
def test_a_date_gets_the_parts_that_its_rows_can_teach(times: Iterable[object], parts: list[str]) -> None:
    assert "remove it if it is not known when you predict" in new_from("seen", times).output
    assert new_spec().table.columns[0].parts == parts


def test_each_site_gets_the_format_that_its_own_file_shows() -> None:
    forms = {"paris": "%d/%m/%Y %H:%M", "boston": "%m/%d/%Y %I:%M %p", "oslo": "%Y-%m-%dT%H:%M+01:00"}
    for site, form in forms.items():
        write_site(site, len(TIMES), seen=list(TIMES.dt.strftime(form)), ill=[0, 1])
    result = new("mine", "--target", "ill", *(f"--data={site}/rows.csv" for site in forms))
    assert result.exit_code == 0, result.output
    formats = [group.parameters.get("table.dates.seen") for group in new_spec().learner_groups]
    assert formats == ["DD/MM/YYYY", "MM/DD/YYYY", None]
    assert list(hours_of_learners().values()) == [list(TIMES.dt.hour)] * 3


@pytest.mark.parametrize(
    ("south", "advice"),
    [
        (TIMES[TIMES.dt.day <= 12].dt.strftime("%d/%m/%Y %H:%M"), "table.dates.seen=DD/MM/YYYY"),
        (TIMES.dt.tz_localize("Europe/Berlin", ambiguous=True, nonexistent="NaT").dropna(), None),
        (TIMES.dt.strftime("%Y-%m-%dT%H:%MZ"), "table.timezone=Europe/Berlin"),
    ],
)
def test_a_doubtful_date_is_left_out_with_advice_that_works(south: pd.Series, advice: str | None) -> None:
    write_site("north", len(TIMES), seen=list(TIMES.dt.strftime("%d/%m/%Y %H:%M")), ill=[0, 1])
    write_site("south", len(south), seen=list(map(str, south)), ill=[0, 1])
    options = ["--data", "north/rows.csv", "--data", "south/rows.csv", "--target", "ill"]
    told = new("first", *options).output
    assert ("south/rows.csv: column 'seen' is left out" in told) is (advice is not None)
    assert f"parameter {advice}" in told or advice is None

    assert new("mine", *options, *([f"-p{advice}"] if advice else [])).exit_code == 0
    assert hours_of_learners()["north-0"] == list(TIMES.dt.hour)


def test_a_site_without_times_of_day_is_named() -> None:
    write_site("north", len(TIMES), seen=list(TIMES), ill=[0, 1])
    write_site("south", len(TIMES), seen=list(TIMES.dt.date), ill=[0, 1])
    told = new("mine", "--data", "north/rows.csv", "--data", "south/rows.csv", "--target", "ill").output
    (note,) = (line for line in told.splitlines() if "no times of day" in line)
    assert "south/rows.csv" in note
    assert "north" not in note


@pytest.mark.parametrize("minutes", [60, 7])
def test_times_in_their_own_column_are_a_category_if_they_are_few(minutes: int) -> None:
    times = list(pd.date_range("2020-01-01", periods=600, freq=f"{minutes}min").strftime("%H:%M:%S"))
    write_site("north", len(times), time=times, ill=[0, 1])
    told = new("mine", "--data", "north/rows.csv", "--target", "ill").output
    is_hourly = minutes == 60
    assert declared_columns().get("time") == (sorted(set(times)) if is_hourly else None)
    assert ("write the date and any time in one column" in told) is not is_hourly


def test_dates_in_utc_share_one_note_whose_advice_covers_all() -> None:
    in_utc = list(TIMES.dt.strftime("%Y-%m-%dT%H:%MZ"))
    write_site("north", len(TIMES), booked=in_utc, seen=in_utc, ill=[0, 1])
    options = ["--data", "north/rows.csv", "--target", "ill"]
    assert new("first", *options).output.count("parameter table.timezone=Europe/Berlin") == 1
    new("mine", *options, "-p", "table.timezone=Europe/Berlin")
    assert {"booked", "seen"} <= declared_columns().keys()


def test_dates_in_both_day_orders_are_left_out() -> None:
    told = new_from("seen", ["25/01/2020", "26/01/2020", "01/27/2020"] * 100).output
    assert "most dates have the format DD/MM/YYYY, and '01/27/2020' has another" in told


@pytest.mark.parametrize(
    "cells", [["north"] * 100, [""] * 100, range(100)], ids=["one value", "no value", "row numbers"]
)
def test_a_table_without_an_input_is_refused(cells: Iterable[object]) -> None:
    pd.DataFrame({"review": cells, "mood": ["pleased", "angry"] * 50}).to_csv("rows.csv", index=False)
    result = new("mine", "--data", "rows.csv", "--target", "mood")
    assert result.exit_code == 1
    assert "column 'review' is left out" in result.output
    assert "can be an input of a model that predicts 'mood'" in result.output
    assert "--text COLUMN" in result.output
    assert not Path("mine").exists()


def test_a_table_without_a_value_in_its_target_is_refused() -> None:
    write_site("north", 100, ill=[""])
    assert "the target 'ill' has no values" in new("mine", "--data", "north/rows.csv", "--target", "ill").output
    assert not Path("mine").exists()


def test_a_wide_table_may_have_indicators() -> None:
    random = np.random.default_rng(0)
    frame = pd.DataFrame(random.normal(size=(60, 600))).add_prefix("x")
    frame = frame.assign(common=np.arange(60) % 2, rare=[1, 1, *[0] * 58], ill=np.arange(60) // 30)
    frame.to_csv("wide.csv", index=False)
    result = new("mine", "--data", "wide.csv", "--target", "ill")
    assert result.exit_code == 0, result.output
    assert "Note" not in result.output


def test_a_column_that_only_names_the_site_is_left_out() -> None:
    write_site("north", 100, town=["Oslo"], code=[1], smokes=[0], ill=[0, 1])
    write_site("south", 100, town=["Rome"], code=[2], smokes=[0, 1], ill=[0, 1])
    told = new("mine", "--data", "north/rows.csv", "--data", "south/rows.csv", "--target", "ill").output
    assert list(declared_columns()) == ["age", "smokes", "ill"]
    assert "column 'code' is left out" in told
    assert "town" not in told
    assert "Oslo" not in told


def test_notes_of_one_kind_are_summed_up() -> None:
    rare = {f"sign{number}": ["odd", *["usual"] * 99] for number in range(20)}
    codes = {f"code{number}": [f"c{row % (60 + number)}" for row in range(100)] for number in range(7)}
    write_site("north", 100, **rare, **codes, ill=list(np.random.default_rng(0).integers(2, size=100)))
    told = new("mine", "--data", "north/rows.csv", "--target", "ill").output
    second, first = (line for line in told.splitlines() if line.startswith("Note: "))
    assert all(f"'{name}'" in first for name in rare)
    assert all(f"'{name}'" in second for name in codes)
    assert "For example, 'code0': it has 60 different values" in second


def test_no_project_is_written_for_a_table_that_cannot_be_declared() -> None:
    Path("rows.csv").write_text(f"{'x' * 1000},ill\n" + "".join(f"{row / 7},{row % 2}\n" for row in range(40)))
    result = new("mine", "--data", "rows.csv", "--target", "ill")
    assert result.exit_code == 1
    assert "rows.csv cannot be declared: table.columns.0.name" in result.stderr
    assert not Path("mine").exists()
