"""`metisfl new` uses free text only if the user asks for it, or if a table has no other input."""

from pathlib import Path

import pytest

from metisfl.spec import FederationFile
from tests.support.tickets import tickets
from tests.unit.cli.learners.commands import new


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def project(frame, *options, person="--no-person"):
    """Return the type of each declared input, and what the command says."""
    frame.to_json("rows.jsonl", orient="records", lines=True)
    result = new("mine", "--data", "rows.jsonl", "--target", "team", *options, *person.split())
    assert result.exit_code == 0, result.output
    table = FederationFile.read(Path("mine/federation.yaml")).checked().spec.table
    return {column.name: column.type for column in table.columns if column.name != "team"}, result.output


def test_texts_beside_other_inputs_are_only_suggested():
    types, told = project(tickets(200), person="")
    assert types == {"amount": "Number"}
    assert "--text COLUMN" in told
    assert "rare word" not in told


@pytest.mark.parametrize(
    ("columns", "options", "expected"),
    [
        (["message", "team"], (), {"message": "Text"}),
        (["message", "amount", "team"], ("--text", "Message"), {"message": "Text", "amount": "Number"}),
    ],
    ids=["the only input", "named"],
)
def test_a_project_with_texts_has_none_of_their_words_and_says_what_its_model_shows(columns, options, expected):
    types, told = project(tickets(200)[columns], *options)
    assert types == expected
    assert told.count("which words a site has in at least 3 texts") == 1
    assert not [file for file in Path("mine").iterdir() if "courier" in file.read_text()]


def test_keys_with_lists_or_objects_are_left_out():
    frame = tickets(200).assign(tags=[["mail", "new"]] * 200, sender=[{"id": row} for row in range(200)])
    types, told = project(frame.drop(columns="amount"))
    assert types == {"message": "Text"}
    assert "'tags'" in told
    assert "has lists or objects" in told


def test_the_subject_of_a_message_is_no_person():
    subjects = [f"Where is my order {row // 2}" for row in range(400)]
    frame = tickets(400).assign(subject=subjects, customer_id=[row // 4 for row in range(400)])
    frame.to_csv("rows.csv", index=False)
    told = new("mine", "--data", "rows.csv", "--target", "team", "--text", "message").output
    assert "rows with the same 'customer_id' are held out together" in told
    assert "'subject' is left out, because it has free text" in told
    assert "as in --person customer_id" in told
    assert not Path("mine").exists()

    project(frame, "--text", "message", person="--person customer_id")
    assert FederationFile.read(Path("mine/federation.yaml")).checked().spec.table.person == "customer_id"


@pytest.mark.parametrize("options", [(), ("--text", "message"), ("--pretrained", "./encoder")])
def test_the_user_must_say_who_the_texts_are_about(options):
    tickets(200)[["message", "team"]].to_csv("rows.csv", index=False)
    result = new("mine", "--data", "rows.csv", "--target", "team", *options)
    assert result.exit_code == 2
    assert "--person COLUMN" in result.output
    assert "--no-person" in result.output
    assert not Path("mine").exists()


def test_a_short_text_is_no_summary():
    frame = tickets(200)[["message", "team"]]
    frame.loc[[5, 199], "message"] = ["Average", "Total"]
    assert project(frame)[0] == {"message": "Text"}


def test_a_csv_file_may_begin_with_a_text_that_has_control_characters():
    frame = tickets(200)[["message", "team"]]
    frame.loc[0, "message"] = "my parcel is laet\b\b\bate\x07"
    frame.to_csv("rows.csv", index=False)
    result = new("mine", "--data", "rows.csv", "--target", "team", "--no-person")
    assert result.exit_code == 0, result.output


def test_texts_without_spaces_are_found():
    frame = tickets(200).assign(message=[f"我的包裹已经晚了{day}天还没有送到" for day in range(200)])
    assert project(frame[["message", "team"]])[0] == {"message": "Text"}


def test_short_descriptions_stay_a_category_and_get_the_advice():
    frame = tickets(400).assign(message=["late parcel" if row % 3 == 0 else f"lost item{row}" for row in range(400)])
    types, told = project(frame)
    assert types["message"] == "Category"
    assert "--text COLUMN" in told


@pytest.mark.parametrize(
    ("options", "message"),
    [
        (("--text", "body"), "there is no column 'body'"),
        (("--text", "team"), "--text must name other columns"),
    ],
)
def test_a_wrong_column_is_refused(options, message):
    tickets(100).to_csv("rows.csv", index=False)
    assert message in new("mine", "--data", "rows.csv", "--target", "team", *options).output
    assert not Path("mine").exists()
