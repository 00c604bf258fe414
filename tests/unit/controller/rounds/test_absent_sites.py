"""A federation waits for external sites and for pods, and not for other learners, on fake time. Lines are Script's."""

import pytest

from metisfl.spec import parse_federation
from metisfl.spec.protocol import AsynchronousSpec
from metisfl_controller.rounds import messages as m
from metisfl_controller.rounds.plan import Plan
from metisfl_controller.rounds.policies.parameters import Buffering
from metisfl_controller.rounds.policies.selection.round_robin import RoundRobin
from tests.support.in_process import federation

DEADLINE = 100.0
SITES = ("north-0", "south-0", "west-0")
EXTERNAL = frozenset({"north", "south", "west"})


@pytest.fixture
def study(script):
    def started(learners=SITES, **changes):
        f = script(len(learners), **{"external_groups": EXTERNAL, "max_rounds": 9} | changes)
        f.started(*learners)
        return f

    return started


def passes(f, deadlines):
    return [line for _ in range(deadlines) for line in f.after(DEADLINE)]


def leaves(f, site, **changes):
    return f.changes(departed=frozenset({site}), **changes) + f.lost(site)


@pytest.mark.parametrize("absence", [m.LearnerLost, m.LearnerDisconnected])
def test_a_round_waits_for_a_site_and_gives_it_a_whole_deadline(study, absence):
    f = study()
    f.uploads("north-0", "south-0")
    f.after(DEADLINE - 1)
    f.do(absence("west-0"))
    assert passes(f, 50) == []
    assert list(f.machine.awaited) == ["west-0"]
    assert f.ready("west-0") == ["west-0 trains and evaluates 0"]
    assert (f.dispatched[-1].deadline, f.machine.awaited) == (f.now + DEADLINE, ())
    f.after(DEADLINE - 1)
    assert f.uploads("west-0")[-1] == "commit 1 of north-0 south-0 west-0"
    assert f.commits[-1].attempts == 1


def test_a_site_that_is_connected_and_does_not_deliver_fails_the_round(study):
    f = study()
    f.uploads("north-0", "south-0")
    assert passes(f, 3)[-1] == "Failed: QuorumNotReached at 0"


def test_an_own_learner_fails_the_round_once_no_site_is_awaited(study):
    f = study(("north-0", "own-0", "west-0"))
    f.uploads("north-0")
    f.lost("own-0", "west-0")
    assert passes(f, 9) == []
    assert list(f.machine.awaited) == ["west-0"]
    f.ready("west-0")
    f.uploads("west-0")
    assert passes(f, 3)[-1] == "Failed: QuorumNotReached at 0"


PODS = ("a-0", "b-0")


@pytest.mark.parametrize("absence", [m.LearnerLost, m.LearnerDisconnected])
@pytest.mark.parametrize("protocol", [{}, {"buffering": Buffering.of(AsynchronousSpec())}])
def test_a_run_waits_for_pods_once_an_operator_reports_on_them(study, absence, protocol):
    f = study(PODS, external_groups=frozenset(), **protocol)
    f.do(m.PodsReported())
    for learner in PODS:
        f.do(absence(learner))
    passes(f, 50)
    assert (f.end, list(f.machine.awaited)) == (None, list(PODS))
    f.ready(*PODS)
    assert any(line.startswith("commit 1") for line in f.uploads(*PODS))


def test_a_learner_that_crashes_in_every_training_fails_the_run(study):
    f = study(PODS, external_groups=frozenset())
    f.do(m.PodsReported(failing=frozenset({"b-0"})))
    f.uploads("a-0")
    for _ in range(3):
        f.lost("b-0")
        f.after(DEADLINE / 2)
        f.ready("b-0")
        ending = f.after(DEADLINE / 2)
    assert ending[-1] == "Failed: QuorumNotReached at 0"


def test_a_round_waits_for_a_connected_aggregator_whose_group_is_held_up(study):
    f = study(PODS, external_groups=frozenset())
    f.uploads("a-0")
    f.do(m.PodsReported(held_up=frozenset({"b-0"})))
    assert (passes(f, 50), list(f.machine.awaited)) == ([], ["b-0"])
    f.do(m.PodsReported())
    assert f.uploads("b-0")[-1] == "commit 1 of a-0 b-0"


def test_a_round_with_a_quorum_does_not_wait(study):
    f = study(quorum_percent=60)
    f.lost("west-0")
    assert not f.machine.awaited
    assert f.uploads("north-0", "south-0")[-1] == "commit 1 of north-0 south-0, lost west-0"


def test_absent_sites_are_replaced_at_the_deadline_even_after_the_last_attempt(study):
    f = study(selection=RoundRobin(1), max_attempts=1)
    f.lost("north-0")
    assert f.after(DEADLINE - 1) == []
    assert f.after(1) == ["south-0 trains and evaluates 0"]
    assert f.uploads("south-0")[-1] == "commit 1 of south-0, lost north-0"


@pytest.mark.parametrize(
    ("limit", "ending"),
    [
        ("too_few_learners", "Failed: TooFewLearners at 0"),
        ("max_duration", "Complete: MaxDurationReached at 0"),
        ("max_active", "Complete: MaxActiveTimeReached at 0"),
    ],
)
def test_the_limits_of_the_termination_end_the_wait(study, limit, ending):
    f = study(min_learners=1, **{limit: 10 * DEADLINE})
    f.lost("west-0")
    f.after(0)
    assert passes(f, 9) == []
    assert passes(f, 2)[-1] == ending
    assert limit != "too_few_learners" or f.end.message.endswith("missing: west-0")


