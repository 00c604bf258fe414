"""A policy's limits hold for the data set, whatever the federation, the state directory and the release."""

import json
import os
import shutil
import subprocess
import sys
from contextlib import suppress
from itertools import count
from pathlib import Path
from unittest.mock import Mock

import pytest
from click.testing import CliRunner

from metisfl.differential_privacy.accountant import divergences, epsilon_of
from metisfl.sites.budget_file import FILE, Account, BudgetFile, RecordError
from metisfl.sites.ledger import LedgerFile
from metisfl.sites.record import Record, records_folder
from metisfl_cli.commands.ledger import ledger
from metisfl_learner.exits import ExitCode, FatalError
from metisfl_learner.privacy.budgets import Budgets, SiteBudget
from metisfl_learner.privacy.record import SiteRecord
from metisfl_learner.privacy.rules import PolicyError
from metisfl_learner.process.settings import Settings
from metisfl_learner.process.site import site_gate
from tests.unit.learner.privacy.private_trainings import AFFORDABLE, NOISE, STEPS, private, trainings

BUDGET = {"differentialPrivacy": {"maxEpsilon": "3"}}


@pytest.fixture
def folder(state_home):
    return state_home / "metisfl" / "budgets"


def started(state_dir, variables=None, **spec):
    """The policy of a new learner process."""
    state_dir.mkdir(parents=True, exist_ok=True)
    file = state_dir / "site.yaml"
    file.write_text(json.dumps({"apiVersion": "metisfl.dev/v1alpha1", "kind": "SitePolicy", "spec": spec}))
    names = {"CONTROLLER": "localhost:1", "ENTRYPOINT": "a:B", "LEARNER_GROUP": "site", "LEARNER_ORDINAL": "0"}
    names |= {"STATE_DIR": str(state_dir), "POLICY": str(file)}
    environment = {**os.environ, **{f"METISFL_{name}": value for name, value in names.items()}, **(variables or {})}
    return site_gate(Settings.from_environment(environment))


def counted(policy, most, kind="trainings", attempts=100):
    """How many are allowed, as the gate counts them."""
    for done in range(attempts):
        try:
            policy.record.count(kind, most)
        except PolicyError:
            return done
        policy.ledger.write("training" if kind == "trainings" else "evaluating")
    return attempts


def charged(state_dir, uid, most=100, **spec):
    site = SiteBudget(started(state_dir, **BUDGET, **spec).record, 3, 1e-5)
    return trainings(state_dir, private(uid), site, most)


def earlier_release(state_dir, uid, done, budget=None, member=""):
    """The files of release 0.2 after `done` private trainings. `budget`: the file with the site's budget."""
    state_dir.mkdir(parents=True, exist_ok=True)
    entries = LedgerFile(state_dir / "ledger.jsonl")
    entries.append("terms", {"federationUid": uid, "learnerId": state_dir.name})
    for kind in ["statistics"] * 3 + ["training"] * done:
        entries.append(kind, {})
    order = Budgets(state_dir).charge(private(uid), STEPS, (), Mock()) and BudgetFile(state_dir / FILE).read()[0].order
    account = Account(uid, member, order, divergences(STEPS.rate, NOISE, STEPS.count * done))
    file = BudgetFile(budget or state_dir / "site-budget.json")
    with file.locked():
        file.save(account)


@pytest.mark.parametrize("named", [{}, {"dataset": "tumours"}])
def test_limits_hold_over_federations_and_state_directories(tmp_path, named):
    assert charged(tmp_path / "a", "first", 2, **named) == 2
    assert charged(tmp_path / "b", "first", 1, **named) == 1
    assert charged(tmp_path / "a", "second", **named) == AFFORDABLE - 3
    for kind in ("trainings", "evaluations"):
        assert counted(started(tmp_path / "a", **named), 5, kind, 2) == 2
        assert counted(started(tmp_path / "b", **named), 5, kind) == 3
        assert counted(started(tmp_path / "a", **named), 6, kind) == 1
    assert charged(tmp_path / "c", "third", dataset="fractures") == AFFORDABLE


def test_a_refusal_names_dataset_only_to_a_policy_without_one(tmp_path):
    with pytest.raises(PolicyError, match=r"spec\.maxStatistics: all 0 statistics .* its own spec\.dataset"):
        started(tmp_path / "a").record.count("statistics", 0)
    with pytest.raises(PolicyError, match=r"spec\.maxTrainings: all 0 trainings have been used$"):
        started(tmp_path / "b", dataset="tumours").record.count("trainings", 0)


