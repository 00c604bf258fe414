"""The reported ε covers learners that join late, or is declared a lower bound."""

from unittest.mock import AsyncMock, MagicMock, Mock

import numpy as np
import pytest

from metisfl.differential_privacy.accountant import divergences, epsilon_of
from metisfl.differential_privacy.shares import statistics_cost
from metisfl.federation.partitions import PartitionPlan
from metisfl.federation.sources import Sources
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.spec import FederationSpec
from metisfl_controller.conductor.privacy.spending import PrivacyAccount
from metisfl_controller.state.parts.stored_warnings import StoredWarnings
from metisfl_controller.state.privacy import Spent

STUDY = {"columns": [{"name": "age", "min": "0", "max": "100"}], "statistics": "Private"}
COST = divergences(0.1, 1.5, 30)


class Run:
    """An account whose first learner, clinic-0, has joined."""

    def __init__(self, privacy=None, warnings=None, **fields):
        self.spec = FederationSpec.model_validate(
            {
                "learner": {"entrypoint": "learner:Site"},
                "learnerGroups": [{"name": "clinic", "external": True, "maxLearners": 3}],
                "privacy": {"differentialPrivacy": {"epsilon": "3", **(privacy or {})}},
                "termination": {"maxRounds": 8},
                **fields,
            }
        )
        self.store_thread = Mock()
        self.membership = Mock(contributions={})
        self.warnings = warnings or Mock(unknown_privacy="", save=AsyncMock())
        self.account = PrivacyAccount(
            self.spec,
            found=MagicMock(spent_before=Spent(), earlier_uids=()),
            evaluated_versions=(),
            store_thread=self.store_thread,
            membership=self.membership,
            warnings=self.warnings,
            metrics=Mock(),
            background=Mock(),
        )
        self.account.joined("clinic-0", self.spec)

    def train(self, learner, gone=()):
        """Returns what its task says was spent."""
        self.account.joined(learner, self.spec)
        self.account.fill(task := pb.Task(), learner, 8, lambda name: name not in gone)
        spent = pb.PrivacySpent(epsilon=epsilon_of(COST, 1e-5), divergences=COST)
        self.account.reported(learner, pb.TrainingReport(privacy=spent))
        return np.array(task.privacy.divergences)

    @property
    def unknown(self):
        return " ".join(call.args[1] for call in self.warnings.add.call_args_list)


def test_a_late_learner_begins_with_the_largest_loss():
    run = Run()
    assert not run.train("clinic-0").any()
    assert run.train("clinic-1") == pytest.approx(COST)
    run.train("clinic-0")
    run.train("clinic-1", gone=["clinic-0"])
    assert not run.unknown


def test_the_last_training_of_a_learner_that_a_late_one_may_replace_is_unknown():
    run = Run()
    run.train("clinic-0")
    run.train("clinic-1", gone=["clinic-0"])
    assert "its last training" in run.unknown


def test_a_learner_that_joins_after_private_statistics_begins_with_their_cost():
    assert Run(table=STUDY).train("clinic-1") == pytest.approx(statistics_cost(3, 1e-5))


@pytest.mark.parametrize(("versions", "is_unknown"), [([2], False), ([1], True), ([2, 3], True)])
def test_private_metrics_of_a_late_learner_count_unless_it_may_have_paid_twice(versions, is_unknown):
    run = Run({"metrics": "Private", "evaluatedVersions": 2})
    run.train("clinic-0")
    run.account.evaluates(1, "clinic-0")
    run.train("clinic-1")
    for version in versions:
        run.account.evaluates(version, "clinic-1")
    assert ("paid twice" in run.unknown) == is_unknown


@pytest.mark.parametrize(("reason", "why"), [("BudgetRecordLost", "has lost"), ("DatasetShared", "one data set")])
def test_a_warning_of_a_learner_makes_epsilon_a_lower_bound(reason, why):
    (run := Run()).account.warned({"NoiseRaised"})
    assert not run.unknown
    run.account.warned({reason})
    assert why in run.unknown


def test_a_learner_that_joins_again_is_told_of_a_training_that_it_has_not_reported():
    def is_told(*, joins):
        if joins:
            run.account.joined("clinic-0", run.spec)
        run.account.fill(task := pb.Task(), "clinic-0", 8, bool)
        return task.privacy.has_unreported

    (run := Run()).train("clinic-0")
    assert [is_told(joins=each) for each in (True, False, True)] == [False, False, True]
    run.train("clinic-0")
    assert not is_told(joins=False)


def with_files(**files):
    """A spec in which each group has two learners that share the given file."""
    groups = [{"name": name, "replicas": 2, "parameters": {"data": file}} for name, file in files.items()]
    return FederationSpec.model_validate({"learner": {"entrypoint": "learner:Site"}, "learnerGroups": groups})


@pytest.mark.parametrize(("file", "have_moved"), [("c.csv", False), ("a.csv", True)])
async def test_a_removed_group_moves_no_rows_if_it_returns_with_its_own_data(file, have_moved):
    run = Run()
    stored = Mock()
    stored.plan.return_value = stored.division.return_value = None

    def record(plan, division):
        stored.plan.return_value, stored.division.return_value = plan, division

    stored.record = record
    run.store_thread.run = AsyncMock(side_effect=lambda call: call(Mock(partitions=stored)))
    run.membership.histories = ["a-0", "a-1", "b-0", "b-1", "c-0", "c-1"]

    staying = {"a": "a.csv", "b": "b.csv"}
    first = with_files(**staying, c="c.csv")
    for spec in (first, with_files(**staying), with_files(**staying, c=file)):
        await run.account.divide(Sources.on_one_machine(spec, PartitionPlan.of(first)))
    assert ("held-out rows may have been trained on" in run.unknown) == have_moved
    assert ("rows have moved" in run.unknown) == have_moved


@pytest.mark.parametrize("has_own_learners", [False, True])
async def test_after_a_restore_epsilon_is_a_lower_bound_until_all_sites_have_reported(has_own_learners):
    groups = [{"name": "clinic", "external": True, "maxLearners": 3}, {"name": "lab"}]
    run = Run(warnings=StoredWarnings(AsyncMock(), Mock()), learnerGroups=groups if has_own_learners else groups[:1])
    run.account.joined("clinic-1", run.spec)
    await run.account.restored(run.spec)
    run.train("clinic-0")
    assert "restored from a backup" in run.account.document.unknown
    run.train("clinic-1")
    assert bool(run.account.document.unknown) == has_own_learners
