"""The `Federation` object, API version metisfl.dev/v1alpha1, as pydantic models.

`metisfl_driver.cluster.crd` generates the CRD's OpenAPI schema from these models, and `kubectl explain` prints their
attribute docstrings. Only values that work are accepted; everything else is refused with a message. Each part of `spec`
has its own module, with the constraints across its fields. `metisfl.spec.constraints` collects them.
"""

from typing import Annotated, Literal, Self

from pydantic import BaseModel, ConfigDict, Field, StringConstraints, model_validator

from metisfl.faults import Fault
from metisfl.schemes import Scheme
from metisfl.spec import studies
from metisfl.spec.aggregation import AggregationSpec
from metisfl.spec.aggregation_rules import WithoutRounds
from metisfl.spec.aggregators import ParentSpec
from metisfl.spec.best import BestSpec, default_best
from metisfl.spec.conditions import Json
from metisfl.spec.constraint import BrokenConstraintsError
from metisfl.spec.constraints import check
from metisfl.spec.controller import ControllerSpec
from metisfl.spec.derived import Derived, DerivedTable, Expression, Recipe
from metisfl.spec.fields import SpecModel, as_document
from metisfl.spec.groups import LearnerGroup
from metisfl.spec.initial_model import InitialModelSpec
from metisfl.spec.kinds import Kind, kind_of
from metisfl.spec.learner import LearnerSpec
from metisfl.spec.noise import Noise, noise_of
from metisfl.spec.output import OutputSpec
from metisfl.spec.privacy import (
    DifferentialPrivacySpec,
    MetricsMasking,
    PrivacySpec,
    SecureAggregationSpec,
    SecureAggregationType,
)
from metisfl.spec.protocol import ProtocolSpec, ProtocolType
from metisfl.spec.security import SecuritySpec
from metisfl.spec.selection import SelectionSpec
from metisfl.spec.table import CONSTRAINTS as TABLE_CONSTRAINTS
from metisfl.spec.table import TableSpec
from metisfl.spec.termination import MetricSource, TerminationSpec
from metisfl.spec.topology import TopologySpec, TopologyType
from metisfl.spec.tracking import TrackingSpec
from metisfl.spec.training import EvaluationSpec, TrainingSpec
from metisfl.spec.transport import TransportSpec
from metisfl.text import SITE_LABEL
from metisfl.user_code.script_command import ENTRYPOINT as SCRIPT

API_GROUP = "metisfl.dev"
API_VERSION = "v1alpha1"
KIND = "Federation"
MANAGER = "metisfl.dev/operator"
MANAGER_PATTERN = r"^[a-z0-9]([-a-z0-9.]*[a-z0-9])?/[A-Za-z0-9]([-A-Za-z0-9_.]*[A-Za-z0-9])?$"
PLURAL = "federations"

# Names of child objects add at most "-controller" and an ordinal, and Kubernetes labels have at most 63 characters.
MAX_NAME_LENGTH = 40
MOCK_ANNOTATION = "metisfl.dev/mock"

FROM_DATA_ANNOTATION = "metisfl.dev/derived-from-data"
"""Marks a project of `metisfl new` whose files depend on the examples, which no later noise can undo."""

_NOT_PRIVATE = (
    "spec.privacy.differentialPrivacy: this project was written without --epsilon. Its files depend on the data, and "
    "noise would ruin its model. Run `metisfl new` again with --epsilon, which adds everything that is missing: "
    "declarations from public facts, bounds for all numbers and the target, private statistics and metrics, a smaller "
    "model, and steps that use the whole budget"
)


