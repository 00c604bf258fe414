"""Selection in the course of rounds, on fake time. Lines are those of conftest's Script."""

from collections.abc import Callable
from fractions import Fraction
from typing import Any

import pytest

from metisfl.faults import Fault
from metisfl.spec import parse_federation
from metisfl_controller.rounds import messages as m
from metisfl_controller.rounds.bookkeeping.selector import History, Selector
from metisfl_controller.rounds.phases import Resumed
from metisfl_controller.rounds.plan import Plan
from metisfl_controller.rounds.policies.selection.per_group import PerGroup
from metisfl_controller.rounds.policies.selection.power_of_choice import PowerOfChoice
from metisfl_controller.rounds.policies.selection.random import Random
from metisfl_controller.rounds.policies.selection.round_robin import RoundRobin
from metisfl_controller.rounds.values.evaluation import EvaluationReport, LossOffer
from metisfl_controller.rounds.values.tasks import Kind, TaskId

Scripts = Callable[..., Any]


def train_task(learner: str, version: int) -> str:
    return str(TaskId("uid", 1, Kind.TRAIN, version, learner, 1))


def test_an_unselected_learner_waits_and_is_selected_in_a_later_round(script: Scripts) -> None:
    f = script(learners=3, selection=RoundRobin(2), max_rounds=3)
    assert f.started("a-0", "a-1", "a-2") == [
        "a-2 waits",
        "begin 1",
        "a-0 trains and evaluates 0",
        "a-1 trains and evaluates 0",
    ]
    assert f.uploads("a-0", "a-1")[-1] == "commit 1 of a-0 a-1"
    assert f.committed(1) == ["a-1 waits", "begin 2", "a-0 trains and evaluates 1", "a-2 trains and evaluates 1"]
    assert f.uploads("a-0", "a-2")[-1] == "commit 2 of a-0 a-2"
    assert f.committed(2)[:1] == ["a-0 waits"]


def test_the_reason_to_wait_names_the_round(script: Scripts) -> None:
    f = script(learners=2, selection=RoundRobin(1))
    f.ready("a-0", "a-1")
    f.uploads("a-0")
    commands = f.machine.handle(m.Committed(0), f.now)
    assert m.Wait("a-1", "not selected for round 1") in commands


def test_the_quorum_refers_to_the_selected_learners(script: Scripts) -> None:
    f = script(learners=4, selection=RoundRobin(2), quorum_percent=50)
    f.started("a-0", "a-1", "a-2", "a-3")
    f.uploads("a-1")
    assert f.lost("a-0") == ["commit 1 of a-1, lost a-0"]


def test_an_unselected_learner_replaces_a_lost_one_at_the_deadline(script: Scripts) -> None:
    f = script(learners=3, selection=RoundRobin(1))
    f.started("a-0", "a-1", "a-2")
    f.lost("a-0")
    assert f.after(100) == ["a-1 trains and evaluates 0"]
    assert f.uploads("a-1")[-1] == "commit 1 of a-1, lost a-0"


def trainers(lines: list[str]) -> list[str]:
    return [line.split()[0] for line in lines if "trains" in line]


@pytest.mark.parametrize(
    "policy", [Random(Fraction(1, 10), 0), RoundRobin(10), PowerOfChoice(20, 10, "loss", 0), PerGroup(10)]
)
@pytest.mark.parametrize(("quorum", "missing"), [(100, 1), (80, 3), (100, 10)])
@pytest.mark.parametrize("lost", [True, False], ids=["lost", "stuck"])
def test_each_missing_participant_gets_one_replacement_and_the_quorum_stays(
    script: Scripts, policy: Any, quorum: int, missing: int, lost: bool
) -> None:
    f = script(learners=100, selection=policy, quorum_percent=quorum)
    selected = trainers(f.started(*(f"a-{i}" for i in range(100))))
    if lost:
        f.lost(*selected[:missing])
    f.uploads(*selected[missing:])
    replacements = trainers(f.after(100))
    assert len(replacements) == missing
    assert f.machine.round.quorum == quorum // 10
    f.uploads(*replacements)
    assert sorted(f.commits[0].contributors) == sorted(selected[missing:] + replacements)


def test_a_replaced_participant_counts_if_it_delivers_before_its_replacement(script: Scripts) -> None:
    f = script(learners=3, selection=RoundRobin(1))
    f.started("a-0", "a-1", "a-2")
    f.after(100)
    assert f.uploads("a-0")[1:] == ["commit 1 of a-0, lost a-1", "a-1 discards 0"]


