"""A Federation together with its population, and the specs that the parts of a simulation get. Pure."""

from collections.abc import Mapping
from dataclasses import dataclass
from functools import cached_property

from metisfl.federation.partitions import PartitionPlan
from metisfl.schemes import Scheme
from metisfl.spec import Federation, FederationSpec, SpecError, parse_federation
from metisfl_simulation.errors import InputError
from metisfl_simulation.population.clients import Clients
from metisfl_simulation.population.file import Population
from metisfl_simulation.stand_in import stand_in_aggregation
from metisfl_simulation.support import refusals

_MAX_REPLICAS = 10_000
_MAX_ROUNDS = 1_000_000


class _WithoutMasks(FederationSpec):
    """Masks cancel out in the sum, so clients send their updates in the clear. `minContributors` still applies."""

    @property
    def scheme(self) -> Scheme:
        return Scheme.CLEAR


@dataclass(frozen=True)
class Scenario:
    """A Federation with the clients that simulate it. Raises InputError if it cannot be simulated."""

    federation: Federation
    """The Federation as the user has written it."""

    population: Population
    clients: Clients
    training: bool = True
    shows_time: bool = True
    """Whether the simulated time is a result. A sweep compares rounds instead."""

    def __post_init__(self) -> None:
        if problems := refusals(self.federation.spec) or self._size_problems():
            raise InputError("\n".join(problems))

    @cached_property
    def capacity(self) -> int:
        """Maximum number of connected clients."""
        return min(self.population.max_connected, len(self.clients))

    @cached_property
    def rotates(self) -> bool:
        """Whether clients must leave to make room for others."""
        return self.capacity < len(self.clients)

    @cached_property
    def time_matters(self) -> bool:
        """Whether the simulated time is a result, or can decide which updates count."""
        protocol = self.federation.spec.protocol
        has_population = bool(self.population.model_dump(exclude_defaults=True, exclude={"seed"}))
        return self.shows_time or has_population or protocol != type(protocol)()

    @property
    def resumes_exactly(self) -> bool:
        """Whether an interruption changes nothing. Neither the connected clients nor their running tasks are stored."""
        clients = self.clients
        come_and_go = self.rotates or (clients.available_percent < 100).any() or clients.lost_percent.any()
        return not come_and_go and not self.federation.spec.protocol.outlives_versions

    @cached_property
    def whole(self) -> Federation:
        """The Federation with a learner for each client."""
        return self._with_sizes(self.clients.sizes)

    @cached_property
    def connected(self) -> Federation:
        """The Federation with as many learners as can be connected. Quorum and memory are planned for these."""
        return self._with_sizes(self._connected_sizes)

    @cached_property
    def partitions(self) -> PartitionPlan:
        return PartitionPlan.of(self.whole.spec)

    @property
    def for_controller(self) -> Federation:
        """The controller's Federation. Without training, it only has the fields that decide who works when."""
        if self.training:
            return self.connected

        spec = self.connected.spec
        termination_fields = {"max_rounds", "max_duration_seconds", "too_few_learners_seconds"}
        # Evaluations take no simulated time, so only version 0 and the last one are evaluated.
        evaluation = {"every_rounds": _MAX_ROUNDS, "local_baseline": spec.evaluation.local_baseline}
        privacy = spec.privacy
        if privacy is not None and not spec.noise.facts.secret_participants:
            privacy = privacy.model_copy(update={"differential_privacy": None})

        timing_spec = type(spec).model_construct(
            learner=spec.learner,
            learner_groups=spec.learner_groups,
            training=spec.training,
            protocol=spec.protocol,
            selection=spec.selection,
            evaluation=type(spec.evaluation)(**evaluation),
            privacy=privacy,
            aggregation=stand_in_aggregation(spec),
            termination=type(spec.termination)(**spec.termination.model_dump(include=termination_fields)),
        )
        return self.connected.model_copy(update={"spec": timing_spec})

    @property
    def _connected_sizes(self) -> dict[str, int]:
        """The number of connected clients in each group, if the capacity is divided in proportion to their sizes."""
        sizes = self.clients.sizes
        shares = {name: size * self.capacity // len(self.clients) for name, size in sizes.items()}
        # What rounding down has left goes to the groups with the smallest shares.
        groups_with_room = sorted((name for name in sizes if shares[name] < sizes[name]), key=shares.__getitem__)
        remainder = self.capacity - sum(shares.values())
        for name in groups_with_room[:remainder]:
            shares[name] += 1
        return shares

    def _with_sizes(self, sizes: Mapping[str, int]) -> Federation:
        """Return the Federation with these group sizes. It is not validated, because the schema has limits for pods."""
        groups = [
            group.model_copy(
                update={"replicas": sizes.get(group.name, group.size), "external": False, "max_learners": None}
            )
            for group in self.federation.spec.learner_groups
        ]
        spec = self.federation.spec.model_copy(update={"learner_groups": groups})
        if spec.scheme.facts.masked:
            spec = _WithoutMasks.model_construct(spec.model_fields_set, **dict(spec))
        return self.federation.model_copy(update={"spec": spec})

    def _size_problems(self) -> list[str]:
        """Return why the federation cannot run with this number of clients, or an empty list if it can."""
        spec = self.federation.spec
        count = len(self.clients)
        if not count:
            return ["the population has no clients"]
        if (partitions := spec.learner.partitions or count) < count:
            return [f"spec.learner.partitions is {partitions}, but the population has {count} clients; remove it"]
        if spec.noise.facts.secret_participants and self.rotates:
            return [
                f"privacy.differentialPrivacy with unit Learner draws from all {count} clients, but maxConnected is "
                f"{self.capacity}; raise it, or simulate fewer clients"
            ]
        if self.training and self.rotates and spec.table is not None and spec.table.has_statistics:
            return [f"table.statistics need all {count} clients at once; raise maxConnected, or set them to Disabled"]

        limit = f"maxConnected is {self.capacity}" if self.rotates else f"the population has {count} clients"
        selection = spec.selection.round_robin or spec.selection.power_of_choice or spec.selection.custom
        needed_for_round = max(selection.learners if selection else 0, spec.selection.min_learners or 0)
        if needed_for_round > self.capacity:
            return [f"{limit}, but spec.selection needs {needed_for_round} learners for a round"]

        # Validate the spec as if its groups had only the clients that are connected at once.
        sizes = self._connected_sizes
        if max(sizes.values()) <= _MAX_REPLICAS:
            try:
                parse_federation(self._with_sizes(sizes).model_dump(mode="json", by_alias=True, exclude_none=True))
            except SpecError as error:
                return [f"{limit}: {problem}" for problem in error.problems]
        return []
