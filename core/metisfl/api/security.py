"""What `/v1/audit` answers."""

from datetime import datetime

from pydantic import BaseModel, ConfigDict, Field
from pydantic.alias_generators import to_camel


class AuditDocument(BaseModel):
    """One entry of the audit trail, as `GET /v1/audit` lists them."""

    model_config = ConfigDict(alias_generator=to_camel, populate_by_name=True, extra="ignore", frozen=True)

    time: datetime = Field(description="When it happened")
    action: str = Field(description="Enrolled, Renewed, EnrolmentRefused, Joined, JoinRefused, CallRefused or Revoked")
    learner: str = Field(description="Learner that the entry refers to, or that sent the request; empty if unknown")
    peer: str = Field(description="Address of the client")
    detail: str = Field(default="", description="Further information, such as the reason for a refusal")
