"""What a study asks of one site. A steward approves it, and `metisfl_learner.privacy.approval` enforces it."""

import posixpath
import re
from collections.abc import Sequence
from typing import Annotated, Self

from pydantic import BeforeValidator, Field, StringConstraints, field_serializer, model_validator

from metisfl.schemes import Scheme
from metisfl.spec import Federation, LearnerGroup
from metisfl.spec.derived import Derived, Expression, Recipe
from metisfl.spec.fields import Entrypoint, ObjectName, ParameterKey, ParameterValue, SpecModel
from metisfl.spec.initial_model import InitialModelSource
from metisfl.spec.kinds import Kind, kind_of
from metisfl.spec.noise import noise_of
from metisfl.spec.privacy import DifferentialPrivacySpec
from metisfl.spec.protocol import ProtocolType
from metisfl.spec.studies import Analyses
from metisfl.spec.table import TableSpec, TimeSpec
from metisfl.spec.training import TrainingSpec

_SPARE_TASKS = 5
_HIDDEN_LEARNERS = "HiddenLearners"
"""The name under which terms store scheme Clear if the controller adds the noise.

It must not change, because the digests of approved offers include it.
"""


class Script(SpecModel):
    """The part of `learner.command` that belongs to the study. Each site chooses the launcher before it."""

    file: Annotated[str, StringConstraints(pattern=r"\.py$", max_length=200)]
    """One of the offer's files."""

    arguments: Annotated[
        list[Annotated[str, StringConstraints(pattern=r"^[^\x00]*$", max_length=4096)]], Field(max_length=256)
    ] = []

    @classmethod
    def of(cls, command: Sequence[str]) -> Self | None:
        """Return the script in a command: the first Python file, and the arguments after it.

        Returns None if there is no such file, or if a variable assignment or `-c` precedes it, because the script alone
        would then do something else.
        """
        for index, word in enumerate(command):
            if re.match(r"\w+=", word) or word == "-c":
                break
            if word.endswith(".py") and not word.startswith("-"):
                return cls(file=posixpath.normpath(word), arguments=list(command[index + 1 :]))
        return None


