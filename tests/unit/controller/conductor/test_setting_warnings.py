"""A run warns of a setting only if it was given, and has no effect anywhere."""

from dataclasses import replace
from unittest.mock import Mock

import pytest

from metisfl.federation.sources import Sources
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.spec import parse_federation
from metisfl_controller.conductor.monitoring.monitor import Monitor
from metisfl_controller.state.registry import Registry
from metisfl_controller.state.warnings import WarningList
from metisfl_learner.checks.ignored_settings import ParameterCheck
from metisfl_learner.context.parameters import Parameters
from metisfl_learner.tasks.warnings import WarningSender
from tests.conformance.rounds import context


class Run:
    def __init__(self, **training):
        spec = {
            "learner": {"entrypoint": "learner:Mine", "parameters": {"alpha": "1"}},
            "training": training,
            "termination": {"maxRounds": 2},
            "learnerGroups": [{"name": "a"}, {"name": "b"}, {"name": "judge", "role": "Evaluator"}],
        }
        head = {"apiVersion": "metisfl.dev/v1alpha1", "kind": "Federation", "metadata": {"name": "test"}}
        self.spec = parse_federation(head | {"spec": spec}).spec
        self.registry = Registry(Sources.on_one_machine(self.spec), lease_seconds=20)
        self.warnings = WarningList(Mock())
        self.membership = Mock(contributions=set())
        self.monitor = Monitor(
            self.spec,
            self.registry,
            warnings=self.warnings,
            membership=self.membership,
            checkpoints=Mock(),
            results=Mock(),
        )

    def work(self, group, *, reads, share_text=True):
        learner = self.registry.join(group, 0, "", 0)
        site = replace(context(), parameters=Parameters(learner.parameters), evaluator=learner.evaluator)
        if reads:
            site.number("alpha", 0)
        check = ParameterCheck(site, evaluates=True)
        check.after_evaluation()
        if not learner.evaluator:
            check.after_training()
            self.membership.contributions.add(learner.id)
        message = WarningSender(site.warnings, share_text=share_text).attach(pb.LearnerMessage())
        assert share_text or b"alpha" not in message.SerializeToString()
        self.monitor.reported(learner.id, message.warnings)

    def warned_after_round(self):
        self.monitor.after_round(Mock(contributors=(), lost=()))
        return [warning.learner for warning in self.warnings]


@pytest.mark.parametrize("share_text", [True, False])
@pytest.mark.parametrize(("reader", "warned"), [("a", []), ("b", []), ("judge", []), (None, ["a-0", "b-0"])])
async def test_a_parameter_is_named_only_if_nobody_reads_it(reader, warned, share_text):
    run = Run()
    for group in ("a", "b", "judge"):
        run.work(group, reads=group == reader, share_text=share_text)
    assert run.warned_after_round() == warned


async def test_the_warning_waits_for_evaluators_but_not_for_learners_that_were_not_selected():
    run = Run()
    run.work("a", reads=False)
    assert run.warned_after_round() == []
    run.work("judge", reads=False)
    assert run.warned_after_round() == ["a-0"]
    run.work("b", reads=True)
    assert run.warned_after_round() == []