def test_the_sites_that_the_next_round_needs_are_named(study):
    f = study()
    f.uploads(*SITES)
    f.lost("south-0")
    f.committed(1)
    assert list(f.machine.awaited) == ["south-0"]


def test_a_site_that_has_left_stops_counting_until_it_returns(study):
    f = study()
    f.uploads("north-0", "south-0")
    assert leaves(f, "west-0", min_learners=2)[-1] == "commit 1 of north-0 south-0, lost west-0"
    assert "begin 2" in f.committed(1)


def test_a_minimum_number_of_updates_still_holds_and_a_new_site_can_supply_it(study):
    f = study(min_updates=3)
    f.uploads("north-0", "south-0")
    assert leaves(f, "west-0") + passes(f, 9) == []
    assert f.ready("east-0")[-1] == "east-0 trains and evaluates 0"
    assert f.uploads("east-0")[-1] == "commit 1 of east-0 north-0 south-0, lost west-0"


@pytest.mark.parametrize(
    ("spec", "needed"),
    [({}, 2), ({"selection": {"minLearners": 3}}, 3), ({"privacy": {"secureAggregation": {"minContributors": 3}}}, 3)],
)
def test_a_site_that_has_left_only_lowers_the_default_of_min_learners(spec, needed):
    groups = [{"name": name, "external": True, "maxLearners": 1} for name in EXTERNAL]
    parsed = parse_federation(federation(3, 1, learnerGroups=groups, **spec)).spec
    assert Plan.of(parsed, departed=frozenset({"west-0"})).min_learners == needed


@pytest.mark.parametrize(
    ("revoked", "departed", "needed"),
    [
        (["west-0"], [], 4),
        (["west-0", "pods-1"], [], 3),
        (["west-0"], ["west-0"], 4),
        (["west-1", "pods-2", "removed-0"], [], 5),
    ],
)
def test_no_round_waits_for_a_revoked_learner(revoked, departed, needed):
    sites = [{"name": name, "external": True, "maxLearners": 1} for name in EXTERNAL]
    groups = [*sites, {"name": "pods", "replicas": 2}]
    parsed = parse_federation(federation(5, 1, learnerGroups=groups, security={"revoked": revoked})).spec
    assert Plan.of(parsed, departed=frozenset(departed)).min_learners == needed


def test_asynchronous_training_waits_while_all_sites_are_absent(study):
    f = study(buffering=Buffering.of(AsynchronousSpec()))
    f.lost(*SITES)
    passes(f, 9)
    assert (f.end, list(f.machine.awaited)) == (None, list(SITES))
    f.ready("west-0")
    assert f.uploads("west-0")[-1] == "commit 1 of west-0"


def test_asynchronous_training_does_not_start_with_the_first_site_alone(script):
    buffering = Buffering.of(AsynchronousSpec())
    f = script(3, min_learners=1, external_groups=EXTERNAL, buffering=buffering, starts_with_all_sites=True)
    f.ready("north-0", "south-0")
    passes(f, 9)
    assert (f.end, f.dispatched, list(f.machine.awaited)) == (None, [], ["west-0"])
    assert "north-0 initialises" in f.ready("west-0")


@pytest.mark.parametrize(("selection", "waits"), [({}, True), ({"minLearners": 1}, False)])
def test_min_learners_lets_asynchronous_training_start_without_some_sites(selection, waits):
    document = federation(3, 1, protocol={"type": "Asynchronous"}, selection=selection)
    assert Plan.of(parse_federation(document).spec).starts_with_all_sites is waits


def test_masked_metrics_start_with_all_sites_whatever_the_quorum(script):
    document = federation(3, 1, privacy={"secureAggregation": {"metrics": "Masked"}})
    assert Plan.of(parse_federation(document).spec).starts_with_all_sites
    f = script(3, min_learners=2, external_groups=EXTERNAL, starts_with_all_sites=True)
    f.ready("north-0", "south-0")
    passes(f, 9)
    assert (f.end, f.dispatched, list(f.machine.awaited)) == (None, [], ["west-0"])
    assert "north-0 initialises" in f.ready("west-0")


@pytest.mark.parametrize(("present", "text"), [(1, "1 of at least 2"), (2, "2 of 3"), (4, "4 of 4")])
def test_the_status_does_not_ask_for_fewer_learners_than_are_there(present, text):
    document = federation(3, 1, selection={"minLearners": 2})
    assert Plan.of(parse_federation(document).spec).attendance(present) == f"{text} learners"


@pytest.mark.parametrize(("failing", "returns"), [((), True), ((), False), (("e-0",), False)])
def test_the_end_waits_ten_minutes_for_an_evaluator_whose_pod_does_not_fail_by_itself(script, failing, returns):
    f = script(1, max_rounds=1, evaluators=("e-0",))
    f.do(m.PodsReported(frozenset(failing), frozenset()))
    f.started("a-0")
    f.uploads("a-0")
    f.committed(1)
    f.evaluates(1, a_0=0.5)
    f.after(300)
    assert (f.end is not None) == bool(failing)
    if returns:
        assert f.evaluator_ready("e-0") + f.after(5) == ["e-0 evaluates 1"]
        f.evaluator_reports(1, e_0=0.5)
    else:
        f.after(300)
    assert ("evaluator e-0 did not evaluate" in f.end.message) == (not returns)
