"""Secure aggregation in the state machine: learners with real masks, on fake time, and faults at every step."""

import zlib
from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from random import Random
from typing import Any

import numpy as np
import pytest

from metisfl.api.reasons import RunReason
from metisfl.secure_aggregation.errors import SecureAggregationError
from metisfl.secure_aggregation.graph import LARGEST_COMPLETE
from metisfl.secure_aggregation.identities import Identities
from metisfl.secure_aggregation.learner_session import LearnerSession
from metisfl.secure_aggregation.masks import apply_masks
from metisfl_controller.rounds import messages as m
from metisfl_controller.rounds.machine import Machine
from metisfl_controller.rounds.phases import Phase, Resumed
from metisfl_controller.rounds.plan import Plan
from metisfl_controller.rounds.policies.selection.round_robin import RoundRobin
from metisfl_controller.rounds.requests import Request
from metisfl_controller.rounds.training.masked import messages as masks
from metisfl_controller.rounds.training.masked.training import MaskedTraining
from metisfl_controller.rounds.values.tasks import Kind, TaskId
from tests.support.masking_sessions import identities

pytestmark = pytest.mark.extended

ELEMENTS = 6
ROUNDS = 3


def update(learner: str, base: int) -> np.ndarray:
    """Quantised."""
    return np.random.default_rng([zlib.crc32(learner.encode()), base]).integers(0, 2**32, ELEMENTS, np.uint32) >> 8


@dataclass
class SimulatedLearner:
    """`sessions`: keys by task, in memory."""

    name: str
    alive: bool = True
    running: str = ""
    answers_wrongly: bool = False
    refuses: str = ""
    """Why it takes no roster."""
    examples: int = 10
    """In its reports. It announces ten."""
    identities: Identities | None = None
    sessions: dict[str, LearnerSession] = field(default_factory=dict)
    uploads: dict[str, np.ndarray] = field(default_factory=dict)
    shared: dict[str, masks.SecretsShared] = field(default_factory=dict)

    def uploaded(self, task: Any) -> m.UpdateVerified:
        attestation = self.sessions[str(task)].attest() if str(task) in self.sessions else b""
        return m.UpdateVerified(task, m.TrainingReport(self.examples, 1, attestation=attestation))

    def does(self, command: Any) -> list[m.Event]:
        """What it tells the controller."""
        task = command.task
        match command:
            case m.Dispatch() if task.kind is Kind.INITIALISE:
                return [m.InitialModelVerified(task)]
            case m.Dispatch() if task.kind is Kind.EVALUATE:
                return [m.TaskFailed(task)]
            case m.Dispatch(resend=True):
                return [self.uploaded(task)] if str(task) in self.uploads else []
            case m.Dispatch():
                self.running = str(task)
                self.sessions = {str(task): self.sessions.get(str(task)) or LearnerSession(self.identities)}
                return [masks.KeysAnnounced(task, self.sessions[str(task)].announcement)]
        session = self.sessions.get(str(task))
        if session is None:
            return [m.TaskFailed(task, "the keys are gone")]
        match command:
            case masks.SendRoster() if self.refuses:
                return [m.TaskFailed(task, self.refuses)]
            case masks.SendRoster(_, roster, position):
                if str(task) not in self.shared:
                    self.shared[str(task)] = masks.SecretsShared(task, session.share(roster, position))
                return [self.shared[str(task)]]
            case masks.PassShares() if str(task) in self.uploads:
                return []
            case masks.PassShares(_, shares):
                session.accept(shares)
                self.uploads = {str(task): update(self.name, task.base_version)}
                session.mask(self.uploads[str(task)])
                return [self.uploaded(task)]
            case masks.AskForShares(_, contributors, confirmations) if self.identities and not confirmations:
                return [masks.ContributorsConfirmed(task, session.confirm(contributors))]
            case masks.AskForShares(_, contributors, confirmations):
                shares = session.answer(contributors, confirmations)
                return [masks.SharesOpened(task, dict.fromkeys(shares, bytes(66)) if self.answers_wrongly else shares)]
        raise AssertionError(command)


