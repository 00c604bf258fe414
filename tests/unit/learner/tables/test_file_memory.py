"""The learners of a simulation's worker read a file once, and notice when it changes."""

import os
from dataclasses import replace
from unittest.mock import Mock

import numpy as np
import pandas as pd
import pytest

from metisfl_learner.exits import FaultError
from metisfl_learner.tables import held_out_rows
from metisfl_learner.tables.file_memory import FileMemory
from metisfl_learner.tables.held_out_rows import HeldOutRecord
from metisfl_learner.tables.site_rows import SiteRows
from metisfl_reader import reading
from tests.unit.learner.tables.sites import context_for


def spy(monkeypatch, owner, name):
    function = getattr(owner, name)
    calls = Mock(wraps=function)
    monkeypatch.setattr(owner, name, lambda *arguments, **options: calls(*arguments, **options))
    return calls


def write(file, first=100, factor=1, *, is_old=True):
    """An old file keeps its date, as with `cp -p`."""
    pd.DataFrame({"x": factor * np.arange(first, first + 100), "y": np.arange(100) % 7}).to_csv(file, index=False)
    if is_old:
        os.utime(file, (1e9, 1e9))
    return file


def new_context(memory, state_dir=None):
    context = context_for(["x", "y"], target="y")
    context.tables.memory = memory
    context.tables.splitting = replace(context.tables.splitting, state_dir=state_dir, uids=["uid"])
    return context


def test_a_file_is_read_and_hashed_once_and_gives_what_it_gives_without_a_memory(tmp_path, monkeypatch):
    file, memory = write(tmp_path / "rows.csv"), FileMemory()

    def read(memory, share):
        table = new_context(memory, tmp_path).table(file, held_out=share)
        (record,) = HeldOutRecord.all_in(tmp_path)
        found = table.train.x.tolist(), table.test.y.tolist(), record.file_checksum, record.names.tolist()
        table.train.x[:] = 0
        return found

    shares = (0.2, 0.2, 0.5)
    expected = [read(None, share) for share in shares]
    reads, hashings = spy(monkeypatch, reading, "read_rows"), spy(monkeypatch, held_out_rows, "value_digests")
    assert [read(memory, share) for share in shares] == expected
    assert (reads.call_count, hashings.call_count) == (1, 1)


@pytest.mark.parametrize("is_old", [True, False])
def test_an_edit_of_the_same_size_is_noticed(tmp_path, is_old):
    file, memory = write(tmp_path / "rows.csv", is_old=is_old), FileMemory()
    new_context(memory, tmp_path).table(file, held_out=0.2)
    write(tmp_path / "edited.csv", first=500, is_old=is_old).replace(file)
    context = new_context(memory, tmp_path)
    assert context.table(file, held_out=0.2).frame["x"].min() == 500
    assert "SplitChanged" in [each.reason for each in context.warnings.latest]


def test_files_beyond_the_limit_are_read_each_time(tmp_path, monkeypatch):
    memory = FileMemory(most_bytes=2000)
    files = [write(tmp_path / name) for name in ("kept.csv", "other.csv")]
    reads = spy(monkeypatch, reading, "read_rows")
    for file in 3 * files:
        new_context(memory).table(file, held_out=0.2)
    assert [call.args[0].stem for call in reads.call_args_list] == ["kept", "other", "other", "other"]


def test_units_are_only_compared_again_if_they_have_differed(tmp_path, monkeypatch):
    def context_with(statistics, memory):
        context = context_for(["x", "y"], target="y", statistics="BeforeTraining")
        context.tables.memory, context.tables.reports_units = memory, True
        context.tables.statistics, context.tables.alone = statistics, not statistics
        return context

    usual, converted = write(tmp_path / "usual.csv"), write(tmp_path / "converted.csv", factor=1000)
    many = pd.concat(20 * [pd.read_csv(usual)])
    (others := context_with("", None)).table(many, held_out=0)
    memory, comparisons = FileMemory(), spy(monkeypatch, SiteRows, "compare")
    for _ in range(3):
        context_with(others.tables.statistics, memory).table(usual, held_out=0)
    assert comparisons.call_count == 1
    for _ in range(2):
        with pytest.raises(FaultError, match="UnitsDiffer"):
            context_with(others.tables.statistics, memory).table(converted, held_out=0)