def test_naming_the_data_keeps_what_its_state_directory_has_spent_and_other_data_begins_anew(tmp_path):
    assert (charged(tmp_path, "first", 2), counted(started(tmp_path), 5, attempts=2)) == (2, 2)
    for dataset, spent in (("tumours", 2), ("fractures", 0)):
        assert counted(started(tmp_path, dataset=dataset), 5) == 5 - spent
        assert charged(tmp_path, dataset, dataset=dataset) == AFFORDABLE - spent
    assert counted(started(tmp_path, dataset="tumours"), 6) == 1


@pytest.mark.extended
def test_processes_that_count_at_once_never_exceed_a_limit(folder):
    code = (
        "import sys, pathlib; from metisfl.sites.record import Record; record = Record(pathlib.Path(sys.argv[1]));"
        "print(flush=True); input(); print(sum(record.count('trainings', 40, sys.argv[2]) for _ in range(30)))"
    )
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    processes = [subprocess.Popen([sys.executable, "-c", code, folder, name], **pipes) for name in "aab"]
    for process in processes:
        process.stdout.readline()
    for process in processes:
        print(file=process.stdin, flush=True)
    assert sum(int(process.communicate(timeout=100)[0]) for process in processes) == 40
    assert Record(folder).counts() == {"trainings": 40}


def test_what_an_earlier_release_recorded_counts_once(tmp_path, folder):
    sites = [tmp_path / name for name in ("study-0", "study-1")]
    for state_dir in sites:
        earlier_release(state_dir, "first", 1)
    shutil.copytree(sites[0], tmp_path / "backup")
    for _ in range(2):
        Record(folder).adopt([*sites, tmp_path / "backup"])
        started(sites[0], **BUDGET)
    moved = sites[1].rename(tmp_path / "moved")
    assert Record(folder).counts() == {"trainings": 2, "statistics": 2}
    assert counted(started(moved), 5) == 3
    assert charged(moved, "first") == AFFORDABLE - 2


@pytest.mark.parametrize("name", ["ledger.jsonl", "site-budget.json"])
def test_links_and_pipes_in_other_state_directories_are_refused(tmp_path, folder, name):
    earlier_release(tmp_path / "other", "first", 1)
    (study := tmp_path / "study").mkdir()
    for leave in (lambda at: at.symlink_to(tmp_path / "other" / name), os.mkfifo):
        leave(study / name)
        with pytest.raises(RecordError, match=f"{name} is not a regular file"):
            Record(folder).adopt([study])
        (study / name).unlink()
    assert not Record(folder).counts()


def test_earlier_state_directories_count_for_the_data_set_that_paid_for_them(tmp_path, folder):
    earlier_release(tmp_path / "named", "first", 2, folder / "tumours.json")
    earlier_release(tmp_path / "unnamed", "second", 1)
    found = {}
    for dataset in (None, "tumours", "fractures"):
        Record(folder, dataset).adopt(tmp_path.iterdir())
        found[dataset] = Record(folder, dataset).counts()["trainings"]
    assert found == {None: 1, "tumours": 2, "fractures": 0}
    assert charged(tmp_path / "named", "first", dataset="tumours") == AFFORDABLE - 2


def test_the_learners_of_an_earlier_aggregator_have_spent_side_by_side(tmp_path):
    for name, done in (("learners-0", 2), ("learners-1", 3)):
        earlier_release(tmp_path / "site" / "group" / "learners" / name, "group", done, member=name)
    started(tmp_path / "site", **BUDGET)
    assert charged(tmp_path / "other", "second") == AFFORDABLE - 3


@pytest.mark.parametrize("named", [{}, {"dataset": "tumours"}])
def test_what_was_spent_before_a_policy_had_a_budget_counts_once(tmp_path, named):
    assert trainings(tmp_path / "a", private("first"), None, 1) == 1
    started(tmp_path / "a", maxTrainings=9, **named)
    assert trainings(tmp_path / "a", private("first"), None, 1) == 1
    assert charged(tmp_path / "a", "first", 1, **named) == 1
    started(tmp_path / "a", **BUDGET, **named)
    assert charged(tmp_path / "b", "second", **named) == AFFORDABLE - 3


