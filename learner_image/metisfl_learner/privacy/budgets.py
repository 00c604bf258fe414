"""Charges each training and each noisy answer to the federation's privacy budget and to the site's, before it begins.
Nothing is refunded.

If several learners of one federation use the same site's budget, they may hold the same rows. With shared noise, only
the first of them therefore adds just its share, and each of the others adds the full noise. A learner whose budget file
is damaged or cannot be written stops.
"""

import math
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field, replace
from pathlib import Path

from metisfl.differential_privacy.accountant import Divergences, as_divergences, divergences
from metisfl.differential_privacy.budget import Budget, BudgetSpentError
from metisfl.differential_privacy.shares import metrics_cost, statistics_cost
from metisfl.faults import Warn
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.shared_noise import DEVIATION, SharedStep
from metisfl.sites.budget_file import FILE, Account, BudgetFile, bounds_persons, largest, total
from metisfl.sites.record import OWN_BUDGET, Record
from metisfl_learner.exits import ExitCode, FatalError
from metisfl_learner.privacy.record import SiteRecord, fatal_if_unusable
from metisfl_learner.terms import Terms
from metisfl_learner.user_code.checks import OutOfBudgetError

_HELD_OUT = "/held-out"
"""The suffix that is added to a federation's UID to name the account of its held-out rows.

A data set's record adds up all accounts, because another fold or share moves rows from one to the other.
"""

_NOTICEABLE = 1.1
"""A warning says if the site's budget raises the noise by more than this factor."""


@dataclass(frozen=True)
class ChargedSteps:
    """The DP-SGD steps of one training, for which the privacy budget is charged.

    There are `count` steps with the sampling rate `rate`. `rounds_left` includes this training's round, and `rounds` is
    the planned total.
    """

    rate: float
    count: int
    rounds_left: int
    rounds: int
    shared: SharedStep | None = field(default=None, kw_only=True)

    @classmethod
    def of(cls, task: pb.Task, rate: float, count: int) -> ChargedSteps:
        current_round = max(task.round, 1)
        rounds = max(task.privacy.rounds, current_round)
        return cls(rate, count, rounds_left=rounds - current_round + 1, rounds=rounds)

    def of_shared(self, step: SharedStep) -> ChargedSteps:
        return replace(self, rate=step.sampling_rate, shared=step)

    def noise(self, budget: Budget, terms: pb.DifferentialPrivacy) -> float:
        """Return the noise multiplier for these steps. Raises BudgetSpentError.

        With shared noise, it is the multiplier of the whole sum, to which this learner adds the noise that is missing.
        """
        own_noise = terms.noise_multiplier or budget.noise_for(self.rate, self.count, self.rounds_left, self.rounds)
        return own_noise if self.shared is None else max(own_noise, self.shared.noise_multiplier)

    def account(self, uid: str) -> str:
        """Return the name of the account that pays in the federation with this UID."""
        return uid

    def charged(self, budget: Budget, noise: float, terms: pb.DifferentialPrivacy) -> Budget:
        """Return the budget after these steps. Raises BudgetSpentError."""
        return budget.charged(self.rate, noise, self.count)


