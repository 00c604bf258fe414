"""Parameters that name files beside the Federation file."""

from pathlib import Path

import pytest
import yaml

from metisfl.spec import parse_federation
from metisfl_driver.local.inputs.data_paths import with_data_paths
from tests.support.local_samples import YAML


@pytest.fixture
def beside(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A folder with data; the working folder has some too."""
    for folder, name in (("file", "wine.csv"), ("file", "both.csv"), ("file", "data"), ("work", "both.csv")):
        (tmp_path / folder).mkdir(exist_ok=True)
        (tmp_path / folder / name).touch()
    (tmp_path / "file" / "my data").touch()
    monkeypatch.chdir(tmp_path / "work")
    return tmp_path / "file"


@pytest.mark.parametrize(
    ("value", "found"),
    [
        ("wine.csv", True),
        ("./wine.csv", True),
        ("my data", True),
        ("both.csv", False),  # the working folder comes first
        ("data", False),  # may be text
        ("missing.csv", False),
        ("0.5", False),
        ("", False),
        ("a\0.b", False),
        ("x." * 500, False),
        ("s3://bucket/wine.csv", False),
    ],
)
def test_only_a_path_that_is_there_and_not_here_is_completed(value: str, found: bool, beside: Path) -> None:
    document = yaml.safe_load(YAML)
    document["spec"]["learner"]["parameters"] = {"data": value}
    document["spec"]["learnerGroups"][0]["parameters"] = {"data": value}
    spec = with_data_paths(parse_federation(document), beside).spec
    expected = {"data": f"{beside}/{value}" if found else value}
    assert spec.learner.parameters == expected
    assert [group.parameters for group in spec.learner_groups] == [expected, {}]


def test_a_federation_without_parameters_stays_as_it_is(beside: Path) -> None:
    document = yaml.safe_load(YAML)
    document["spec"]["learner"].pop("parameters", None)
    federation = parse_federation(document)
    assert with_data_paths(federation, beside) == federation
    assert "parameters" not in with_data_paths(federation, beside).model_dump(exclude_unset=True)["spec"]["learner"]