def test_other_state_directories_and_groups_without_a_budget_count(tmp_path, folder):
    for name, done in (("learners-0", 2), ("learners-1", 1)):
        trainings(tmp_path / "site" / "group" / "learners" / name, private("group"), None, done)
    trainings(tmp_path / "single", private("first"), None, 1)
    for _ in range(2):
        Record(folder).adopt([tmp_path / "site", tmp_path / "single"])
    assert charged(tmp_path / "other", "second") == AFFORDABLE - 3


def test_going_back_and_forth_between_releases_loses_nothing(tmp_path):
    assert charged(tmp_path, "first", 2) == 2
    own = BudgetFile(tmp_path / "site-budget.json")
    (account,) = own.read()
    assert account.federation == "first"
    assert account.divergences == pytest.approx(divergences(STEPS.rate, NOISE, 2 * STEPS.count))
    own.save(Account("first", "", account.order, divergences(STEPS.rate, NOISE, 3 * STEPS.count)))
    assert charged(tmp_path, "second") == AFFORDABLE - 3


def test_a_kill_at_any_write_neither_loses_nor_doubles_a_count(tmp_path, monkeypatch):
    class Killed(BaseException):
        pass

    def replace(*arguments, real=os.replace):
        if next(calls) == fatal:
            raise Killed
        return real(*arguments)

    for fatal in range(5):
        state_dir, calls, done = tmp_path / str(fatal), count(), 0
        earlier_release(state_dir, "first", 2)
        with monkeypatch.context() as patch, suppress(Killed):
            patch.setattr(Path, "replace", replace)
            done = counted(started(state_dir, dataset=f"set-{fatal}", **BUDGET), 5, attempts=1)
        assert done + counted(started(state_dir, dataset=f"set-{fatal}"), 5) == 3


@pytest.mark.parametrize("name", ["_user.json", "_user.counts"])
@pytest.mark.parametrize("damage", [lambda _: b"", lambda old: old[:-9], lambda old: old.replace(b"1", b"0")])
def test_a_damaged_record_refuses(tmp_path, folder, name, damage):
    charged(tmp_path, "first", 1)
    running = started(tmp_path, maxTrainings=5)
    counted(running, 5, attempts=1)
    (folder / name).write_bytes(damage((folder / name).read_bytes()))
    for attempt in (lambda: started(tmp_path / "new", maxTrainings=5), lambda: counted(running, 5)):
        with pytest.raises(FatalError, match=f"{name} .* cannot be read") as raised:
            attempt()
        assert raised.value.code == ExitCode.SETTINGS


@pytest.mark.parametrize("variables", [{"METISFL_BUDGET_DIR": os.devnull}, {"XDG_STATE_HOME": "", "HOME": ""}])
def test_limits_need_a_record_that_can_be_written(tmp_path, variables):
    with pytest.raises(FatalError, match="METISFL_BUDGET_DIR"):
        started(tmp_path, variables, maxEvaluations=5)
    assert started(tmp_path, variables, minBatchSize=2).record == SiteRecord()


def test_in_a_pod_the_record_is_on_the_volume():
    pod = {"HOME": "/tmp", "METISFL_POD_NAME": "site-0"}
    assert records_folder(pod, Path("/volume")) == Path("/volume/budgets")
    assert records_folder({"HOME": "/home/ann"}, Path("/volume")) == Path("/home/ann/.local/state/metisfl/budgets")


def test_the_ledger_shows_what_all_federations_have_left(tmp_path):
    limits = {"dataset": "tumours", "maxTrainings": 5, "maxEvaluations": 0}
    for name in "ab":
        charged(tmp_path / name, name, 1, **limits)
        counted(started(tmp_path / name, **BUDGET, **limits), 5, attempts=2 if name == "a" else 1)
    left = json.loads(CliRunner().invoke(ledger, [str(tmp_path / "b"), "--left", "--json"]).output)
    assert left["trainings"] == {"used": 3, "limit": 5, "left": 2}
    assert (left["evaluations"]["left"], left["statistics"]["left"]) == (0, None)
    assert left["epsilon"]["used"] == pytest.approx(epsilon_of(divergences(STEPS.rate, NOISE, 2 * STEPS.count), 1e-5))
    share = left["epsilon"]["shareLeft"]
    assert int(2 * share / (1 - share)) == AFFORDABLE - 2
    assert "3 of 5 used, 2 left" in CliRunner().invoke(ledger, [str(tmp_path / "a")]).output