@dataclass(frozen=True, kw_only=True)
class NoisyAnswer(ChargedSteps):
    """The privacy cost of one noisy answer: a sum for the statistics, or the histogram of an evaluation.

    It is charged as one step on all rows, with the fixed noise `multiplier`.
    """

    rate: float = 1.0
    count: int = 1
    rounds_left: int = 1
    rounds: int = 1
    multiplier: float
    held_out: bool = False
    training: ChargedSteps | None = None
    """The training that follows the statistics."""

    def noise(self, budget: Budget, terms: pb.DifferentialPrivacy) -> float:
        return self.multiplier

    def account(self, uid: str) -> str:
        return uid + _HELD_OUT if self.held_out else uid

    def charged(self, budget: Budget, noise: float, terms: pb.DifferentialPrivacy) -> Budget:
        """Return the budget after this answer. The first charge fixes the Rényi order, which is chosen for the
        training: the best order for statistics can be a bad one for sampled steps."""
        if budget.order is None:
            with suppress(BudgetSpentError):
                budget = replace(budget, order=self.with_first_training(budget, terms).order)
        return budget.charged(self.rate, noise, self.count)

    def with_first_training(self, budget: Budget, terms: pb.DifferentialPrivacy) -> Budget:
        """Return the budget after all statistics and the first round of training. Raises BudgetSpentError.

        If no training follows this answer, as for metrics, the budget is returned unchanged.
        """
        if (steps := self.training) is None:
            return budget
        after_statistics = replace(budget, spent=budget.spent + statistics_cost(terms.epsilon, terms.delta))
        return steps.charged(after_statistics, steps.noise(after_statistics, terms), terms)


@dataclass(frozen=True)
class Charge:
    noise_multiplier: float
    spent: pb.PrivacySpent
    """What the learner has spent in this federation, including this training."""


@dataclass(frozen=True)
class SiteBudget:
    """The privacy budget that a site's policy sets for all federations together.

    The costs of different federations add up. With `members`, the learners are behind the site's own aggregator and
    have different examples, so only the one that has spent most counts.

    `person` is set if the budget protects persons (see `PolicySpec.protected_person`). A person's ε also counts for a
    budget of rows, because what hides all rows of a person hides each of them. A row's ε says nothing about a person.
    """

    site: SiteRecord
    epsilon: float
    delta: float
    members: bool = False
    person: str | None = None

    def charge(self, terms: Terms, steps: ChargedSteps, least_noise: float, state_dir: Path) -> float:
        """Charge the steps, and return the noise multiplier, which this budget may raise. Raises FatalError and
        RecordError."""
        record = self.site.record
        assert terms.differential_privacy is not None
        assert record is not None
        uid = steps.account(terms.federation_uid)
        member = terms.learner_id if self.members else ""
        account_name = record.account_name(uid, member, self.site.source)
        person = terms.protected_person

        with record.budget.locked() as accounts:
            if self.person is not None and not bounds_persons(accounts, self.person):
                raise self.site.refusal(
                    "differentialPrivacy.unit",
                    "the site's data were used with unit Example or another table.person, so the ε of a person is "
                    "not known",
                )

            spent_here = largest(account.divergences for account in accounts if account.key == (account_name, member))
            spent_elsewhere = total(account for account in accounts if account.federation != account_name)
            order = accounts[0].order if accounts else None
            budget = Budget(self.epsilon, self.delta, spent_here + spent_elsewhere, order)
            try:
                reserved_for_metrics = self._unpaid_metrics_cost(terms, accounts, member)
                available = replace(budget, spent=budget.spent + reserved_for_metrics)
                if isinstance(steps, NoisyAnswer) and not spent_here.any():
                    # Statistics would be wasted on a study in which the site cannot train.
                    steps.with_first_training(available, terms.differential_privacy)
                noise = max(least_noise, steps.noise(available, terms.differential_privacy))
                budget_after = steps.charged(budget, noise, terms.differential_privacy)
            except BudgetSpentError:
                problem = "the site's privacy budget is spent"
                if terms.differential_privacy.private_evaluations:
                    problem += ", or what is left is too little for this study with its private metrics"
                raise self.site.refusal("differentialPrivacy.maxEpsilon", problem) from None

            assert budget_after.order is not None
            spent = spent_here + divergences(steps.rate, noise, steps.count)
            record.budget.save(Account(account_name, member, budget_after.order, spent, person))
            if record.dataset is None:
                BudgetFile(state_dir / OWN_BUDGET).save(Account(uid, member, budget_after.order, spent, person))

            # A sibling is another learner of this federation. Its account is named with the UID, a slash and more.
            other_names = [account.federation for account in accounts if account.federation != account_name]
            has_sibling = any(name.rpartition("/")[0] == uid for name in other_names)

        if steps.shared is not None and has_sibling:
            # A row of two learners counts twice in one sum, which would cost four times as much. The accounts only add
            # up if this learner adds the whole noise, and its share of the others' noise as well.
            return math.hypot(noise, steps.shared.noise_multiplier)
        return noise

    def _unpaid_metrics_cost(self, terms: Terms, accounts: Sequence[Account], member: str) -> Divergences:
        """Return the cost that the federation's private metrics have yet to pay.

        Training must leave that much of the budget unspent.
        """
        privacy = terms.differential_privacy
        if privacy is None or not privacy.private_evaluations:
            return as_divergences()
        key = Record.account_name(terms.federation_uid + _HELD_OUT, member, self.site.source), member
        paid = largest(account.divergences for account in accounts if account.key == key)
        # `largest` never returns less than zero.
        return largest([metrics_cost(privacy.epsilon, privacy.delta) - paid])


