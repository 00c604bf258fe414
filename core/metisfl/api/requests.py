"""The documents with which an aggregator asks its group's controller for a round, and gets the result.

`POST /v1/rounds` takes a `RoundRequest` as its query and a model as its body, a safetensors file.
`GET /v1/rounds/requested` answers with a `RequestedRoundDocument`, and `GET /v1/tensors` with a
`TensorsDocument`. `PUT /v1/tensors/frozen` takes the parent's frozen tensors as a safetensors file.
"""

from typing import Annotated

from pydantic import BaseModel, ConfigDict, Field
from pydantic.alias_generators import to_camel

from metisfl.api.documents import WarningDocument


class _Document(BaseModel):
    model_config = ConfigDict(alias_generator=to_camel, populate_by_name=True, extra="ignore", frozen=True)


class RoundRequest(_Document):
    """A round for a given model. What concerns training has the meaning of the same fields in a learner's task."""

    id: Annotated[str, Field(min_length=1, max_length=200)]
    """Identifies the request. If it is sent again, as after a restart, its round goes on, or its result is kept."""

    train: bool = True
    """Train from the model and aggregate, or only evaluate it."""

    evaluate: bool = True
    """Whether learners evaluate the model before they train from it."""

    deadline_seconds: Annotated[float, Field(gt=0)] | None = None
    """How long the round may take; by default as the federation's protocol says."""

    overtime_seconds: Annotated[float, Field(ge=0, allow_inf_nan=False)] = 0.0
    """How much longer a round without a quorum at its deadline may take. It closes as soon as it has one."""

    round: Annotated[int, Field(ge=0)] = 0
    """The number of the parent's round."""

    epochs: Annotated[int, Field(ge=1)] = 1
    steps: Annotated[int, Field(ge=0)] = 0
    batch_size: Annotated[int, Field(ge=1)] = 32
    learning_rate: Annotated[float, Field(ge=0)] = 0.05
    proximal_mu: Annotated[float, Field(ge=0)] = 0.0
    seed: Annotated[int, Field(ge=0)] = 0
    max_rounds: Annotated[int, Field(ge=0, lt=2**32)] = 0
    explicit_settings: list[str] = []
    uncertain_settings: list[str] = []

    planned_rounds: Annotated[int, Field(ge=0, lt=2**32)] | None = None
    divergences: Annotated[str, Field(max_length=4096, pattern=r"^([0-9a-f]{16})*$")] | None = None
    """With differential privacy: the PrivacyPlan of the parent's task. Its divergences are little-endian float64, in
    hexadecimal digits."""


_MetricExamples = Annotated[
    dict[str, int], Field(description="Examples behind each metric that only some of the learners have reported")
]


class EvaluationSummary(_Document):
    """Weighted means over the learners, and the totals of their sums."""

    examples: int
    metrics: dict[str, float]
    sums: dict[str, list[list[float]]] = Field(default={}, description="For each pooled metric, as a list of rows")
    metric_examples: _MetricExamples = {}
    metric_tokens: dict[str, int] = Field(
        default={}, description="Tokens behind each mean over tokens, or 0 if it is weighted by examples"
    )


class TrainingSummary(_Document):
    """What a round was made of. Its model is `GET /v1/models/{version}`."""

    version: int
    contributors: int
    examples: int = Field(description="Sum over the contributors, and so the weight of the model")
    batches: int = Field(description="Likewise")
    metrics: dict[str, float] = Field(description="Example-weighted means of what learners reported for training")
    metric_examples: _MetricExamples = {}
    used_examples: int = Field(default=0, description="Different examples in their steps; 0 unless all have sent it")
    epsilon: float | None = Field(default=None, description="With differential privacy: the largest of any learner")
    divergences: list[float] = Field(default=[], description="Likewise, for each order of the accountant")
    noise_multipliers: list[float] = Field(default=[], description="The lowest and the highest so far, if known")


class RequestedRoundDocument(_Document):
    """The status of the round that was requested last."""

    id: str
    ended: bool = False
    message: str = Field(default="", description="Why it has failed; empty if it has not")
    participants: int = 0
    contributions: int = 0
    working: bool = Field(default=False, description="Whether a learner is at long work that has not stalled")
    seconds_left: int | None = Field(default=None, description="An estimate for the slowest learner, if there is one")
    evaluate: bool = Field(default=True, description="Whether the request asked for an evaluation")
    evaluation: EvaluationSummary | None = Field(default=None, description="Metrics of the given model, once known")
    warnings: list[WarningDocument] = Field(
        default=[], description="The group's list, once the round has ended or while work takes long"
    )
    result: TrainingSummary | None = None
    budget_spent: bool = Field(default=False, description="Whether it has failed because the privacy budget is spent")


class TensorsDocument(_Document):
    """Names of a model's tensors, in the model's order."""

    sent: list[str] = Field(description="In each round")
    not_trainable: list[str] = Field(default=[], description="Those of them that are not trained")
    frameworks: list[str] = Field(default=[], description="The frameworks of the learners that have joined")
    frozen: list[str] = Field(default=[], description="They never change, and are sent once")
    ties: dict[str, str] = Field(default={}, description="From second names, which are not sent, to first ones")
    declared: list[str] = Field(
        default=[], description="All tensors that are not frozen, as the learners list them; empty until one is ready"
    )
    declared_ties: dict[str, str] = Field(default={}, description="The learners' ties, also those that are sent twice")
    input_names: str = Field(default="{}", description="Columns, classes and vocabularies, as in model files: JSON")

    @property
    def sent_as(self) -> dict[str, str]:
        """For each tensor that is not frozen, in the learners' order, the name under which it is sent."""
        names = self.declared
        if not names:
            tied_names = [name for name, original in self.ties.items() if original in self.sent]
            names = [*self.sent, *tied_names]
        return {name: self.ties.get(name, name) for name in names}


class EndRequest(_Document):
    """`POST /v1/federation/end`: the parent's federation has ended, and so the group's."""

    complete: bool
    message: Annotated[str, Field(max_length=10_000)]
