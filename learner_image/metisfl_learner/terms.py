"""The terms on which a learner takes part in a federation."""

import json
import math
from collections.abc import Mapping
from dataclasses import dataclass, field, fields, replace
from types import MappingProxyType
from typing import TYPE_CHECKING

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.secure_aggregation.graph import most_colluders
from metisfl.wire.codecs import CodecError
from metisfl.wire.releases import release_refusal, too_old
from metisfl.wire.transport import Transport
from metisfl_learner.exits import ExitCode, FatalError
from metisfl_learner.layout_flags import LayoutFlags
from metisfl_learner.learner import PartitionPlace

if TYPE_CHECKING:
    from metisfl.spec.table import TableSpec


@dataclass(frozen=True)
class Terms:
    """The controller's response to Join, without the lease and most of the controller's capabilities, which may differ
    between connections. A learner that joins again keeps its instance and its results only if the terms are equal.
    """

    learner_id: str
    federation: str
    federation_uid: str
    earlier_uids: tuple[str, ...]
    parameters: Mapping[str, str]
    partition: PartitionPlace
    evaluator: bool
    transport: Transport
    secure_aggregation: pb.SecureAggregation | None
    differential_privacy: pb.DifferentialPrivacy | None = None
    source_partitions: Mapping[str, tuple[int, int]] = field(default_factory=dict, kw_only=True)
    """The index and count for each parameter whose source is not divided by `partition`."""
    possibly_shared: tuple[str, ...] = field(default=(), compare=False, kw_only=True)
    """See `metisfl.federation.sources.Sources.possibly_shared`. Not compared, as it only decides on a warning."""
    encryption: pb.Encryption | None = field(default=None, kw_only=True)
    table: str = ""
    """`spec.table` with `derived` and `where`, as JSON."""
    analyses: str = field(default="", kw_only=True)
    """`spec.analyses` as JSON."""
    seed: int | None = field(default=None, kw_only=True)
    """`spec.training.seed`."""
    layout_flags: LayoutFlags = field(default_factory=LayoutFlags, kw_only=True)
    accept: frozenset[str] = field(default=frozenset(), compare=False, kw_only=True)
    """`spec.accept`. Not compared, as a learner that it concerns has stopped, and starts anew."""
    has_contributed: bool = field(default=False, compare=False, kw_only=True)
    """Whether an update of this learner is already in the model. Not compared, as it only decides on a warning."""
    needs_storage: bool = field(default=False, compare=False, kw_only=True)
    """Whether state that would end with the pod must stop the learner. Not compared, as training changes it."""
    has_sites: bool = field(default=False, compare=False, kw_only=True)
    """Whether the federation has external groups. Not compared, so that adding one restarts no learner."""
    learners_add_noise: bool = field(default=False, compare=False, kw_only=True)
    """Whether the federation's learners train with differential privacy. Unlike `differential_privacy`, it is also set
    for evaluators. Not compared, as it only decides which counts are sent."""
    reads_fine_scores: bool = field(default=False, compare=False, kw_only=True)
    """Whether the controller has the capability FineScores. Not compared, so that its upgrade restarts no learner."""
    adds_up_losses: bool = field(default=False, compare=False, kw_only=True)
    """The same for the capability MaskedLosses."""
    statistics: str = ""
    """The statistics of the table as JSON, once they are known."""
    preparation: str = field(default="", kw_only=True)
    """How the model's file prepares the table, as JSON. It takes the place of statistics."""
    stable_split: bool = field(default=True, kw_only=True)
    """False if the rows of the table are held out by their position."""
    trained_on: Mapping[str, bool] = field(default_factory=dict, compare=False, kw_only=True)
    """See `metisfl.federation.sources.Sources.trained_on`. Not compared, so that an evaluator keeps its rows."""

    @classmethod
    def of(cls, response: pb.JoinResponse) -> Terms:
        """Return the terms in a response to Join. Raises FatalError if this release does not support them."""
        try:
            transport = Transport.of(response)
        except CodecError as error:
            raise FatalError(
                ExitCode.REFUSED,
                f"the controller needs something that this learner does not support: {error}; use images of the "
                "same release",
            ) from error
        return cls(
            learner_id=response.learner_id,
            federation=response.federation,
            federation_uid=response.federation_uid,
            earlier_uids=tuple(response.earlier_uids),
            parameters=MappingProxyType(dict(response.parameters)),
            partition=PartitionPlace(response.partition.index, response.partition.count),
            source_partitions={name: (place.index, place.count) for name, place in response.source_partitions.items()},
            possibly_shared=tuple(response.possibly_shared),
            layout_flags=LayoutFlags.of(response),
            accept=frozenset(response.accept),
            has_contributed=response.has_contributed,
            needs_storage=response.needs_storage,
            has_sites=response.has_sites,
            learners_add_noise=response.HasField("differential_privacy"),
            adds_up_losses=pb.CAPABILITY_MASKED_LOSSES in response.capabilities,
            reads_fine_scores=pb.CAPABILITY_FINE_SCORES in response.capabilities,
            seed=response.seed if response.HasField("seed") else None,
            evaluator=response.evaluator,
            transport=transport,
            table=response.table,
            analyses=response.analyses,
            statistics=response.statistics,
            preparation=response.preparation,
            stable_split=response.stable_split or not response.table,
            trained_on=dict(response.trained_on),
            secure_aggregation=response.secure_aggregation if response.HasField("secure_aggregation") else None,
            encryption=response.encryption if response.HasField("encryption") else None,
            differential_privacy=_differential_privacy(response),
        )

    @property
    def table_spec(self) -> TableSpec:
        """The parsed `table`. Raises ValueError if there is no table, or if this release cannot read it."""
        # Imported only here, because learners without a table start faster without pydantic.
        from metisfl.spec.derived import read_table

        return read_table(self.table)

    @property
    def has_expressions(self) -> bool:
        """Whether `spec.derived` or `spec.where` is set."""
        return has_expressions(self.table)

    @property
    def splits_by_time(self) -> bool:
        return splits_by_time(self.table)

    @property
    def protects_persons(self) -> bool:
        return self.differential_privacy is not None and self.differential_privacy.persons

    @property
    def colluders(self) -> int:
        """The number of colluding learners that shared noise allows for; 0 without shared noise."""
        return 0 if self.differential_privacy is None else self.differential_privacy.colluders

    @property
    def protected_person(self) -> str | None:
        """The column `table.person` in its comparable form, if the unit of privacy is Person.

        It is empty if that field is not set, and None for other units.
        """
        if not self.protects_persons:
            return None
        if not self.table:
            return ""
        from metisfl.spec.table import comparable

        return comparable(self.table_spec.person or "")

    @property
    def private_metrics(self) -> bool:
        return self.differential_privacy is not None and self.differential_privacy.private_evaluations > 0

    @property
    def is_masked(self) -> bool:
        """Whether this learner's updates and sums are masked. An evaluator takes no part in the masks."""
        return self.secure_aggregation is not None and not self.evaluator

    @property
    def collects_statistics(self) -> bool:
        """Whether the table has statistics, and they are not known yet."""
        is_known = bool(self.statistics or self.preparation)
        return bool(self.table) and not is_known and json.loads(self.table).get("statistics") != "Disabled"

    @property
    def only_collects_statistics(self) -> bool:
        return bool(self.table) and json.loads(self.table).get("statistics") == "Only"

    @property
    def masks_metrics(self) -> bool:
        """Whether this learner's metrics leave only in masked totals."""
        return self.secure_aggregation is not None and self.secure_aggregation.masks_metrics and not self.evaluator

    @property
    def private_statistics(self) -> bool:
        return bool(self.table) and json.loads(self.table).get("statistics") == "Private"

    def with_earlier_layout(self) -> Terms:
        """Return the same terms for a federation whose stored model has the layout of release 0.3."""
        return replace(self, layout_flags=replace(self.layout_flags, earlier_layout=True))

    def differences(self, other: Terms) -> list[str]:
        """Return the names of the compared fields that differ."""
        compared = (term.name for term in fields(self) if term.compare)
        different = [name for name in compared if getattr(self, name) != getattr(other, name)]
        # Layout flags can differ only in `earlier_layout`, which is the name that users know.
        return ["earlier_layout" if name == "layout_flags" else name for name in different]


