"""The account of who has made a version: each learner's examples, its weight, and its contributions. Pure.

The table of learners, the summary and the warning ExamplesLeftOut all come from it. It does not ask why a learner is
missing, only whether the selection has passed it over.
"""

import math
from collections import Counter
from collections.abc import Mapping, Set
from dataclasses import dataclass

from metisfl.text import listed
from metisfl_controller.rounds.plan import Plan
from metisfl_controller.rounds.values.names import by_number, group_of
from metisfl_controller.state.members import Member, Members
from metisfl_controller.state.weights import Blend, Contributor, ModelWeights

MISSED_TURNS = 5
"""If versions keep earlier updates, a learner is left out once it has been silent for so many of its usual turns."""

LEAST_OF_DUE_WEIGHT = 0.25
"""An asynchronous learner is left out if it has less than this part of its due weight, now and over the whole run."""

_NAMED_LEARNERS = 3


@dataclass(frozen=True)
class Population:
    """Says whether all learners are known and expected to stay. Both hold in a real federation."""

    is_known: bool = True
    """False if the learners that join are only a sample, as in a simulation whose clients take turns to connect."""

    stays: bool = True
    """False if learners come and go by design, as simulated clients do."""


@dataclass(frozen=True)
class Entry:
    """One learner's part in a version."""

    examples: int
    used_examples: int
    """The number of its examples that this version or an earlier one was trained on."""

    missing_examples: int
    """The number of the learner's examples that recent rounds should have trained on, but have not.

    This is all of them if the learner was left out. For an aggregator, it can also be a part.
    """

    weight_share: float | None
    """The learner's share of the version's weight; None if the rule has no weights that are known."""

    last_version: int | None
    """The last version to which the learner has contributed; None if it has never contributed."""

    rounds: int
    """The number of versions up to this one to which the learner has contributed."""


@dataclass(frozen=True)
class Account:
    """The entries of all learners that are known, for one version."""

    version: int
    entries: Mapping[str, Entry]
    members: int
    """The number of learners, including those that are expected and have never joined."""

    examples: int | None
    """The examples of all entries; None if these are only a sample of the learners."""

    keeps_earlier_updates: bool
    departed: frozenset[str] = frozenset()
    """The learners whose sites have left for good."""

    unseen_groups: tuple[str, ...] = ()
    """The groups of which no learner has ever joined."""

    spends_privacy: bool = False
    """Whether training costs a privacy budget, so that a finished run cannot be extended."""

    def without_contribution(self) -> list[str]:
        """Return the learners and groups that have no part in the version, or nothing if learners are only a sample."""
        if self.examples is None:
            return []
        return [*by_number(name for name, entry in self.entries.items() if not entry.rounds), *self.unseen_groups]

    def example_share(self, learner: str) -> float | None:
        """Return the learner's fraction of all examples, or None if either count is zero or unknown."""
        entry = self.entries[learner]
        return entry.examples / self.examples if entry.examples and self.examples else None

    def examples_left_out(self, *, is_final: bool = True) -> str:
        """Return the message of the warning ExamplesLeftOut, or an empty text if no examples were left out.

        `is_final` is false if the account is that of an earlier, best version.
        """
        names = by_number(name for name, entry in self.entries.items() if entry.missing_examples)
        if not names or not self.examples:
            return ""

        names.sort(key=lambda name: self.entries[name].missing_examples, reverse=True)
        missing_examples = sum(entry.missing_examples for entry in self.entries.values())
        total_in_words = "training examples" if len(self.entries) == self.members else "known training examples"
        percent = 100 * missing_examples / self.examples
        missing_in_words = f"{percent:.3g} % of the {total_in_words} ({missing_examples:,} of {self.examples:,})"

        if self.departed.issuperset(names):
            advice = "further rounds cannot include a site that has left, unless it joins again"
        elif not is_final:
            advice = "compare it with the final version"
        elif self.keeps_earlier_updates or self.spends_privacy:
            advice = "check whether these learners are away or slow"
        else:
            advice = "to include them, continue the run for another round, unless their training fails"

        version = f"the {'final' if is_final else 'best'} version {self.version}"
        if any(self.entries[name].rounds for name in names):
            return (
                f"{version} was made with little or no recent training on {missing_in_words}, "
                f"which are at {listed(map(self._describe_learner, names), _NAMED_LEARNERS)}; {advice}"
            )
        return f"{version} was made without {missing_in_words}, which are at {listed(names, _NAMED_LEARNERS)}; {advice}"

    def _describe_learner(self, learner: str) -> str:
        entry = self.entries[learner]
        if entry.last_version is None:
            return f"{learner} (in no version)"
        if entry.missing_examples < entry.examples:
            return f"{learner} (some of its learners)"
        if self.keeps_earlier_updates:
            part = f"{100 * (entry.weight_share or 0):.1f} % of the weight"
        else:
            part = f"{entry.rounds} of {self.version} rounds"
        return f"{learner} ({part}, last in version {entry.last_version})"


