"""Checks who contributed to each version."""

import math
from collections import Counter

from tests.combinations.oracle.record import Record
from tests.combinations.plan import QUORUM_PERCENT, SPECIAL, Plan


def check_rounds(record: Record) -> None:
    """Every version has as many updates as protocol and selection ask for, and so has the update of every group."""
    plan = record.plan
    assert list(record.versions) == list(range(plan.rounds + 1)), f"the versions are {list(record.versions)}"
    faults = {(entry.learner, entry.round) for entry in record.journal.read("fault")}
    for version, parts in record.contributions.items():
        members = [part.member for part in parts]
        if plan.asynchronous:
            right = len(parts) == plan.spec["protocol"].get("asynchronous", {}).get("bufferSize", 1)
        else:
            asked = len(plan.members) if plan.row["selection"] == "All" else plan.selected
            fewest = max(_fewest(plan, asked, (SPECIAL, version) in faults), 3 * plan.masks_members)
            # After a deadline, both a late member and its replacement may deliver.
            right = fewest <= len(set(members)) == len(members) <= asked + plan.has_deadline
            assert {part.base for part in parts} == {version - 1}, f"version {version} has updates of another round"
        assert right, f"version {version} has updates of {members}"
        for part in parts:
            group, trained = plan.learners_of(part.member), [training.learner for training in part.trainings]
            fewest = _fewest(plan, len(group), (group[0], part.base + 1) in faults)
            assert len(trained) >= fewest, f"in version {version}, {part.member} has only updates of {trained}"


def _fewest(plan: Plan, asked: int, has_fault: bool) -> int:
    return math.ceil(asked * QUORUM_PERCENT / 100) if plan.has_deadline else asked - has_fault


def check_mergers(record: Record) -> None:
    """In a swarm, a contributor has merged each round."""
    mergers = dict(record.query("SELECT round, learner FROM mergers"))
    assert mergers.keys() == (record.contributions.keys() if record.plan.row["topology"] == "Swarm" else set())
    for version, merger in mergers.items():
        assert merger in {part.member for part in record.contributions[version]}, f"{merger} merged version {version}"


def check_updates_count_once(record: Record) -> None:
    parts = [part for parts in record.contributions.values() for part in parts]
    counted = Counter((training.learner, training.round) for part in parts for training in part.trainings)
    distinct = {(training.learner, training.round, training.seed) for training in record.trainings}
    surplus = counted - Counter((learner, round_) for learner, round_, _ in distinct)
    assert not surplus, f"more updates than trainings, by learner and round: {dict(surplus)}"


def check_events_happened(record: Record) -> None:
    """A row must not pass because its fault, interruption or aggregator played no part."""
    plan = record.plan
    assert bool(record.journal.read("fault")) == plan.has("fault"), "the faulty learner was never selected"
    assert bool(record.first_continued) == plan.has("interruption"), "no version was made after the interruption"
    if plan.has("interruption"):
        assert record.first_continued >= plan.interrupted_round, "committed versions were made again"
    if plan.has("aggregator"):
        members = {part.member for parts in record.contributions.values() for part in parts}
        assert SPECIAL in members, "the aggregator is in no version"