@dataclass
class Simulation:
    """One federation; `fault` is asked before every message to a learner."""

    learners: int
    fault: Callable[[Simulation, SimulatedLearner, Any], None] = lambda *_: None
    min_contributors: int = 3
    quorum_percent: int = 50
    identities: Sequence[Identities | None] = ()
    """Of each learner."""
    over_select: int = 0
    on_request: bool = False
    plan: dict[str, Any] = field(default_factory=dict)
    """Further fields of the plan."""
    away: set[str] = field(default_factory=set)
    """Learners that do not return by themselves."""
    now: float = 0.0
    version: int | None = None
    stored: masks.MaskedSum | None = None
    unopened: m.CommitRound | None = None
    end: m.End | None = None
    commits: list[m.CommitRound] = field(default_factory=list)
    said: list[Any] = field(default_factory=list)
    incarnation: int = 0
    restarts: bool = False
    positions: dict[TaskId, tuple[str, int]] = field(default_factory=dict)
    """Session and position."""
    shared: dict[str, set[int]] = field(default_factory=dict)
    answered: dict[str, set[str]] = field(default_factory=dict)
    """By session, all that ever came: also what a killed controller had received."""

    def __post_init__(self) -> None:
        identities = self.identities or [None] * self.learners
        self.sites = {f"a-{i}": SimulatedLearner(f"a-{i}", identities=identities[i]) for i in range(self.learners)}
        self.start()

    def start(self) -> None:
        """Also again: what is not durable is lost."""
        self.incarnation += 1
        self.queue: deque[Any] = deque()
        self.staged: dict[str, np.ndarray] = {}
        discarded = masks.SumDiscarded(self.unopened) if self.unopened else None
        resumed = Resumed(self.version, summation=masks.SumStored(self.stored) if self.stored else discarded)
        plan = Plan(
            expected_learners=self.learners,
            min_learners=self.min_contributors,
            quorum_percent=self.quorum_percent,
            round_deadline=100.0,
            max_rounds=ROUNDS,
            min_updates=self.min_contributors,
            min_contributors=self.min_contributors,
            max_attempts=10,
            over_select=self.over_select,
            on_request=self.on_request,
        )
        self.machine = Machine(
            replace(plan, **self.plan), "uid", self.incarnation, resumed, self.now, training=MaskedTraining
        )
        self.total = np.zeros(ELEMENTS, np.uint32) if self.stored is None else self.stored_total.copy()
        for site in self.sites.values():
            if site.alive:
                self.returns(site)

    def tell(self, event: m.Event) -> None:
        self.queue.extend(self.machine.handle(event, self.now))

    def returns(self, site: SimulatedLearner) -> None:
        """A learner connects, perhaps again."""
        site.alive = True
        held = tuple(site.uploads)
        self.tell(m.LearnerReady(site.name, held, site.running if site.running not in held else "", 10))

    def dies(self, site: SimulatedLearner) -> None:
        """And what it had in memory is gone."""
        self.sites[site.name] = SimulatedLearner(site.name, alive=False, identities=site.identities)
        self.tell(m.LearnerLost(site.name))

    def run(self) -> m.End:
        for _ in range(100_000):
            if self.end is not None:
                return self.end
            self.step()
        raise AssertionError("it never ends")

    def step(self) -> None:
        """One command, or five seconds without any."""
        if self.restarts:
            self.restarts = False
            self.start()
        if self.queue:
            self.execute(self.queue.popleft())
        else:
            self.now += 5.0
            self.tell(m.Tick())
            for site in self.sites.values():
                if not site.alive and site.name not in self.away:
                    self.returns(site)

    def execute(self, command: Any) -> None:
        self.said.append(command)
        match command:
            case m.BeginRound():
                self.total[:] = 0
                self.stored = None
            case m.Fold(task):
                self.total += self.staged.pop(str(task))
            case m.AdoptInitialModel():
                self.commit(0)
            case m.TakeModel(request):
                self.commit(request.base_version)
            case masks.StoreSum(masked):
                first = self.unopened or masked.commit
                assert masked.commit.contributors == first.contributors, "two sums would differ by single updates"
                self.stored, self.stored_total = masked, self.total.copy()
                self.unopened = masked.commit
                self.tell(masks.SumStored(masked))
            case m.CommitRound():
                try:
                    apply_masks(self.total, command.before_finish.unmasking.masks())
                except SecureAggregationError as error:
                    self.tell(m.SummationFailed(RunReason.SECURE_AGGREGATION_FAILED, str(error)))
                    return
                expected = sum(update(task.learner, task.base_version).astype(np.int64) for task in command.tasks)
                assert np.array_equal(self.total, (expected % 2**32).astype(np.uint32))
                assert len(command.tasks) >= self.min_contributors
                self.commits.append(command)
                self.stored = self.unopened = None
                self.commit(command.number)
            case m.End():
                self.end = command
            case m.Dispatch(task) | masks.SendRoster(task) | masks.PassShares(task) | masks.AskForShares(task):
                self._note(command)
                self.fault(self, self.sites[task.learner], command)
                site = self.sites[task.learner]
                if site.alive and not self.restarts:
                    for event in site.does(command):
                        self.staged |= site.uploads
                        if isinstance(event, masks.SharesOpened):
                            self.answered.setdefault(self.positions[task][0], set()).add(task.learner)
                        self.tell(event)

    def _note(self, command: Any) -> None:
        match command:
            case masks.SendRoster(task, roster, position):
                self.positions[task] = roster.session, position
            case masks.PassShares(task, shares) if self.learners <= LARGEST_COMPLETE:
                session, position = self.positions[task]
                sharing = {*shares, position}
                assert self.shared.setdefault(session, sharing) == sharing, "all hear of the same learners, for ever"

    def given_up(self) -> set[str]:
        """Sessions whose sums were asked for, and are in no version."""
        committed = {self.positions[task][0] for commit in self.commits for task in commit.tasks}
        return self.answered.keys() - committed

    def commit(self, version: int) -> None:
        self.version = version
        self.tell(m.Committed(version))


