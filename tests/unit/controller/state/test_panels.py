"""The best version and the plateau when the evaluating sites change, for histories that are written down."""

import random
from contextlib import closing
from dataclasses import replace

import pytest

from metisfl.spec.best import BestSpec
from metisfl.spec.termination import Goal, MetricSource
from metisfl_controller.rounds.bookkeeping.termination import Observed, Termination
from metisfl_controller.rounds.plan import Plan
from metisfl_controller.rounds.policies.selection.round_robin import RoundRobin
from metisfl_controller.rounds.policies.termination.plateau import Plateau
from metisfl_controller.rounds.values.evaluation import EvaluationReport, Mean
from metisfl_controller.rounds.values.panels import Comparison, Panel
from metisfl_controller.state.history import HistoryReader
from metisfl_controller.state.records import RoundRecord
from metisfl_controller.state.store import Store
from tests.support.committed_versions import LAYOUT, model

pytestmark = pytest.mark.extended

PLAN = Plan(3, 1, 50, 100.0, 1000, plateau=Plateau("loss", 3, Goal.MINIMISE))
SAMPLED = replace(PLAN, selection=RoundRobin(2), group_sizes={"a": 1, "b": 1, "c": 1})


def run(folder, history, plan=PLAN, *, departs_at=None, upgraded_at=0):
    """Return the best version and the first one that ends the run, with a new controller for each version.

    Each word of `history` is a version: a letter for every ten examples of a site, and the loss.
    """
    ends = []
    uninterrupted = Termination(plan)
    with closing(Store(folder, "uid", "study", keep_versions=1)) as store:
        store.best_by = BestSpec(metric="loss", goal=Goal.MINIMISE)
        store.commit_initial(LAYOUT, model(0))
        for version, word in enumerate(history.split()):
            if version:
                record = RoundRecord(version, version, 0, 0, 1, 0, 0, 0, 0, 0, {})
                store.commit_round(store.write_model(version, LAYOUT, model(version)), record)
            if version == departs_at:
                plan = replace(plan, departed=frozenset({"c-0"}))
                uninterrupted.adopt(plan)
            sites, loss = word[:-1], float(word[-1])
            reports = {f"{site}-0": EvaluationReport(10 * sites.count(site), {"loss": loss}) for site in sites}

            termination = Termination(plan, store.history.observed(version))
            panel = termination.panel_of(reports)
            stored_panel = panel if version >= upgraded_at else None
            store.record_metrics(version, {"loss": Mean(loss, 10 * len(sites))}, panel=stored_panel)
            observed = Observed(MetricSource.LEARNERS, version, {"loss": loss}, panel)
            if conclusion := termination.observe(observed):
                ends.append(version)
            assert upgraded_at or uninterrupted.observe(observed) == conclusion
        assert store.best() == store.best(stored=False), "the file of the best version was deleted"
        return store.best().version, min(ends, default=None)


@pytest.mark.parametrize(
    ("history", "best", "end"),
    [
        pytest.param("ab5 ab3 ab4 ab4 ab4", 1, 4, id="no change"),
        pytest.param("ab3 ab2 abc9 abc8 abc7 abc6", 5, None, id="a late site"),
        pytest.param("ab3 ab2 abb9 abb8 abb7", 4, None, id="more rows"),
        pytest.param("abb3 abb2 ab9 ab7 ab8 ab8", 3, None, id="fewer rows"),
        pytest.param("abc5 abc4 ab1 ab1", 1, None, id="an absence at the end"),
        pytest.param("abc5 abc4 ab1 abc5 abc5 abc5", 1, 5, id="a brief absence"),
        pytest.param("abc5 abc4 ab7 ab8 ab8 ab8", 2, 5, id="a lasting absence"),
        pytest.param("abc5 abc4 ab3 ab2 ab1 ab1 abc6", 1, None, id="a return"),
        pytest.param("abc2 ab7 ab6 ab5 a1 ab6", 3, None, id="a brief absence during a lasting one"),
        pytest.param("ab3 ac4 abc6 abc5", 3, None, id="an arrival during an absence"),
        pytest.param("abc9 ab5 bc4 ac6 ab6 bc6", 2, 5, id="somebody is always absent"),
    ],
)
def test_only_versions_of_the_same_sites_are_compared(tmp_path, history, best, end):
    assert run(tmp_path, history) == (best, end)