def test_a_failed_replacement_is_replaced_and_does_not_reduce_the_quorum(script: Scripts) -> None:
    f = script(learners=5, selection=RoundRobin(2))
    f.started("a-0", "a-1", "a-2", "a-3", "a-4")
    f.uploads("a-0")
    f.lost("a-1")
    assert trainers(f.after(100)) == ["a-2"]
    assert f.fails("a-2") == []
    assert trainers(f.after(100)) == ["a-3"]
    assert f.uploads("a-3")[-1] == "commit 1 of a-0 a-3, lost a-1 a-2"


def test_per_group_replaces_a_learner_from_its_own_group_while_there_is_one(script: Scripts) -> None:
    f = script(learners=4, selection=PerGroup(1))
    f.started("a-0", "a-1", "b-0", "b-1")
    f.uploads("a-0")
    assert trainers(f.after(100)) == ["b-1"]
    assert trainers(f.after(100)) == ["a-1"]


def test_the_run_fails_with_the_learners_error_if_all_replacements_fail_in_the_first_round(script: Scripts) -> None:
    f = script(learners=4, selection=RoundRobin(1))
    f.started("a-0", "a-1", "a-2", "a-3")
    for learner in ("a-0", "a-1", "a-2"):
        f.fails(learner, "no such column")
    assert f.end.reason == "LearnersFailed"
    assert "a-0 and 2 more: no such column" in f.end.message


def test_a_selection_smaller_than_the_rule_needs_is_completed_when_the_round_begins(script: Scripts) -> None:
    f = script(learners=4, selection=Random(Fraction(1, 2), 0), min_updates=3)
    assert len(trainers(f.started("a-0", "a-1", "a-2", "a-3"))) == 3


def test_a_restarted_controller_asks_those_of_the_open_round_again(script: Scripts) -> None:
    """Round 2 was under way: who has had its turn in round 1 is not asked, who holds a result sends it again."""
    resumed = Resumed(version=1, started_at=900.0, learners={"a-0": History(1, 1), "a-1": History(1, 1)})
    f = script(learners=4, selection=RoundRobin(2), incarnation=2, max_rounds=9, resumed=resumed)
    f.ready("a-0", "a-1", "a-2")
    assert f.ready("a-3", kept=(train_task("a-3", 1),)) == [
        "a-3 waits",
        "a-0 waits",
        "a-1 waits",
        "begin 2",
        "a-2 trains and evaluates 1",
        "a-3 resends 1",
    ]


def test_earlier_tasks_of_an_unselected_learner_are_discarded(script: Scripts) -> None:
    resumed = Resumed(version=1, started_at=900.0, learners={"a-0": History(1, 1)})
    f = script(learners=2, selection=RoundRobin(1), incarnation=2, max_rounds=9, resumed=resumed)
    f.ready("a-0", running=train_task("a-0", 1))
    assert f.ready("a-1")[1:] == ["a-0 discards 1", "a-0 waits", "begin 2", "a-1 trains and evaluates 1"]


def test_losses_decide_who_is_chosen_next(script: Scripts) -> None:
    f = script(learners=3, selection=PowerOfChoice(3, 1, "accuracy", 0), max_rounds=9)
    begun = f.started("a-0", "a-1", "a-2")
    lines, seen = begun, []
    for version in range(3):
        (chosen,) = [line.split()[0] for line in lines if "trains" in line]
        seen.append(chosen)
        f.evaluates(version, **{chosen.replace("-", "_"): float(len(seen))})
        f.uploads(chosen)
        lines = f.committed(version + 1)
    # Each was unknown once; then the highest value counts.
    assert sorted(seen) == ["a-0", "a-1", "a-2"]
    assert f"{seen[-1]} trains and evaluates 3" in lines


def test_a_changed_policy_holds_from_the_next_round_on(script: Scripts) -> None:
    f = script(learners=3, selection=RoundRobin(1), max_rounds=9)
    f.started("a-0", "a-1", "a-2")
    values = {"expected_learners": 3, "min_learners": 3, "quorum_percent": 100, "round_deadline": 100.0}
    f.do(m.PlanChanged(Plan(**values, max_rounds=9, selection=Random(Fraction(1), 0))))  # type: ignore[arg-type]
    f.uploads("a-0")
    assert sum("trains" in line for line in f.committed(1)) == 3


def test_a_policy_with_an_unreported_metric_stops_the_run(script: Scripts) -> None:
    f = script(learners=1, selection=PowerOfChoice(1, 1, "perplexity", 0), max_rounds=9)
    f.started("a-0")
    f.evaluates(0, a_0=0.5)
    f.uploads("a-0")
    assert f.committed(1) == ["Failed: SelectionFailed at 1"]
    assert f.end.message.startswith("SelectionMetricMissing: selection uses metric 'perplexity'")


