"""A learner's budgets hold over kills, other federations and damaged files."""

import os
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from itertools import count
from unittest.mock import Mock

import pytest

from metisfl.differential_privacy.accountant import divergences, epsilon_of
from metisfl.sites.budget_file import FILE
from metisfl.sites.policy import PolicySpec
from metisfl.sites.record import Record
from metisfl_learner.exits import FatalError
from metisfl_learner.privacy.budgets import Budgets, ChargedSteps, SiteBudget
from metisfl_learner.privacy.gate import Gate
from metisfl_learner.privacy.record import SiteRecord
from metisfl_learner.privacy.rules import PolicyError, PolicyRules
from metisfl_learner.privacy.safeguards import Safeguards
from tests.unit.learner.privacy.policy_terms import LOG, terms
from tests.unit.learner.privacy.private_trainings import AFFORDABLE, NOISE, STEPS, private, trainings


def site(folder, **options):
    return SiteBudget(SiteRecord(Record(folder, "tumours")), 3, 1e-5, **options)


def test_each_federation_has_a_budget_and_one_that_continues_another_inherits_its_loss(tmp_path):
    assert AFFORDABLE > 3
    assert trainings(tmp_path, private(), most=2) == 2
    assert trainings(tmp_path, private("restored", earlier_uids=["first"])) == AFFORDABLE - 2
    assert trainings(tmp_path, private("new volume"), known=divergences(0.1, NOISE, 30)) == AFFORDABLE - 3
    assert trainings(tmp_path, private("unrelated")) == AFFORDABLE


def test_a_data_set_has_one_budget_whatever_the_controller_calls_federation_and_learner(tmp_path):
    def join(number):
        offered = private(f"uid-{number % 2}", learner_id=f"site-{number}")
        return trainings(tmp_path / str(number), offered, site(tmp_path))

    with ThreadPoolExecutor(4) as pool:
        assert sum(pool.map(join, range(4))) == AFFORDABLE


def test_learners_behind_the_sites_aggregator_spend_side_by_side(tmp_path):
    shared = site(tmp_path, members=True)
    assert [trainings(tmp_path / name, private(learner_id=name), shared, most=3) for name in "ab"] == [3, 3]
    assert trainings(tmp_path / "c", private("second"), site(tmp_path)) == AFFORDABLE - 3


def test_a_smaller_rest_of_the_sites_budget_raises_the_noise_with_a_warning(tmp_path):
    budgets, warn = Budgets(tmp_path, site(tmp_path)), Mock()
    first = budgets.charge(private(noise=0), ChargedSteps(0.1, 100, 2, 2), (), warn)
    assert not warn.called
    second = budgets.charge(private("second", noise=0), ChargedSteps(0.1, 100, 2, 2), (), warn)
    assert second.noise_multiplier > 1.2 * first.noise_multiplier
    assert warn.call_args.args[0] == "NoiseRaised"


def test_a_kill_at_any_write_never_loses_a_charge(tmp_path, monkeypatch):
    class Killed(BaseException):
        pass

    def killing(function, calls, fatal):
        def call(*arguments):
            if next(calls) == fatal:
                raise Killed
            return function(*arguments)

        return call

    for fatal in range(8):
        folder, calls, released = tmp_path / str(fatal), count(), 0
        with monkeypatch.context() as patch, suppress(Killed):
            for name in ("fsync", "replace"):
                patch.setattr(os, name, killing(getattr(os, name), calls, fatal))
            released = trainings(folder, private(), site(folder), most=1)
        assert AFFORDABLE - 1 <= released + trainings(folder, private(), site(folder)) <= AFFORDABLE


@pytest.mark.parametrize(
    "damage",
    [lambda _: b"", lambda old: old[:-9], lambda old: old.replace(b"first", b"other"), lambda _: b'{"accounts": []}'],
)
def test_a_damaged_file_stops_training(tmp_path, damage):
    running = Budgets(tmp_path)
    running.charge(private(), STEPS, (), Mock())
    (tmp_path / FILE).write_bytes(damage((tmp_path / FILE).read_bytes()))
    for attempt in (lambda: Budgets(tmp_path), lambda: running.charge(private(), STEPS, (), Mock())):
        with pytest.raises(FatalError, match="Nothing is trained without"):
            attempt()