class Budgets:
    """Charges one learner's privacy budgets: that of the federation, and the site's if it has one.

    `dataset` is the record of the data set, which other learners of the federation may use too. Raises FatalError if a
    file is damaged.
    """

    def __init__(self, state_dir: Path, site: SiteBudget | None = None, dataset: SiteRecord | None = None) -> None:
        self.state_dir = state_dir
        self._file = BudgetFile(state_dir / FILE)
        self._site = site
        self._dataset = dataset or SiteRecord()
        with fatal_if_unusable():
            self._file.read()

    @contextmanager
    def locked(self) -> Iterator[list[Account]]:
        """Yield the accounts. No other thread or process charges them until the block ends."""
        with fatal_if_unusable(), self._file.locked() as accounts:
            yield accounts

    def charge(
        self,
        terms: Terms,
        steps: ChargedSteps,
        known: Sequence[float],
        warn: Warn,
        reported: float = 0.0,
        *,
        has_unreported: bool = False,
    ) -> Charge:
        """Charge the steps to all budgets, and return the noise to use and the total spent.

        This blocks until the charge is on disk. `known`, `reported` and `has_unreported` are what the controller says
        was spent: see `pb.PrivacyPlan`. Raises OutOfBudgetError if the federation's budget does not allow the steps,
        and FatalError if the site's does not or if a file cannot be used.
        """
        assert terms.differential_privacy is not None
        with self.locked() as accounts:
            recorded_epsilon = _recorded_epsilon(terms, steps, accounts)
            is_lost = is_behind(recorded_epsilon, reported)
            budget = _federation_budget(terms, steps, accounts, known, is_lost=is_lost)
            if is_lost and terms.private_metrics:
                # The controller only knows what the training rows have cost.
                warn("BudgetRecordLost", "this learner has lost track of the budget spent on its held-out rows")
            elif has_unreported and (is_lost or not recorded_epsilon):
                warn("BudgetRecordLost", "this learner has lost track of a training that it may have begun")

            # The federation's budget plans the noise, and the site's budget may raise it.
            try:
                noise = planned_noise = steps.noise(budget, terms.differential_privacy)
                budget_after = steps.charged(budget, planned_noise, terms.differential_privacy)
            except BudgetSpentError:
                raise OutOfBudgetError(f"ε {budget.spent_epsilon:.3g} of {budget.epsilon:g} has been spent") from None
            if self._site is not None:
                noise = self._site.charge(terms, steps, planned_noise, self.state_dir)
                budget_after = steps.charged(budget, noise, terms.differential_privacy)

            assert budget_after.order is not None
            account = Account(
                federation=steps.account(terms.federation_uid),
                member="",
                order=budget_after.order,
                divergences=budget_after.spent,
                person=terms.protected_person,
            )
            self._file.save(account)
            self._compare_with_dataset(terms, steps, noise, budget_after, warn)

        if noise > _NOTICEABLE * planned_noise:
            problem = "the rest of the site's own privacy budget needs more noise than the federation's"
            if steps.shared is not None:
                problem += ", or that budget also pays for another learner of this federation"
            warn("NoiseRaised", problem)
        elif steps.shared is not None and steps.shared.deviation(noise) > _NOTICEABLE * DEVIATION:
            warn("NoiseRaised", "the rest of this learner's privacy budget needs more than its share of the noise")

        order = 0.0 if steps.shared is None else budget_after.order
        spent = pb.PrivacySpent(epsilon=budget_after.spent_epsilon, divergences=budget_after.spent, order=order)
        spent.noise_multipliers.append(noise)
        return Charge(noise, spent)

    def _compare_with_dataset(self, terms: Terms, steps: ChargedSteps, noise: float, own: Budget, warn: Warn) -> None:
        """Add the steps' cost to the data set's record, and warn if its total exceeds what this learner has spent.

        The controller reports the largest ε of any learner, which is too low if several have the same rows. `own`
        includes what a learner has taken over from its earlier name, so that alone causes no warning.
        """
        # Policies without a name share one record, whatever their data.
        if (record := self._dataset.record) is None or record.dataset is None:
            return
        assert own.order is not None
        cost = divergences(steps.rate, noise, steps.count)
        spent_on_dataset = record.share(steps.account(terms.federation_uid), self._dataset.source, own.order, cost)
        if is_behind(own.spent_epsilon, replace(own, spent=spent_on_dataset).spent_epsilon):
            warn(
                "DatasetShared",
                "several learners of this federation have used the site's data set, so it may have cost more than the "
                "reported ε; run one learner, or give each part of the data its own dataset in the policy",
            )


