"""Which changes of the learner groups are reported when a run is continued."""

import json
import sqlite3
from contextlib import closing

import pytest

from metisfl.spec import parse_federation
from metisfl_driver.local.folder.changes import SettingChanges

NORTH = {"name": "north", "external": True, "maxLearners": 1}
SOUTH = {"name": "south", "external": True, "maxLearners": 1, "parameters": {"data": "south.csv"}}


def federation(groups):
    spec = {"learner": {"entrypoint": "learner:Mine"}, "learnerGroups": groups}
    return {"apiVersion": "metisfl.dev/v1alpha1", "kind": "Federation", "metadata": {"name": "test"}, "spec": spec}


@pytest.mark.parametrize(
    ("before", "after", "expected"),
    [
        ([NORTH], [NORTH, SOUTH], []),
        ([NORTH, SOUTH], [NORTH], ["from round 3, group south is removed"]),
        ([NORTH], [NORTH, {"name": "own", "replicas": 2}], ["from round 3, group own is added"]),
        (
            [SOUTH],
            [NORTH, SOUTH | {"parameters": {"data": "new.csv"}}],
            ["from round 3, learnerGroups.south.parameters.data is new.csv instead of south.csv"],
        ),
    ],
)
def test_a_new_site_is_no_change_of_the_settings(tmp_path, before, after, expected):
    (tmp_path / "federation.yaml").write_text(json.dumps(federation(before)))
    with closing(sqlite3.connect(tmp_path / "history.sqlite")) as history:
        history.execute("CREATE TABLE versions AS SELECT 2 AS version, 1 AS stored")
    changes = SettingChanges(tmp_path / "changes.txt")
    changes.record(tmp_path / "federation.yaml", parse_federation(federation(after)).spec, tmp_path / "history.sqlite")
    assert [warning.message for warning in changes.warnings()] == expected
