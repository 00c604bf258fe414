"""The store's work for a round does not grow with the number of earlier rounds."""

import tracemalloc
from contextlib import closing

import pytest

from metisfl.spec.best import BestSpec
from metisfl.spec.termination import Goal
from metisfl_controller.rounds.values.evaluation import Mean
from metisfl_controller.rounds.values.panels import Panel
from metisfl_controller.state.records import RoundRecord
from metisfl_controller.state.store import Store
from tests.support.committed_versions import LAYOUT, model

HISTORIES = {
    "always better": lambda version: (1 / version, "ab"),
    "best at the start": lambda version: (version, "ab"),
    "a site is often away": lambda version: (version, "a" if version % 5 == 2 else "ab"),
}


def one_round(store, version, history, instructs):
    """Use the store as the controller and its status do."""
    loss, sites = history(version)
    record = RoundRecord(version, version, 0, 0, 1, 0, 0, 0, 0, 0, {})
    store.make_room(set())
    store.commit_round(
        store.write_model(version, LAYOUT, model(version)), record, named_models=[] if instructs else None
    )
    store.record_metrics(version, {"loss": Mean(loss, 10)}, panel=Panel(dict.fromkeys(sites, 10)))
    store.best()
    store.history.stored()


def work_of(store, *arguments):
    """Return the instructions that SQLite executes for a round, and the most bytes that Python needs for it."""
    instructions = 0

    def count():
        nonlocal instructions
        instructions += 1

    store._database.set_progress_handler(count, 1)
    tracemalloc.start()
    try:
        one_round(store, *arguments)
        return instructions, tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()
        store._database.set_progress_handler(None, 1)


@pytest.mark.parametrize(("history", "instructs"), [*((name, False) for name in HISTORIES), ("always better", True)])
def test_a_late_round_takes_as_much_work_as_an_early_one(tmp_path, monkeypatch, history, instructs):
    monkeypatch.setattr("os.fsync", lambda _: None)
    work = []
    with closing(Store(tmp_path, "uid", "study")) as store:
        store._database.execute("PRAGMA synchronous = OFF")
        store.best_by = BestSpec(metric="loss", goal=Goal.MINIMISE)
        store.commit_initial(LAYOUT, model(0))
        for version in range(1, 201):
            if version in (20, 200):
                work.append(work_of(store, version, HISTORIES[history], instructs))
            else:
                one_round(store, version, HISTORIES[history], instructs)
    (early_instructions, early_bytes), (late_instructions, late_bytes) = work
    assert late_instructions == early_instructions
    assert late_bytes < early_bytes + 8000  # A set of all versions would need more.