class FederationSpec(SpecModel):
    """The desired state of a federation: what learners train, how rounds run, and when training ends."""

    learner: LearnerSpec = LearnerSpec()
    table: TableSpec | None = None
    derived: Derived | None = None
    """Columns that each site computes from the columns of spec.table, in the order of this list. They follow the
    table's columns in analyses, in statistics and among a model's inputs. A site's policy must allow expressions."""

    where: Expression | None = None
    """The criteria for inclusion, joined by `and`, such as "age >= 18 and stage in ('II', 'III')", in the syntax of
    derived. Sites use only the rows that meet all criteria. Results show how many rows each criterion has excluded."""

    analyses: studies.Analyses | None = None
    """Regressions, survival curves, baseline tables and trees over the rows of all learners, instead of training. They
    run in this order, and the federation ends with their results. Learners need no code, only the parameter data with
    the path of their table. No statistics are collected, and the settings for training have no effect."""

    initial_model: InitialModelSpec = InitialModelSpec()
    training: TrainingSpec = TrainingSpec()
    evaluation: EvaluationSpec = EvaluationSpec()
    topology: TopologySpec = TopologySpec()
    protocol: ProtocolSpec = ProtocolSpec()
    selection: SelectionSpec = SelectionSpec()
    aggregation: AggregationSpec = AggregationSpec()
    transport: TransportSpec = TransportSpec()
    termination: TerminationSpec = TerminationSpec()
    learner_groups: Annotated[
        list[LearnerGroup],
        Field(
            min_length=1,
            max_length=100,
            json_schema_extra={"x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["name"]},
        ),
    ]
    """Groups of learners: where they run, and how many there are."""

    controller: ControllerSpec = ControllerSpec()
    security: SecuritySpec = SecuritySpec()
    privacy: PrivacySpec | None = None
    output: OutputSpec | None = None
    tracking: TrackingSpec | None = None
    parent: ParentSpec | None = None

    accept: Annotated[list[Fault], Field(max_length=64)] | None = None
    """Faults that do not stop this federation, such as UnitsDiffer. The result has a caveat for each. The message with
    which a run stops names its fault. After you have added it here, the run can continue."""

    suspend: bool = False
    """Stop all pods and keep the volume. When this is set to false again, training continues at the same round. A
    federation that is created suspended starts no pods until then."""

    retry_requested_at: Annotated[str, StringConstraints(min_length=1, max_length=64)] | None = None
    """Set this to a new value, such as the current time, to continue a failed federation from its last version.
    `metisfl retry` does that. It also continues a federation whose state is lost. Other federations ignore it."""

    managed_by: Annotated[str, StringConstraints(pattern=MANAGER_PATTERN, max_length=63)] = MANAGER
    """Name of the manager responsible for this object. With any value other than the default, such as
    example.org/dispatcher, this operator ignores the object and does not update its status."""

    start_deadline_seconds: Annotated[int, Field(ge=1, le=31_536_000)] | None = None
    """In a cluster: the federation fails, and all its pods are stopped, if its first round has not begun within this
    time. A federation without rounds must have ended by then. The time starts again after a suspension, an admission
    from a queue, and `metisfl retry`."""

    ttl_seconds_after_finished: Annotated[int, Field(ge=0, le=31_536_000)] | None = None
    """Time after the end of the federation at which the controller's pod and Services are deleted. The Federation and
    its volume are kept, and commands such as `metisfl model get` start the controller again. The operator's chart can
    set a default."""

    @model_validator(mode="after")
    def _analyses_have_their_learner(self) -> Self:
        """Make the built-in learner for analyses the default entrypoint if the spec has analyses."""
        if self.analyses is not None and self.learner.entrypoint == SCRIPT and not self.learner.command:
            # A default in the schema cannot depend on another field.
            object.__setattr__(self, "learner", self.learner.model_copy(update={"entrypoint": studies.ENTRYPOINT}))
        return self

    @model_validator(mode="after")
    def _texts_have_their_minimum(self) -> Self:
        """Decide an omitted `table.text.minTexts`, so that sites, aggregators and stored models are told its value."""
        if self.table is not None and self.table.text is not None:
            min_texts = 1 if self.differential_privacy else self.table.text.min_texts_or_default
            object.__setattr__(self, "table", self.table.with_default_min_texts(min_texts))
        return self

    @property
    def recipe(self) -> Recipe | None:
        return None if self.table is None else Recipe(table=self.table, derived=self.derived, where=self.where)

    @property
    def derived_table(self) -> TableSpec | None:
        """The table as statistics, analyses and models see it."""
        recipe = self.recipe
        return recipe.resolved() if recipe else None

    @property
    def custom_analyses(self) -> list[str]:
        """The entrypoints of the user's analyses."""
        return [entry.entrypoint for entry in self.analyses or () if entry.entrypoint is not None]

    @property
    def controller_entrypoints(self) -> list[str]:
        """The user's classes that the controller imports. The controller of a group needs no custom analyses, because
        it only adds up their answers."""
        parts = (self.aggregation.custom, self.selection.custom)
        entrypoints = [part.entrypoint for part in parts if part]
        if not self.parent:
            entrypoints += self.custom_analyses
        return entrypoints

    @property
    def kind(self) -> Kind:
        statistics = self.table.statistics if self.table else None
        return kind_of(self.analyses, statistics, evaluates_only=self.evaluates_only)

    @property
    def scheme(self) -> Scheme:
        """How updates are hidden at this controller. The constraints allow only one scheme at a time."""
        if self.topology.type is TopologyType.SWARM:
            return Scheme.SWARM
        return Scheme.CLEAR if self.secure_aggregation is None else Scheme(self.secure_aggregation.type)

    @property
    def balances_steps(self) -> bool:
        """Whether protocol Asynchronous chooses step sizes that make up for the learners' speeds. A rule that keeps
        each learner's whole model does that itself."""
        return (
            self.protocol.type is ProtocolType.ASYNCHRONOUS
            and not self.protocol.asynchronous_or_default.uses_published_formula
            and self.aggregation.properties.without_rounds is not WithoutRounds.UNBUFFERED
        )

    @property
    def needs_updates(self) -> bool:
        """Whether learners must send the changes made by training instead of whole models."""
        return self.balances_steps or self.protocol.asynchronous_or_default.buffer_size > 1

    @property
    def noise(self) -> Noise:
        return noise_of(self.differential_privacy)

    @property
    def secure_aggregation(self) -> SecureAggregationSpec | None:
        """The settings of secure aggregation that apply at this controller, or None.

        It is None in a federation with aggregators, whose learners mask their updates for their group's controller. The
        groups' means are not masked.
        """
        if self.privacy is None or not self.has_secure_aggregation:
            return None
        return None if any(group.aggregator for group in self.learner_groups) else self.privacy.secure_aggregation

    @property
    def has_secure_aggregation(self) -> bool:
        """Whether learners mask or encrypt their updates, for this controller or for that of their group."""
        chosen = self.privacy.secure_aggregation if self.privacy else None
        return chosen is not None and chosen.type is not SecureAggregationType.NONE

    def without_type_none(self) -> Self:
        """Return the spec without a `privacy.secureAggregation` of type None, to compare it or to send it to a peer.

        That type only keeps a new study from getting masks. Afterwards, it means the same as no setting.
        """
        if self.privacy is None or self.privacy.secure_aggregation is None or self.has_secure_aggregation:
            return self
        noise = self.privacy.differential_privacy
        return self.model_copy(update={"privacy": PrivacySpec(differential_privacy=noise) if noise else None})

    @property
    def masks_metrics(self) -> bool:
        """Whether the controller learns only totals of the learners' metrics."""
        return self.secure_aggregation is not None and self.secure_aggregation.metrics is MetricsMasking.MASKED

    def criteria(self, source: MetricSource) -> dict[str, str]:
        """Return the metric of each criterion that is judged on metrics from `source`, by the criterion's path."""
        metrics = {}
        if (best := self.evaluation.best) and best.source is source:
            metrics["evaluation.best"] = best.metric
        if (plateau := self.termination.plateau) and plateau.source is source:
            metrics["termination.plateau"] = plateau.metric
        if (target := self.termination.target_metric) and target.source is source:
            metrics["termination.targetMetric"] = target.name
        return metrics

    @property
    def best(self) -> BestSpec | None:
        """What makes a version the best one; None if none is kept."""
        return self.evaluation.best or default_best(self.termination)

    @property
    def differential_privacy(self) -> DifferentialPrivacySpec | None:
        return None if self.privacy is None else self.privacy.differential_privacy

    @property
    def training_groups(self) -> list[LearnerGroup]:
        return [group for group in self.learner_groups if not group.evaluates_only]

    @property
    def group_labels(self) -> dict[str, str]:
        """What results call the sites of groups whose names cannot spell that, by the groups' names."""
        return {group.name: label for group in self.learner_groups if (label := group.parameters.get(SITE_LABEL))}

    @property
    def evaluator_groups(self) -> list[LearnerGroup]:
        return [group for group in self.learner_groups if group.evaluates_only]

    @property
    def evaluates_only(self) -> bool:
        """Whether nobody trains: evaluators evaluate the initial model, and the federation ends."""
        return not self.training_groups

    @property
    def total_learners(self) -> int:
        """Maximum number of learners that train, in pods and outside of the cluster."""
        return sum(group.size for group in self.training_groups)

    @property
    def awaited_evaluators(self) -> int:
        """Number of evaluators to wait for: all that have pods, and one of each external group."""
        return sum(group.awaited for group in self.evaluator_groups)

    @property
    def partition_count(self) -> int:
        """Number of partitions of the data: the number in the spec, or one for each possible learner."""
        return self.learner.partitions or self.total_learners or 1


class ObjectMeta(BaseModel):
    """The part of metadata that this project reads. Other fields are kept unchanged."""

    model_config = ConfigDict(extra="allow", frozen=True)

    name: Annotated[str, Field(min_length=1, max_length=MAX_NAME_LENGTH, pattern=r"^[a-z0-9]([-a-z0-9]*[a-z0-9])?$")]
    namespace: str | None = None
    uid: str | None = None
    generation: int | None = None


class Federation(BaseModel):
    """A Federation object, from a YAML file or the API server."""

    model_config = ConfigDict(alias_generator=None, extra="ignore", frozen=True, populate_by_name=True)

    api_version: Annotated[Literal["metisfl.dev/v1alpha1"], Field(alias="apiVersion")]
    kind: Literal["Federation"]
    metadata: ObjectMeta
    spec: FederationSpec

    @model_validator(mode="after")
    def _rules_hold(self) -> Self:
        if self._is_annotated(FROM_DATA_ANNOTATION) and self.spec.noise.facts.at_learners:
            raise BrokenConstraintsError([_NOT_PRIVATE])
        document = as_document(self)
        check(document)
        # CEL rules cannot read expressions, or check analyses within their cost limit. The operator reports these.
        table = self.spec.derived_table
        if isinstance(table, DerivedTable):
            self._check_derived_table(table, document["spec"])
        if table:
            self._check_analyses(table)
        return self

    def _check_derived_table(self, table: DerivedTable, spec_document: Json) -> None:
        """Check the table with its derived columns against the constraints on tables, models and noise.

        Raises BrokenConstraintsError.
        """
        table_document = table.model_dump(mode="json", by_alias=True, exclude_none=True, exclude={"recipe"})
        other_fields = {name: value for name, value in spec_document.items() if name != "derived"}
        check({"spec": {**other_fields, "table": table_document}}, TABLE_CONSTRAINTS)
        problems: list[str] = []
        if self.spec.kind.facts.has_model:
            problems += table.recipe.leaks()
        if self.spec.noise.facts.at_learners:
            problems += table.recipe.against_noise()
        if problems:
            raise BrokenConstraintsError(f"spec: {problem}" for problem in problems)

    def _check_analyses(self, table: TableSpec) -> None:
        problems = list(studies.problems(self.spec.analyses or (), table, masked=self.spec.has_secure_aggregation))
        if problems:
            raise BrokenConstraintsError(f"spec.analyses: {problem}" for problem in problems)

    @property
    def is_mock(self) -> bool:
        """Whether `metisfl run --mock` has invented its learners' rows."""
        return self._is_annotated(MOCK_ANNOTATION)

    def _is_annotated(self, name: str) -> bool:
        other_fields = self.metadata.model_extra or {}
        return name in (other_fields.get("annotations") or {})