class StudyTerms(SpecModel):
    """The part of a Federation that decides what leaves a site. It has nothing of other groups."""

    study: ObjectName
    """The name of the federation."""

    federation_uid: Annotated[str, StringConstraints(pattern=r"^[0-9A-Za-z-]{1,64}$")]
    dataset: ObjectName
    environment: ObjectName | None = None
    entrypoint: Entrypoint
    script: Script | None = None
    parameters: Annotated[dict[ParameterKey, ParameterValue], Field(max_length=128)]
    evaluator: bool
    table: TableSpec | None = None
    derived: Derived | None = None
    where: Expression | None = None
    analyses: Analyses | None = None
    training: TrainingSpec
    protocol: ProtocolType
    rounds: Annotated[int, Field(ge=1, le=1_000_000)]
    updates_per_round: Annotated[int, Field(ge=1, le=10_000)]
    """How many updates of one learner a round can have."""

    local_baseline: bool
    withhold_model: bool
    initial_model_from_learner: bool
    scheme: Annotated[Scheme, BeforeValidator(lambda name: Scheme.CLEAR if name == _HIDDEN_LEARNERS else name)]
    min_contributors: Annotated[int, Field(ge=0, le=1_000_000)]
    """The least number of updates in a sum; 0 without secure aggregation."""

    differential_privacy: DifferentialPrivacySpec | None = None
    masked_metrics: bool | None = None
    """Whether the site's metrics leave only in masked totals. Never False, which would change an offer's digest."""

    @field_serializer("scheme")
    def _stored_scheme(self, scheme: Scheme) -> str:
        hides_learners = scheme is Scheme.CLEAR and noise_of(self.differential_privacy).facts.at_controller
        return _HIDDEN_LEARNERS if hides_learners else scheme.value

    @model_validator(mode="after")
    def _expressions_are_valid(self) -> Self:
        if recipe := self.recipe:
            recipe.resolved()
        return self

    @classmethod
    def of(cls, federation: Federation, uid: str, group: LearnerGroup) -> Self:
        """The terms of a federation for the site of one group. Raises ValidationError without `learner.dataset`."""
        spec = federation.spec
        is_asynchronous = spec.protocol.type is ProtocolType.ASYNCHRONOUS
        return cls(
            study=federation.metadata.name,
            federation_uid=uid,
            dataset=spec.learner.dataset or "",
            environment=spec.learner.environment,
            entrypoint=spec.learner.entrypoint,
            script=Script.of(spec.learner.command or ()),
            parameters={**spec.learner.parameters, **group.parameters},
            evaluator=group.evaluates_only,
            table=spec.table and spec.table.for_sites(),
            derived=spec.derived,
            where=spec.where,
            analyses=spec.analyses,
            # The seed needs no approval, and gradient steps need the permission of the site's policy.
            training=spec.training.model_copy(update={"seed": None, "gradient_steps": None}),
            protocol=spec.protocol.type,
            rounds=spec.termination.max_rounds,
            updates_per_round=spec.protocol.asynchronous_or_default.buffer_size if is_asynchronous else 1,
            local_baseline=spec.evaluation.local_baseline,
            withhold_model=bool(spec.learner.withhold_model),
            initial_model_from_learner=spec.initial_model.from_ is InitialModelSource.FIRST_LEARNER,
            scheme=spec.scheme,
            min_contributors=spec.secure_aggregation.min_contributors if spec.secure_aggregation else 0,
            differential_privacy=spec.differential_privacy,
            masked_metrics=(spec.masks_metrics and not group.evaluates_only) or None,
        )

    @property
    def recipe(self) -> Recipe | None:
        return None if self.table is None else Recipe(table=self.table, derived=self.derived, where=self.where)

    @property
    def time(self) -> TimeSpec | None:
        return None if self.table is None else self.table.time

    @property
    def chooses_rows(self) -> bool:
        """Whether the study has analyses, expressions or a date, whose rows a policy's `rowSets` compares."""
        return bool(self.analyses or self.where or self.derived or self.time)

    @property
    def declaration(self) -> str:
        """The declaration of the table, as in `JoinResponse.table`; empty without a table."""
        recipe = self.recipe
        return recipe.declaration() if recipe else ""

    @property
    def has_statistics(self) -> bool:
        """Whether the site contributes to the statistics of a table."""
        return self.table is not None and self.table.has_statistics and not (self.evaluator or self.analyses)

    @property
    def clips(self) -> bool:
        """Whether a learner clips values beyond the declaration, because a refusal would be an answer without noise."""
        privacy = self.differential_privacy
        return bool((self.table and self.table.is_private) or (privacy and privacy.private_evaluations))

    @property
    def kind(self) -> Kind:
        """The kind of the federation as this site sees it. An evaluator is not told whether other sites train."""
        statistics = self.table.statistics if self.table else None
        return kind_of(self.analyses, statistics, evaluates_only=self.evaluator)

    @property
    def trains(self) -> bool:
        """Whether the site sends updates."""
        return self.kind.facts.has_rounds

    @property
    def is_readable(self) -> bool:
        """Whether the site sends updates or sums without masks or encryption. Its steward is told so, and consents by
        approving the study."""
        if self.scheme is Scheme.SWARM:
            return self.has_statistics
        only_sends_metrics = self.kind is Kind.VALIDATION
        return self.scheme.facts.readable_updates and not only_sends_metrics

    @property
    def planned_trainings(self) -> int:
        """The trainings of a site that takes part in every round, if no task is repeated."""
        return self.rounds * self.updates_per_round if self.trains else 0

    @property
    def planned_evaluations(self) -> int:
        """The evaluations of a site that is asked for all that it can be, if no task is repeated."""
        if not self.kind.facts.has_model:
            return 0
        privacy = self.differential_privacy
        if privacy is not None and privacy.private_evaluations:
            return privacy.private_evaluations
        if self.trains and noise_of(privacy).facts.at_controller:
            return 1  # Such learners evaluate only the last version.
        return self.rounds + 1  # The initial model is evaluated too.

    @property
    def most_trainings(self) -> int:
        """The most trainings that the site allows. That is more than the rounds need, because tasks are repeated after
        restarts and failed rounds."""
        if not self.trains:
            return 0
        return 2 * self.planned_trainings + _SPARE_TASKS

    @property
    def most_evaluations(self) -> int:
        """The most evaluations that the site allows, with the same reserve for repeated tasks as `most_trainings`."""
        if not self.kind.facts.has_model:
            return 0
        versions = self.rounds + 1  # The initial model is evaluated too.
        return 2 * versions + _SPARE_TASKS
