"""The two editions of a federation's spec: the latest one, and the one in effect."""

from __future__ import annotations

from metisfl.spec import FederationSpec
from metisfl_controller.configuration import Configuration
from metisfl_controller.rounds.plan import Plan
from metisfl_controller.state.members import Members


class Specs:
    """Holds the latest configuration and the federation in effect. They differ from an edit until the next round."""

    def __init__(self, configuration: Configuration) -> None:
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

    def latest_plan(self, members: Members) -> Plan:
        """Return the state machine's plan for the latest spec, without the members that have left for good."""
        return Plan.of(self.latest(), self.configuration.plan.room, members.departed)