@pytest.mark.parametrize(
    ("history", "upgraded_at", "peak"),
    [
        ("abc5 abc2 abc4 abc5 ab6 ab7 ab8", 0, 1),
        ("ab5 ab2 ab4 ab5 abc7", 0, 1),
        ("abc3 abc2 abc3 ab4 abc5", 3, 1),
        ("ab3 ab2 abc9", 0, None),
        ("ab3 ab2 ab3 abc9 abc8 abc7 abc6", 0, None),
        ("ab5 ab2 ab4 ab5", 0, None),
    ],
    ids=["an absence", "an arrival", "an absence at an upgrade", "no peak", "improving again", "no change"],
)
def test_a_peak_from_before_a_change_of_sites_is_kept_and_named(tmp_path, history, upgraded_at, peak):
    run(tmp_path, history, upgraded_at=upgraded_at)
    with closing(Store(tmp_path, "uid", "study", keep_versions=1)) as store:
        assert store.history.earlier_peak(BestSpec(metric="loss", goal=Goal.MINIMISE)) == peak
        assert peak is None or store.path(store.history.version(peak)).exists()


def test_a_site_that_has_left_is_not_waited_for(tmp_path):
    assert run(tmp_path, "abc3 abc2 ab6 ab5", departs_at=2) == (3, None)


def test_all_versions_of_sampled_rounds_count(tmp_path):
    assert run(tmp_path, "ab3 ab2 ac4 bc4 abc4", SAMPLED) == (1, 4)


@pytest.mark.parametrize(
    ("history", "plan", "best"),
    [("ab3 ab2 ab4 ab4", PLAN, 1), ("ab3 ab2 abc5 abc4", PLAN, 3), ("ab3 a2 bc4 ac4", SAMPLED, 1), ("a2 ab3", PLAN, 0)],
    ids=["same sites", "a late site", "sampled", "ended before"],
)
def test_the_versions_of_an_earlier_release_count_if_they_have_as_many_examples(tmp_path, history, plan, best):
    assert run(tmp_path, history, plan, upgraded_at=2)[0] == best


def test_each_panel_is_read_once_and_late_reports_give_what_a_new_reader_finds(tmp_path, monkeypatch):
    chance = random.Random(0)
    by = BestSpec(metric="loss", goal=Goal.MINIMISE)
    added = []
    add = Comparison.add
    monkeypatch.setattr(Comparison, "add", lambda self, *arguments: (added.append(self), add(self, *arguments)))

    with closing(Store(tmp_path, "uid", "study", checkpoints=False)) as store:
        store.best_by = by
        store.commit_initial(LAYOUT, model(0))
        for newest in range(1, 60):
            record = RoundRecord(newest, newest, 0, 0, 1, 0, 0, 0, 0, 0, {})
            store.commit_round(store.write_model(newest, LAYOUT, model(newest)), record)
            for version in (newest, max(0, newest - chance.randrange(4))):
                sites = chance.choice(["ab", "ab", "a", "abc", f"ab{newest // 20}"])
                panel = Panel(dict.fromkeys(sites, 10), gone=frozenset(chance.choice(["", "", "c"])) - set(sites))
                means = {"loss": Mean(chance.random(), 10)}
                store.record_metrics(version, means, conclusive=chance.random() < 0.9, panel=panel)
                new_reader = HistoryReader(store._database)
                assert store.best(stored=False) == new_reader.best(by, stored=False)
                assert store.history.earlier_peak(by) == new_reader.earlier_peak(by)
        own = store.history.comparisons[MetricSource.LEARNERS].current()
    assert added.count(own) <= 5 * newest