@pytest.mark.parametrize(
    ("offered", "problem"),
    [(terms(), "now it is not set"), (private(epsilon=4), "epsilon was 3"), (private(delta=0.1), "delta was 1e-05")],
)
def test_weaker_noise_is_refused_by_the_record_and_by_a_policy(tmp_path, offered, problem):
    Gate(budgets=Budgets(tmp_path), safeguards=Safeguards(None, tmp_path)).accept(private(), LOG)
    with pytest.raises(FatalError, match=problem):
        Gate(budgets=Budgets(tmp_path), safeguards=Safeguards(None, tmp_path)).accept(offered, LOG)
    with pytest.raises(PolicyError, match=r"spec\.differentialPrivacy"):
        PolicyRules(PolicySpec.model_validate({"differentialPrivacy": {"maxEpsilon": "3"}})).check_terms(offered)


def test_a_learner_without_a_state_directory_refuses():
    with pytest.raises(FatalError, match="METISFL_STATE_DIR"):
        Gate().accept(private(), LOG)


@pytest.mark.parametrize("in_copy", [0, 1, 2])
def test_a_record_that_is_lost_or_an_old_copy_continues_from_what_was_reported(tmp_path, in_copy):
    trainings(tmp_path, private(), most=in_copy)
    known = divergences(0.1, NOISE, 30)
    charge = Budgets(tmp_path).charge(private(), STEPS, known, Mock(), epsilon_of(known, 1e-5))
    assert charge.spent.epsilon == pytest.approx(epsilon_of(divergences(0.1, NOISE, 40), 1e-5))


def test_a_whole_record_does_not_take_on_what_other_learners_have_spent(tmp_path):
    first = Budgets(tmp_path).charge(private(), STEPS, (), Mock()).spent.epsilon
    charge = Budgets(tmp_path).charge(private(), STEPS, divergences(0.1, NOISE, 30), Mock(), first)
    assert charge.spent.epsilon == pytest.approx(epsilon_of(divergences(0.1, NOISE, 20), 1e-5))


def warnings_of(folder, name, offered=None, *, dataset="tumours", limited=False, known=(), reported=0.0):
    """Of one training of the learner `name`."""
    record, warn = SiteRecord(Record(folder, dataset), name), Mock()
    budgets = Budgets(folder / name, SiteBudget(record, 3, 1e-5) if limited else None, record)
    budgets.charge(offered or private(), STEPS, known, warn, reported)
    return [call.args[0] for call in warn.call_args_list]


@pytest.mark.parametrize("limited", [False, True])
def test_learners_that_use_one_data_set_side_by_side_say_so(tmp_path, limited):
    assert [warnings_of(tmp_path, name, limited=limited) for name in "aab"] == [[], [], ["DatasetShared"]]


def test_other_data_sets_other_federations_and_a_successor_cause_no_warning(tmp_path):
    assert not warnings_of(tmp_path, "a")
    assert not warnings_of(tmp_path, "b", dataset="hearts")
    assert not warnings_of(tmp_path, "c", private("second"))
    assert not any(warnings_of(tmp_path, name, dataset=None) for name in "de")
    assert not any(warnings_of(tmp_path, "successor", known=divergences(0.1, NOISE, 10)) for _ in range(2))
    assert warnings_of(tmp_path, "a") == ["DatasetShared"]


@pytest.mark.parametrize(("evaluations", "expected"), [(0, []), (2, ["BudgetRecordLost"])])
def test_a_lost_record_of_held_out_rows_is_reported_once(tmp_path, evaluations, expected):
    offered, known = private(), divergences(0.1, NOISE, 10)
    offered.differential_privacy.private_evaluations = evaluations
    found = [warnings_of(tmp_path, "a", offered, known=known, reported=epsilon_of(known, 1e-5)) for _ in range(2)]
    assert found == [expected, []]


@pytest.mark.parametrize("reported", [0.0, 0.5])
def test_an_unreported_training_is_only_lost_with_the_record(tmp_path, reported):
    warn = Mock()
    for _ in range(2):
        Budgets(tmp_path).charge(private(), STEPS, divergences(0.1, NOISE, 10), warn, reported, has_unreported=True)
        assert [call.args[0] for call in warn.call_args_list] == ["BudgetRecordLost"]