def test_a_round_without_faults_exchanges_keys_and_asks_for_shares_once() -> None:
    f = Simulation(5)
    assert f.run().complete
    assert [len(commit.tasks) for commit in f.commits] == [5] * ROUNDS
    asked = [command for command in f.said if isinstance(command, masks.AskForShares)]
    assert len(asked) == 5 * ROUNDS
    sessions = {command.roster.session for command in f.said if isinstance(command, masks.SendRoster)}
    assert len(sessions) == ROUNDS


@pytest.mark.parametrize("step", [m.Dispatch, masks.SendRoster, masks.PassShares, masks.AskForShares])
@pytest.mark.parametrize("lost", [1, 2, 3])
def test_learners_lost_at_any_step_cost_at_most_another_attempt(step: type, lost: int) -> None:
    """With five learners, three open a sum; whether or not these remain, no version is wrong."""
    died: list[str] = []

    def fault(f: Simulation, site: SimulatedLearner, command: Any) -> None:
        if isinstance(command, step) and f.version == 1 and len(died) < lost and site.name not in died:
            died.append(site.name)
            f.dies(site)

    f = Simulation(5, fault)
    assert f.run().complete
    assert len(f.commits) == ROUNDS
    assert len(died) == lost
    assert f.commits[1].attempts == (2 if step is masks.AskForShares and lost == 3 else 1)


