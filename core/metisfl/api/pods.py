"""What the operator tells a controller about the pods of its learners, with `PUT /v1/pods`."""

from typing import Annotated

from pydantic import BaseModel, ConfigDict, Field, StringConstraints
from pydantic.alias_generators import to_camel

_MAX_LEARNERS = 100_000
_Name = Annotated[str, StringConstraints(pattern="^[A-Za-z0-9-]{1,63}$")]


class PodsReport(BaseModel):
    """Only the operator can tell a pod that cannot run from code that fails. A controller that has this report waits
    for its absent learners without a deadline, except for the failing ones."""

    model_config = ConfigDict(alias_generator=to_camel, populate_by_name=True, extra="ignore", frozen=True)

    failing: list[_Name] = Field(
        default=[], max_length=_MAX_LEARNERS, description="Learners whose own process has failed in their current pod"
    )
    held_up: list[_Name] = Field(
        default=[], max_length=_MAX_LEARNERS, description="Aggregators whose group waits for a pod that cannot run"
    )
    reasons: dict[_Name, _Name] = Field(
        default={},
        max_length=_MAX_LEARNERS,
        json_schema_extra={"additionalProperties": False},
        description="Why a pod does not run, as the reason of a condition, by learner or by group",
    )
