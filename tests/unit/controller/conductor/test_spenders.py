"""A learner that may be a site under a new name begins with what has been spent."""

import sqlite3
from contextlib import closing
from importlib.resources import files
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from metisfl_controller.conductor.privacy.spenders import Spenders
from metisfl_controller.state.privacy import SpenderTable


def spec(**external):
    groups = [SimpleNamespace(name=name, external=value) for name, value in external.items()]
    return SimpleNamespace(learner_groups=groups, training_groups=groups)


@pytest.fixture
def start():
    """Starts a controller's Spenders on the same store."""
    with closing(sqlite3.connect(":memory:", isolation_level=None)) as database:
        database.executescript(files("metisfl_controller.state").joinpath("schema.sql").read_text())

        async def started():
            store = Mock(spenders=SpenderTable(database, "uid"))

            async def read(call):
                return call(store)

            store_thread = Mock(run=read)
            await (spenders := Spenders(store_thread, Mock(contributions={}), Mock())).start(has_model=True)
            store_thread.run = lambda call: call(store)
            return spenders

        yield started


async def test_a_new_name_after_a_restart_is_late_and_sites_that_were_there_are_not(start):
    before = await start()
    for name in ("clinic-0", "clinic-1"):
        before.joined(name, spec(clinic=True))
    before.reported("clinic-0", 1.5)
    after = await start()
    assert [after.joined(f"clinic-{n}", spec(clinic=True)) for n in range(3)] == [False, False, True]
    again = await start()
    assert [again.may_have_spent(f"clinic-{n}") for n in range(3)] == [True, False, True]
    assert after["clinic-0"].epsilon == 1.5


async def test_learners_with_fixed_names_are_late_only_if_a_group_was_removed(start):
    spenders = await start()
    spenders.has_begun = True
    spenders.reported("old-0", 1.0)
    assert not spenders.joined("old-1", spec(old=False))
    assert spenders.joined("new-0", spec(new=False))
