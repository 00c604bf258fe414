"""A program that reads a publication of 0.5.0 or later finds the same files, fields and columns in today's."""

import csv
import json

import pytest

from tests.integration.released.archives import ARCHIVES
from tests.integration.released.machine import Machine
from tests.integration.released.release import since, unpacked


def fields_of(value, path=""):
    """The paths of all keys in a JSON value. The items of a list share one path."""
    found = {path}
    if isinstance(value, dict):
        for key, each in value.items():
            found |= fields_of(each, f"{path}.{key}")
    elif isinstance(value, list):
        for each in value:
            found |= fields_of(each, path)
    return found


def names_in(folder):
    """The files of a publication, with the fields of its JSON files and the columns of its CSV files."""
    found = {file.name for file in folder.iterdir()}
    for file in folder.glob("*.json"):
        found |= fields_of(json.loads(file.read_text()), file.name)
    for file in folder.glob("*.csv"):
        columns = next(csv.reader(file.read_text().splitlines()))
        found |= {f"{file.name}: {column}" for column in columns}
    return found


@pytest.mark.parametrize(
    ("run", "example"),
    [
        ("analyses/complete/run", "results.json.odds.terms.estimate"),
        ("projects/classification/trained", "statistics.csv: roundedForPublication"),
    ],
    ids=["analyses", "statistics"],
)
@pytest.mark.parametrize("version", ["0.5.0", "0.6.0", "0.7.0", *since("0.10.0")])
def test_a_publication_that_is_written_again_keeps_its_files_fields_and_columns(version, run, example, tmp_path):
    folder = unpacked(ARCHIVES[version], tmp_path, run)
    before = names_in(folder / "publication")
    assert example in before
    Machine(folder.parent).at_once("results", folder.name, "--publication", "-o", "today")
    assert before - names_in(folder.parent / "today") == set()