def account_of(
    plan: Plan, weights: ModelWeights, members: Members, most_examples: Mapping[str, int], population: Population
) -> Account:
    """Return each learner's examples, weight and contributions for the last version in `weights`.

    `most_examples` is the largest number of examples that each learner has reported with an update in the whole run.
    """
    shares = weights.shares()
    # A learner that has contributed stays in the account after it has been removed from the federation.
    names = {*weights.contributors, *most_examples, *filter(plan.is_member, members.known)}
    current_learners = sum(1 for name in names if plan.is_member(name) or shares.get(name))
    # Nobody has missed a turn in the initial version.
    turns = _Turns(plan, weights, shares, current_learners, population) if weights.newest else None

    entries = {}
    for name in names:
        member = members.get(name)
        contributor = weights.contributors.get(name)
        latest_examples = contributor.examples if contributor else 0
        examples = latest_examples or member.examples
        used_examples = latest_examples
        if member.is_aggregator:
            # An aggregator reports the examples of those of its learners that have delivered.
            examples = max(member.examples, most_examples.get(name, 0))
            used_examples = contributor.most_examples if contributor else 0

        is_expected = population.is_known and plan.is_member(name)
        missing_examples = 0
        if is_expected and turns is not None and turns.is_left_out(name, member, contributor):
            missing_examples = examples
        elif contributor is not None and plan.is_member(name):
            missing_examples = examples - latest_examples
        entries[name] = Entry(
            examples=examples,
            used_examples=used_examples,
            missing_examples=missing_examples,
            weight_share=shares.get(name, 0.0) if weights.weighing.is_known else None,
            last_version=contributor.last_version if contributor else None,
            rounds=contributor.versions if contributor else 0,
        )

    seen_groups = {group_of(name) for name in (*names, *plan.revoked)}
    all_examples = sum(entry.examples for entry in entries.values())
    return Account(
        version=weights.version,
        entries=entries,
        members=_number_of_members(plan, names),
        examples=all_examples if population.is_known else None,
        keeps_earlier_updates=weights.weighing.blend is not Blend.ROUND,
        departed=members.departed,
        unseen_groups=tuple(
            name for name, size in (plan.group_sizes or {}).items() if size and name not in seen_groups
        ),
        spends_privacy=plan.learners_spend_privacy,
    )


def _number_of_members(plan: Plan, names: Set[str]) -> int:
    """Count the known and the expected learners. An external group is expected to have one learner, and any other group
    all of its learners."""
    count_by_group = Counter(group_of(name) for name in names)
    for group, size in (plan.group_sizes or {}).items():
        expected_count = 1 if group in plan.external_groups else size
        revoked_count = sum(group_of(name) == group for name in plan.revoked)
        count_by_group[group] = max(count_by_group[group], expected_count - revoked_count)
    return count_by_group.total()


class _Turns:
    """Decides whether a learner was left out of the newest version, given how often it should contribute."""

    def __init__(
        self, plan: Plan, weights: ModelWeights, shares: Mapping[str, float], learners: int, population: Population
    ) -> None:
        assert weights.newest is not None
        self._version = weights.newest.version
        self._blend = weights.weighing.blend
        self._stays = population.stays
        self._selects_a_subset = plan.selects_a_subset
        # Spare participants are meant to miss their round.
        self._missed = frozenset() if plan.over_select else frozenset(weights.newest.lost)
        self._versions_per_turn = 1
        """The number of versions in which each learner would contribute once."""
        if self._selects_a_subset or plan.buffering is not None:
            self._versions_per_turn = math.ceil(learners / max(1, len(weights.newest.tasks)))
        self._underweight_learners = _underweight_learners(weights, shares) if plan.buffering is not None else set()

    def is_left_out(self, name: str, member: Member, contributor: Contributor | None) -> bool:
        """Return whether a learner has missed its turn. `contributor` is None if it has never contributed.

        A learner that was available, and that the selection has merely passed over, is not left out.
        """
        was_available = name not in self._missed and not (member.is_away and self._stays)
        if self._selects_a_subset and was_available:
            return False
        if contributor is None:
            return True

        silent_versions = self._version - contributor.last_version
        if self._blend is Blend.ROUND:
            return name in self._missed or silent_versions >= self._versions_per_turn

        # Versions keep earlier updates, so a learner's silence is compared with its own pace.
        versions_per_update = contributor.last_version / contributor.versions
        usual_turn = max(self._versions_per_turn, versions_per_update)
        return silent_versions > MISSED_TURNS * usual_turn or name in self._underweight_learners


def _underweight_learners(weights: ModelWeights, shares: Mapping[str, float]) -> set[str]:
    """Return the learners that have far less than their due weight, both in `shares` and over the whole run.

    The current share alone is not enough, because with mixing it depends on who has delivered last.
    """
    shares_of_run = weights.shares_of_run()
    return {
        name
        for name, due_share in weights.due_shares().items()
        if max(shares.get(name, 0.0), shares_of_run.get(name, 0.0)) < LEAST_OF_DUE_WEIGHT * due_share
    }