def is_behind(recorded: float, reported: float) -> bool:
    """Return whether a record has less ε than its learner has reported, apart from rounding."""
    return recorded < reported * (1 - 1e-9)


def _recorded_epsilon(terms: Terms, steps: ChargedSteps, accounts: Sequence[Account]) -> float:
    """Return the ε that has been recorded so far in the account that pays for these steps."""
    assert terms.differential_privacy is not None
    account_name = steps.account(terms.federation_uid)
    spent = largest(account.divergences for account in accounts if account.federation == account_name)
    return Budget(terms.differential_privacy.epsilon, terms.differential_privacy.delta, spent).spent_epsilon


def _federation_budget(
    terms: Terms, steps: ChargedSteps, accounts: Sequence[Account], known: Sequence[float], *, is_lost: bool
) -> Budget:
    """Return the federation's budget, including what has been spent. Raises FatalError.

    A federation that continues others begins with what they have spent. `known` holds the divergences that the
    controller knows to be spent. `is_lost` says that the federation's account is missing, or is an old copy.
    """
    assert terms.differential_privacy is not None
    epsilon = terms.differential_privacy.epsilon
    delta = terms.differential_privacy.delta
    account_names = [steps.account(uid) for uid in (terms.federation_uid, *terms.earlier_uids)]
    own_accounts = [account for account in accounts if account.federation in account_names]

    person = terms.protected_person
    if person is not None and any(account.person != person for account in own_accounts):
        raise FatalError(
            ExitCode.REFUSED,
            "this federation has spent its budget with unit Example or another table.person, so the ε of a person is "
            "not known: start a new federation",
        )

    current = next((account for account in accounts if account.federation == account_names[0]), None)
    if current is not None and not is_lost:
        return Budget(epsilon, delta, current.divergences, current.order)

    # Without a usable account, take the most that the controller or any of the accounts knows of.
    try:
        recorded = [account.divergences for account in own_accounts]
        spent = largest([as_divergences(known), *recorded])
        return Budget(epsilon, delta, spent, current.order if current else None)
    except ValueError as error:
        raise FatalError(ExitCode.REFUSED, f"the controller's task is invalid: {error}") from error