@pytest.mark.parametrize("step", [m.Dispatch, masks.SendRoster, masks.PassShares, masks.AskForShares])
def test_a_restarted_learner_that_is_needed_begins_the_round_again_at_once(step: type) -> None:
    """It has no keys any more; the others need not wait for a deadline to find out."""
    died: list[float] = []

    def fault(f: Simulation, site: SimulatedLearner, command: Any) -> None:
        if isinstance(command, step) and f.version == 1 and not died:
            died.append(f.now)
            f.dies(site)

    f = Simulation(3, fault)
    while len(f.commits) < 2:
        f.step()
    assert len(f.commits[1].contributors) == 3
    assert f.now - died[0] <= 10.0, "two ticks, of a deadline of 100 s"


@pytest.mark.parametrize("step", [m.Dispatch, masks.SendRoster, masks.PassShares, masks.AskForShares])
@pytest.mark.parametrize("min_contributors", [3, 4])
def test_rounds_wait_for_a_site_that_goes_away_at_any_step(step: type, min_contributors: int) -> None:
    def fault(f: Simulation, site: SimulatedLearner, command: Any) -> None:
        if isinstance(command, step) and site.name == "a-1" and f.version == 1 and f.away and site.alive:
            f.dies(site)

    plan = {"external_groups": frozenset({"a"}), "max_attempts": 3, "min_learners": 4}
    f = Simulation(4, fault, min_contributors=min_contributors, quorum_percent=100, plan=plan, away={"a-1"})
    while f.now < 20 * 100.0:
        f.step()
    assert (f.end, list(f.machine.awaited)) == (None, ["a-1"])
    f.away = set()
    assert f.run().complete
    assert [len(commit.contributors) for commit in f.commits] == [4] * ROUNDS


def test_a_learner_that_never_gets_through_the_exchange_of_keys_ends_the_round_by_its_deadlines() -> None:
    def fault(f: Simulation, site: SimulatedLearner, command: Any) -> None:
        if isinstance(command, masks.PassShares) and site.name == "a-0":
            f.dies(site)

    f = Simulation(3, fault)
    end = f.run()
    assert end.reason == "QuorumNotReached"
    assert "missing: a-0" in end.message
    assert f.now < 11 * 100.0, "ten attempts"


@pytest.mark.parametrize("step", [masks.SendRoster, masks.PassShares, masks.AskForShares])
def test_a_restarted_controller_goes_on_with_new_keys_or_the_same_contributors(step: type) -> None:
    restarted = []

    def fault(f: Simulation, site: SimulatedLearner, command: Any) -> None:
        if isinstance(command, step) and f.version == 1 and not restarted:
            restarted.append(f.stored)
            f.restarts = True

    f = Simulation(5, fault)
    assert f.run().complete
    assert len(f.commits) == ROUNDS
    (stored,) = restarted
    if step is masks.AskForShares:
        assert f.commits[1].tasks == stored.commit.tasks, "the same sum is opened"
    else:
        assert stored is None
        assert all(task.incarnation == 2 for task in f.commits[1].tasks)


@pytest.mark.parametrize("step", [masks.SendRoster, masks.PassShares, masks.AskForShares])
def test_a_suspended_run_goes_on_without_anybodys_keys(step: type) -> None:
    suspended = []

    def fault(f: Simulation, site: SimulatedLearner, command: Any) -> None:
        if isinstance(command, step) and f.version == 1 and not suspended:
            suspended.append(f.now)
            f.sites = {name: SimulatedLearner(name) for name in f.sites}
            f.restarts = True

    f = Simulation(5, fault)
    while len(f.commits) < 2:
        f.step()
    assert len(f.commits[1].contributors) == 5
    assert f.now - suspended[0] <= 10.0, "nobody waits for keys that are gone"


