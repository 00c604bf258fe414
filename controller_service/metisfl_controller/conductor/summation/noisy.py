"""Sums updates that the controller can read, and adds noise for differential privacy with unit Learner."""

from metisfl_controller.aggregation.noisy import NoisyMean
from metisfl_controller.aggregation.rule import Rule, RuleContext
from metisfl_controller.conductor.privacy.spending import PrivacyAccount
from metisfl_controller.conductor.summation.base import Summation
from metisfl_controller.rounds import messages as m


class NoisySummation(Summation):
    def __init__(self, privacy: PrivacyAccount) -> None:
        self._privacy = privacy
        self._rule: NoisyMean | None = None

    def rule_of(self, context: RuleContext) -> Rule:
        self._rule = NoisyMean(context)
        return self._rule

    async def before_finish(self, commit: m.CommitRound) -> None:
        """Charge the round to the budget, so that the charge is on disk before the noisy model exists."""
        assert self._rule is not None
        charged_round = await self._privacy.charge_round()
        self._rule.charged(charged_round.noise_multiplier, charged_round.expected_participants)
