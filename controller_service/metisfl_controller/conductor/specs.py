"""A federation's latest spec, and the one in effect."""

from collections.abc import Callable, Mapping
from dataclasses import replace
from typing import Any

from metisfl.spec import FederationSpec
from metisfl_controller.configuration import Configuration
from metisfl_controller.rounds.plan import Plan
from metisfl_controller.rounds.policies.selection.custom import CustomSelection
from metisfl_controller.rounds.values.names import group_of
from metisfl_controller.state.parts.checkpoints import Checkpoints
from metisfl_controller.state.parts.membership import Membership


class Specs:
    """Holds the latest configuration and the federation in effect. They differ from an edit until the next round."""

    def __init__(
        self,
        configuration: Configuration,
        membership: Membership,
        checkpoints: Checkpoints,
        rule_state: Callable[[], Mapping[str, Any]],
    ) -> None:
        self._membership = membership
        self._checkpoints = checkpoints
        self._rule_state = rule_state
        self.configuration = configuration
        """The latest configuration."""
        self.federation = configuration.federation
        """The federation in effect."""

    def latest(self) -> FederationSpec:
        """Return the spec of the latest configuration, which may not be in effect yet."""
        return self.configuration.federation.spec

    def in_effect(self) -> FederationSpec:
        """Return the spec that the current round follows."""
        return self.federation.spec

    def latest_plan(self) -> Plan:
        """Return the state machine's plan for the latest spec. It waits neither for members that have left for good,
        nor for groups that are only invited."""
        plan = Plan.of(self.latest(), self.configuration.plan.room, self._membership.members.departed, self.invited())
        return self.with_rule_state(plan)

    def with_rule_state(self, plan: Plan) -> Plan:
        """Return a plan whose selection, if it is the user's, can read the state of the user's rule."""
        if not isinstance(plan.selection, CustomSelection):
            return plan
        return replace(plan, selection=replace(plan.selection, rule_state=self._rule_state))

    def invited(self) -> frozenset[str]:
        """Return the external groups that were added after the training had begun, and from which nobody has joined."""
        external = frozenset(group.name for group in self.latest().training_groups if group.external)
        # No members are recorded if the participants are secret.
        if not (external and self._checkpoints.latest and self._membership.members.known):
            return frozenset()
        return external.difference(self._membership.first_groups, map(group_of, self._membership.members.known))