@pytest.mark.parametrize("seed", range(5))
def test_a_round_is_repeated_only_if_its_first_sum_stays_closed(seed: int) -> None:
    """Two sums of the same training would differ by single updates."""
    random, repeated = Random(seed), 0

    def fault(f: Simulation, site: SimulatedLearner, command: Any) -> None:
        if isinstance(command, masks.AskForShares) and random.random() < 0.4:
            f.dies(site)

    for _ in range(5):
        f = Simulation(random.randint(3, 8), fault)
        end = f.run()
        assert end.complete or end.reason == "SecureAggregationFailed"
        for session in f.given_up():
            members = next(c.roster for c in f.said if isinstance(c, masks.SendRoster) and c.roster.session == session)
            assert len(f.answered[session]) < members.graph.threshold
            repeated += 1
    assert repeated


def suspended_before_the_commit(f: Simulation) -> None:
    """All have answered, and then every process ends: whoever recorded the answers has the sum."""
    while not (f.queue and isinstance(f.queue[0], m.CommitRound)):
        f.step()
    f.sites = {name: SimulatedLearner(name, alive=False) for name in f.sites}
    f.start()


@pytest.mark.parametrize("restarts", [False, True])
def test_a_sum_that_was_asked_for_is_never_followed_by_one_of_fewer_learners(restarts: bool) -> None:
    f = Simulation(5)
    suspended_before_the_commit(f)
    f.away = {"a-4"}
    while f.stored is not None:
        f.step()
    f.restarts = restarts
    end = f.run()
    assert end.reason == "QuorumNotReached"
    assert "missing: a-4" in end.message
    assert "the same contributors" in end.message
    assert f.commits == []


def test_a_repeated_round_waits_for_its_contributors_and_takes_no_others() -> None:
    f = Simulation(5, away={"a-0"})
    f.dies(f.sites["a-0"])
    suspended_before_the_commit(f)
    f.away, until = {"a-4"}, f.now + 250
    while f.now < until:
        f.step()
    f.away = set()
    assert f.run().complete
    assert f.commits[0].contributors == ("a-1", "a-2", "a-3", "a-4")
    assert len(f.commits[1].contributors) == 5


