"""A confined learner's record, through the process that keeps it."""

import json
import shutil
import socket
import tempfile
from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest

from metisfl.differential_privacy.accountant import divergences
from metisfl.sites import record_files
from metisfl.sites.budget_file import Account, RecordError, write_checked
from metisfl.sites.record import Record
from metisfl.sites.row_history import Notice, RowHistory
from metisfl.sites.totalled_models import TotalledModel, add_models
from metisfl_site.confinement.listening import serve
from metisfl_site.confinement.record_server import RecordServer

SPENT = Account("one", "", 8.0, divergences(0.1, 1.0, 10))


@pytest.fixture
def record(tmp_path, monkeypatch):
    """The learner names a folder that does not exist, so that everything must pass through the server."""
    kept = Record(tmp_path / "kept", "rows")
    with (
        tempfile.TemporaryDirectory() as folder,
        socket.create_server(f"{folder}/s", family=socket.AF_UNIX) as listener,
    ):
        serve(listener, RecordServer(kept).handle)
        monkeypatch.setenv("METISFL_RECORD_KEEPER", f"{folder}/s")
        monkeypatch.setenv("METISFL_BUDGET_DIR", str(tmp_path / "named"))
        named = Record(tmp_path / "named", "rows")
        assert named.count("trainings", 2, "a")
        with named.budget.locked():
            named.budget.save(SPENT)
            add_models(named.totals_file, {"model": TotalledModel(["a", "b", "c"], is_trained=True)})
        with RowHistory.locked(named) as history:
            history.notices.append(Notice("2027-01-01", "one", "answered", "similar"))
            history.save()
        yield named
    assert not named.folder.exists()


def kept_files(record):
    return {file: file.read_bytes() for file in record.folder.with_name("kept").rglob("*") if file.is_file()}


def test_a_learner_adds_to_every_part_of_the_record(record):
    assert [record.count("trainings", 2, source) for source in "bc"] == [True, False]
    with record.budget.locked():
        record.budget.save(replace(SPENT, divergences=2 * SPENT.divergences), replace(SPENT, federation="two"))
    record.share("one", "a", 8.0, SPENT.divergences)
    np.testing.assert_array_equal(record.share("one", "b", 8.0, SPENT.divergences), 2 * SPENT.divergences)
    kept = Record(record.folder.with_name("kept"), "rows")
    assert kept.counts() == {"trainings": 2}
    assert [each.divergences[0] / SPENT.divergences[0] for each in kept.budget.read()] == [2, 1]
    assert RowHistory.read(kept).notices[0].message == "similar"


def first(**changes):
    return lambda stored: [stored[0] | changes]


@pytest.mark.parametrize(
    ("file", "name", "change"),
    [
        ("rows.counts", "counts", lambda _: {}),
        ("rows.counts", "counts", lambda _: {"b": {"trainings": 1}}),
        ("rows.counts", "counts", lambda stored: stored | {"b": {"trainings": -1}}),
        ("rows.counts", "counts", lambda stored: stored | {"b": {"trainings": float("nan")}}),
        ("rows.counts", "counts", lambda _: [1]),
        ("rows.totals", "models", lambda _: {}),
        ("rows.totals", "models", lambda _: {"model": [["a", "b"], True]}),
        ("rows.totals", "models", lambda stored: stored | {"other": 1}),
        ("rows.json", "accounts", lambda _: []),
        ("rows.json", "accounts", first(divergences=[*SPENT.divergences[:-1], 0])),
        ("rows.json", "accounts", first(divergences=[])),
        ("rows.json", "accounts", first(federation="two")),
        ("rows.json", "accounts", first(order=2.0)),
        ("rows.json", "accounts", first(person="patient")),
        ("rows.json", "accounts", lambda stored: [*stored, stored[0] | {"divergences": []}]),
        ("rows.sets/index.json", "rowSets", lambda stored: stored | {"notices": []}),
        ("rows.sets/index.json", "rowSets", lambda stored: stored | {"key": "00"}),
    ],
)
def test_a_change_that_lowers_the_record_is_refused(record, file, name, change):
    before, path = kept_files(record), record.folder / file
    with record.budget.locked(), pytest.raises(RecordError, match="can only add"):
        write_checked(path, name, change(json.loads(record_files.read(path))[name]))
    assert kept_files(record) == before


def test_a_set_of_rows_is_stored_only_under_its_digest(record):
    with RowHistory.locked(record) as history:
        name = history._store(b"rows")
        with pytest.raises(OSError, match="can only add"):
            record_files.write(history.folder / name, b"other")
        assert history._load(name) == b"rows"


@pytest.mark.parametrize("wrong", [{"earlier_sums": 0}, {"key": "00"}])
def test_the_first_index_states_the_earlier_sums_and_precedes_all_sets(record, wrong):
    shutil.rmtree(record.folder.with_name("kept") / "rows.sets")
    record.count("sums", None, "a")
    first = RowHistory(record.folder / "rows.sets", earlier_sums=1)
    with record.budget.locked():
        with pytest.raises(RecordError, match="can only add"):
            replace(first, **wrong).save()
        with pytest.raises(OSError, match="can only add"):
            first._store(b"rows")
    with RowHistory.locked(record) as history:
        assert history.earlier_sums == 1


def test_nothing_is_written_without_the_lock(tmp_path):
    learner, outside = socket.socketpair()
    write_checked(tmp_path / "valid", "counts", {})
    with learner, outside:
        record_files.send(learner, "write", "rows.counts", (tmp_path / "valid").read_bytes())
        RecordServer(Record(tmp_path, "rows")).handle(outside)
        assert record_files.receive(learner)[0] == record_files.FAILED
    assert not (tmp_path / "rows.counts").exists()


@pytest.mark.parametrize("name", ["other.json", "../kept/rows.json", "rows.sets/../other.json", "rows.lock"])
def test_other_files_cannot_be_read(record, name):
    with pytest.raises(OSError, match="its own data set"):
        record_files.read(Path(record.folder, name))