def require_release(response: pb.JoinResponse) -> None:
    """Raise FatalError if the controller that has answered a Join is too old."""
    peer = "the federation's controller"
    # Controllers state their release since 0.11.0.
    refusal = release_refusal(response.software_version, peer) if response.software_version else too_old(peer)
    if refusal:
        raise FatalError(ExitCode.REFUSED, refusal)


def has_expressions(declaration: str) -> bool:
    """Return whether a table declaration, which is JSON or empty, has the key `derived` or `where`."""
    return bool(declaration) and not {"derived", "where"}.isdisjoint(json.loads(declaration))


def splits_by_time(declaration: str) -> bool:
    """Return whether a table declaration, which is JSON or empty, has `time`."""
    return bool(declaration) and json.loads(declaration).get("time") is not None


def has_texts(declaration: str) -> bool:
    """Return whether a table declaration, which is JSON or empty, has a column of type Text."""
    return bool(declaration) and any(column.get("type") == "Text" for column in json.loads(declaration)["columns"])


def _has_valid_clip_norm(terms: pb.DifferentialPrivacy) -> bool:
    """Return whether the clipping norm is in the range that a spec allows.

    Far outside of this range, the noise would underflow or overflow.
    """
    return bool(1e-25 < terms.clip_norm < 1e19)


def _differential_privacy(response: pb.JoinResponse) -> pb.DifferentialPrivacy | None:
    """Return the checked settings of differential privacy; None for evaluators, which do not train. Raises
    FatalError."""
    if response.evaluator and response.differential_privacy.private_evaluations:
        raise FatalError(ExitCode.REFUSED, "the federation has private metrics, and an evaluator's are exact")
    if response.evaluator or not response.HasField("differential_privacy"):
        return None

    terms = response.differential_privacy
    # A noise multiplier of 0 means that it is not set.
    values = (terms.epsilon, terms.delta, terms.clip_norm, terms.noise_multiplier or 1.0)
    are_positive_and_finite = all(0 < value < math.inf for value in values)
    if not are_positive_and_finite or terms.delta >= 1 or not _has_valid_clip_norm(terms):
        raise FatalError(ExitCode.REFUSED, "the controller has sent invalid settings for differential privacy")
    if terms.colluders > max(0, most_colluders(response.secure_aggregation.min_contributors)):
        raise FatalError(ExitCode.REFUSED, "the controller has asked for shared noise without masks that allow it")
    return terms