@pytest.mark.parametrize("seed", range(70))
def test_every_committed_sum_is_exact_under_random_faults(seed: int) -> None:
    """Learners die, lose their connection and miss messages, and controllers die; every commit is checked."""
    random, faults = Random(seed), [0]

    def fault(f: Simulation, site: SimulatedLearner, command: Any) -> None:
        if random.random() > 0.1 or faults[0] > 20:
            return
        faults[0] += 1
        match random.choice(("dies", "reconnects", "controller")):
            case "dies":
                f.dies(site)
            case "reconnects":
                f.returns(site)
            case "controller":
                f.restarts = True

    learners = random.randint(3, 8)
    if seed < 40:
        f = Simulation(learners, fault)
    elif seed >= 50:
        f = Simulation(learners, fault, quorum_percent=random.choice((50, 100)), plan={"selection": RoundRobin(3)})
    else:
        f = Simulation(learners, fault, 2 * learners // 3 + 1, identities=identities(learners))
    end = f.run()
    assert end.complete, end.message
    assert [commit.number for commit in f.commits] == list(range(1, ROUNDS + 1))


@pytest.mark.parametrize("restarts", [False, True])
def test_with_identity_keys_a_sum_is_opened_without_a_contributor_that_is_lost_before_it_confirms(restarts) -> None:
    def fault(f: Simulation, site: SimulatedLearner, command: Any) -> None:
        if isinstance(command, masks.AskForShares) and site.name == "a-0" and site.sessions:
            site.sessions.clear()
            f.restarts = restarts

    f = Simulation(4, fault, quorum_percent=100, identities=identities(4))
    end = f.run()
    assert end.complete, end.message
    assert [(len(commit.contributors), commit.attempts) for commit in f.commits] == [(4, 1)] * ROUNDS


def test_a_learner_that_refuses_to_answer_ends_the_federation_with_the_reason() -> None:
    """Three learners, three needed: each attempt fails, and none gives a version."""

    def fault(f: Simulation, site: SimulatedLearner, command: Any) -> None:
        if isinstance(command, masks.AskForShares) and site.name == "a-0":
            site.sessions.clear()

    f = Simulation(3, fault)
    end = f.run()
    assert not end.complete
    assert end.reason == "SecureAggregationFailed"
    assert "too few of its 3 contributors answered; missing: a-0" in end.message
    assert f.commits == []
    assert f.machine.phase is Phase.ENDED


def test_a_wrong_share_that_nothing_replaces_ends_the_federation_at_once() -> None:
    """Another attempt would give a second sum, and the first may still be opened."""
    f = Simulation(3)
    wrong = f.sites["a-1"]
    wrong.answers_wrongly = True
    end = f.run()
    assert not end.complete
    assert end.reason == "SecureAggregationFailed"
    assert "one of them is wrong" in end.message
    assert f.commits == []
    assert len(f.answered) == 1


def test_a_wrong_share_is_replaced_where_others_are_left() -> None:
    f = Simulation(5)
    f.sites["a-1"].answers_wrongly = True
    assert f.run().complete
    assert len(f.commits) == ROUNDS


def test_a_task_of_another_learner_opens_nothing() -> None:
    f = Simulation(3)
    task = TaskId("uid", 1, Kind.TRAIN, 0, "b-0", 1)
    f.tell(masks.KeysAnnounced(task, LearnerSession().announcement))
    f.tell(masks.SharesOpened(task, {0: bytes(66)}))
    assert f.run().complete


@pytest.mark.parametrize(("quorum_percent", "contributors"), [(50, 4), (100, 5)])
def test_a_learner_that_returns_after_the_exchange_is_not_waited_for(quorum_percent: int, contributors: int) -> None:
    """It still has its task, but the others have no masks with it."""
    steps = [masks.SendRoster, masks.PassShares]

    def fault(f: Simulation, site: SimulatedLearner, command: Any) -> None:
        if steps and isinstance(command, steps[0]):
            if steps.pop(0) is masks.SendRoster:
                f.sites["a-0"].alive = False
                f.tell(m.LearnerLost("a-0"))
            else:
                f.returns(f.sites["a-0"])

    f = Simulation(5, fault, quorum_percent=quorum_percent)
    while not f.commits and f.end is None:
        f.step()
    assert len(f.commits[0].contributors) == contributors
    assert f.now <= 10.0, "of a deadline of 100 s"


@pytest.mark.parametrize("owner", ["a-0", "a-4"], ids=["of another learner", "its own"])
def test_a_learner_that_announces_a_key_a_second_time_is_left_out(owner: str) -> None:
    def fault(f: Simulation, site: SimulatedLearner, command: Any) -> None:
        if isinstance(command, m.Dispatch) and command.task.kind is Kind.TRAIN and site.name == "a-4":
            session = LearnerSession()
            site.sessions = {str(command.task): session}
            (other,) = f.sites[owner].sessions.values()
            session.announcement = replace(session.announcement, mask_key=other.announcement.encryption_key)

    f = Simulation(5, fault)
    assert f.run().complete
    assert [commit.lost for commit in f.commits] == [("a-4",)] * ROUNDS


def test_an_exchange_that_learners_refuse_counts_as_an_attempt() -> None:
    f = Simulation(3)
    f.sites["a-1"].refuses = "an identity key is not known here"
    end = f.run()
    assert end.reason == "QuorumNotReached"
    assert "an identity key is not known here" in end.message
    assert sum(isinstance(command, m.BeginRound) for command in f.said) == 10


def test_a_round_with_a_sparse_graph_stays_open_until_its_masks_can_be_removed() -> None:
    """Twenty updates are enough for the protocol, but each secret needs 26 shares."""
    f = Simulation(60, over_select=40)
    while not f.commits and f.end is None:
        f.step()
    (commit,) = f.commits
    assert commit.attempts == 1
    assert 26 <= len(commit.contributors) < 40


def test_learners_with_more_examples_than_they_announced_get_their_full_weight() -> None:
    f = Simulation(3)
    f.sites["a-1"].examples, f.sites["a-2"].examples = 100, 1000
    assert f.run().complete
    assert all(command.masked.largest_examples >= 1000 for command in f.said if isinstance(command, masks.StoreSum))
    assert [commit.attempts for commit in f.commits] == [1] * ROUNDS
    assert sum(isinstance(command, m.BeginRound) for command in f.said) == ROUNDS + 1


def test_the_examples_of_a_learner_that_has_left_do_not_shrink_the_others_weights() -> None:
    def fault(f: Simulation, site: SimulatedLearner, command: Any) -> None:
        if f.version == 1 and site.name == "a-0":
            f.dies(site)

    f = Simulation(4, fault, away={"a-0"})
    f.sites["a-0"].examples = 10**12
    assert f.run().complete
    assert [command.masked.largest_examples for command in f.said if isinstance(command, masks.StoreSum)][1:] == [
        10,
        10,
    ]


def test_keys_of_before_a_learners_restart_are_in_no_roster() -> None:
    def fault(f: Simulation, site: SimulatedLearner, command: Any) -> None:
        if isinstance(command, m.Dispatch) and command.round == 1 and site.name == "a-1" and not f.now:
            f.dies(f.sites["a-0"])

    f = Simulation(3, fault)
    assert f.run().complete
    assert sum(isinstance(command, m.BeginRound) for command in f.said) == ROUNDS


@pytest.mark.parametrize("straggler", [False, True])
def test_a_requested_round_is_weighed_again_within_its_deadline_only(straggler: bool) -> None:
    def fault(f: Simulation, site: SimulatedLearner, command: Any) -> None:
        if straggler and isinstance(command, masks.PassShares) and site.name == "a-0":
            site.alive = False

    f = Simulation(4, fault, on_request=True, away={"a-0"})
    f.sites["a-1"].examples = 100
    while f.version is None:
        f.step()
    f.tell(m.RoundRequested(Request(deadline_at=50.0)))
    while not isinstance(f.said[-1], m.RequestEnded):
        f.step()
    assert f.now <= 50.0
    assert ("no time is left to weigh" in f.said[-1].failure) == straggler
    assert len(f.commits) == (0 if straggler else 1)


BEFORE_THE_OPENING = [m.Dispatch, masks.SendRoster, masks.PassShares]


def drops_out(learner: str, step: type, how: str = "lost") -> Callable[..., None]:
    """A fault: the learner is lost, silent or fails whenever it reaches this step. It must be listed in `away`."""

    def fault(f: Simulation, site: SimulatedLearner, command: Any) -> None:
        if isinstance(command, step) and site.name == learner:
            site.alive = False
            if how == "lost":
                f.dies(site)
            elif how == "fails":
                f.tell(m.TaskFailed(command.task, "the loss is not finite"))

    return fault


def first_commit(f: Simulation) -> m.CommitRound:
    while not f.commits:
        assert f.end is None
        assert f.now < 1000
        f.step()
    return f.commits[0]


@pytest.mark.parametrize("step", BEFORE_THE_OPENING)
@pytest.mark.parametrize("how", ["lost", "silent", "fails"])
def test_a_missing_participant_gets_one_replacement_before_the_opening(step: type, how: str) -> None:
    plan = {"selection": RoundRobin(3), "min_learners": 8, "max_attempts": 3}
    f = Simulation(8, drops_out("a-1", step, how), quorum_percent=100, away={"a-1"}, plan=plan)
    commit = first_commit(f)
    assert (commit.contributors, commit.lost, commit.attempts) == (("a-0", "a-2", "a-3"), ("a-1",), 2)
    assert (f.now < 100) == (how == "fails"), "only a learner that may still deliver is waited for"
    first, *later = [c for c in f.said if isinstance(c, m.Dispatch) and c.round == 1 and c.task.learner == "a-0"]
    assert later[0].continues == str(first.task), "the others do not train again"


def test_a_contributor_that_is_lost_during_the_opening_is_not_replaced() -> None:
    plan = {"selection": RoundRobin(3), "max_attempts": 3}
    f = Simulation(8, drops_out("a-1", masks.AskForShares), away={"a-1"}, plan=plan)
    assert "the same contributors" in f.run().message
    assert {c.task.learner for c in f.said if isinstance(c, m.Dispatch)} == {"a-0", "a-1", "a-2"}


@pytest.mark.parametrize("step", BEFORE_THE_OPENING)
@pytest.mark.parametrize("learners", [3, 4])
def test_an_open_round_fails_after_three_deadlines_if_a_needed_learner_never_returns(step: type, learners: int) -> None:
    plan = {"min_learners": learners, "max_attempts": 3}
    f = Simulation(learners, drops_out("a-1", step), quorum_percent=100, away={"a-1"}, plan=plan)
    end = f.run()
    assert (end.reason, f.now) == ("QuorumNotReached", 300)
    assert end.message.endswith("missing: a-1")


@pytest.mark.parametrize("learners", [3, 4])
def test_a_lost_learner_that_returns_in_the_last_attempt_completes_the_round(learners: int) -> None:
    plan = {"min_learners": learners, "max_attempts": 3}
    f = Simulation(learners, drops_out("a-1", masks.PassShares), quorum_percent=100, away={"a-1"}, plan=plan)
    while f.now < 250:
        f.step()
    (old,) = [task for task in f.positions if task.learner == "a-1"]
    assert not f.machine.expects(old), "its masks belong to the first session"
    f.away, f.fault = set(), lambda *_: None
    assert len(first_commit(f).contributors) == learners


def test_a_round_continues_without_a_lost_learner_that_is_revoked_in_a_later_attempt() -> None:
    f = Simulation(4, drops_out("a-1", masks.PassShares), quorum_percent=100, away={"a-1"}, plan={"min_learners": 4})
    while f.now < 150:
        f.step()
    f.tell(m.PlanChanged(replace(f.machine.plan, revoked=frozenset({"a-1"}))))
    assert first_commit(f).contributors == ("a-0", "a-2", "a-3")
    assert f.now == 150


@pytest.mark.parametrize(("away", "contributors"), [({"a-1"}, 4), ({"a-1", "a-2", "a-3"}, 3)])
def test_a_lower_quorum_closes_a_masked_round_only_with_the_minimum_of_contributors(away, contributors) -> None:
    f = Simulation(5, quorum_percent=100, plan={"min_learners": 5, "external_groups": frozenset({"a"})})
    f.away = set(away)
    f.fault = lambda f, site, command: site.name in f.away and f.dies(site)
    while f.now < 150:
        f.step()
    f.tell(m.PlanChanged(replace(f.machine.plan, quorum_percent=1)))
    while f.now < 300 and f.machine.version == 0:
        f.step()
    f.away = set()
    assert len(first_commit(f).contributors) == contributors


@pytest.mark.parametrize(("crashes", "private", "contributors"), [(1, False, 5), (2, False, 4), (1, True, 4)])
def test_a_restarted_learner_gets_one_more_attempt_unless_that_spends_privacy(crashes, private, contributors) -> None:
    crashed: list[TaskId] = []

    def fault(f: Simulation, site: SimulatedLearner, command: Any) -> None:
        if isinstance(command, masks.PassShares) and site.name == "a-0" and len(crashed) < crashes:
            crashed.append(command.task)
            f.dies(site)
            f.returns(f.sites["a-0"])

    f = Simulation(5, fault, plan={"learners_spend_privacy": private})
    assert f.run().complete
    assert len(f.commits[0].contributors) == contributors
    assert not f.given_up()