def test_after_a_restart_a_metric_is_only_missed_once_a_learner_has_evaluated() -> None:
    selector = Selector(PowerOfChoice(1, 1, "loss", 0), {"a-0": History(1, 1, {"train_loss": 0.3})})
    assert selector.remark(["a-0"]) == ""
    selector.observe(m.Evaluated("a-0", 1, EvaluationReport(10, {"accuracy": 0.5})))
    assert "which no learner has reported" in selector.remark(["a-0"])


def keeping_its_loss(learner: str, version: int, *, few_events: bool) -> m.Evaluated:
    offer = LossOffer(frozenset(["loss"]), kept=True, few_events=few_events)
    return m.Evaluated(learner, version, EvaluationReport(50, {"auc": 0.5}, losses=offer))


def test_the_masked_loss_of_an_initial_model_is_not_missed() -> None:
    selector = Selector(PowerOfChoice(1, 1, "loss", 0))
    selector.observe(keeping_its_loss("a-0", 0, few_events=False))
    assert selector.remark(["a-0"]) == ""


def test_losses_from_before_a_site_with_few_events_do_not_decide_later_rounds() -> None:
    selector = Selector(PowerOfChoice(2, 1, "loss", 0))
    for learner in ("a-0", "a-1"):
        selector.observe(m.Evaluated(learner, 0, EvaluationReport(50, {"loss": 0.7})))
    selector.observe(keeping_its_loss("a-2", 1, few_events=True))
    assert selector.remark(["a-0", "a-1", "a-2"]) == ""

    selector.observe(keeping_its_loss("a-0", 1, few_events=False))
    assert "because one has few events" in selector.remark(["a-0", "a-1", "a-2"])


def test_an_accepted_unreported_metric_causes_one_warning(script: Scripts) -> None:
    accept = frozenset([Fault.SELECTION_METRIC_MISSING])
    f = script(learners=2, selection=PowerOfChoice(2, 1, "perplexity", 0), max_rounds=9, accept=accept)
    begun, remarks = f.started("a-0", "a-1"), []
    for version in range(3):
        (chosen,) = [line.split()[0] for line in begun if "trains" in line]
        f.evaluates(version, **{chosen.replace("-", "_"): 0.5})
        f.uploads(chosen)
        begun = f.committed(version + 1)
        remarks += [line for line in begun if line.startswith("remark")]
    assert remarks == [
        "remark: selection uses metric 'perplexity', which no learner has reported; reported metrics: accuracy. "
        "Without it, only the number of examples counts"
    ]


def test_over_selection_asks_the_next_in_turn_and_needs_no_more_than_the_policy_takes(script: Scripts) -> None:
    f = script(learners=4, selection=RoundRobin(2), over_select=1)
    assert [line for line in f.started("a-0", "a-1", "a-2", "a-3") if "waits" in line] == ["a-3 waits"]
    f.uploads("a-2")
    assert f.uploads("a-1")[1].startswith("commit 1 of a-1 a-2, lost a-0")


def test_a_late_learner_takes_part_in_the_next_round_selected_or_not(script: Scripts) -> None:
    f = script(learners=3, selection=RoundRobin(2), quorum_percent=50, late_updates=True, max_rounds=9)
    f.started("a-0", "a-1", "a-2")
    late = f.tasks["a-0"]
    f.uploads("a-1")
    f.after(100)
    begun = f.committed(1)
    # In turn are a-2 and, as it was named first, a-0 or a-1; a-0 is still at its old task and is not given another.
    assert "a-0" in f.machine.participants
    assert not any(line.startswith("a-0 trains") for line in begun)
    assert f.machine.expects(late)


def plan_of(selection: dict[str, Any], **protocol: Any) -> Plan:
    return Plan.of(
        parse_federation(
            {
                "apiVersion": "metisfl.dev/v1alpha1",
                "kind": "Federation",
                "metadata": {"name": "sample"},
                "spec": {
                    "learner": {"entrypoint": "m:C"},
                    "learnerGroups": [{"name": "a", "replicas": 7}, {"name": "b", "replicas": 3}],
                    "selection": selection,
                    "protocol": {"synchronous": protocol},
                },
            }
        ).spec
    )


def test_a_round_needs_as_many_learners_as_the_quorum_of_a_full_selection() -> None:
    assert plan_of({}).min_learners == 10
    assert plan_of({}, quorumPercent=75).min_learners == 8
    assert plan_of({"type": "RoundRobin", "roundRobin": {"learners": 4}}, quorumPercent=75).min_learners == 3
    assert plan_of({"type": "PerGroup", "perGroup": {"learners": 4}}).min_learners == 7
    assert plan_of({"type": "Random", "random": {"fraction": "0.5"}, "minLearners": 9}).min_learners == 9
