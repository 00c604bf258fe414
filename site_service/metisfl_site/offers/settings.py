"""`site.yaml`: whom a site listens to, and its data sets with their policies."""

from __future__ import annotations

from enum import StrEnum
from pathlib import Path
from typing import Annotated, Literal, TypeVar

from pydantic import AfterValidator, Field, StringConstraints

from metisfl.sites.policy import PolicySpec, read_object
from metisfl.spec import SpecError
from metisfl.spec.fields import ObjectName, Parameters, SpecModel
from metisfl_site.confinement.gaps import Gap
from metisfl_site.offers import OfferError
from metisfl_site.offers.format.keys import SiteName, coordinator_key, public_line

_Text = Annotated[str, StringConstraints(min_length=1, max_length=4096)]
_VariableName = Annotated[str, StringConstraints(pattern=r"^[A-Za-z_][A-Za-z0-9_]*$", max_length=200)]
_Object = TypeVar("_Object", bound=SpecModel)


class ApprovalMode(StrEnum):
    EACH_STUDY = "EachStudy"
    KNOWN_CODE = "KnownCode"
    """Code that was approved for a data set may run on it again, with any settings within the policy."""


class ConfinementMode(StrEnum):
    DISABLED = "Disabled"
    REQUIRED = "Required"


class Identity(SpecModel):
    key: _Text
    peers: _Text


class Dataset(SpecModel):
    """The fields are options of `metisfl join`. Files, and the parameter `data`, are relative to the site's folder."""

    parameters: Parameters = {}
    readable: Annotated[list[_Text], Field(max_length=200)] = []
    """Files and folders that a confined study may read besides `data`."""

    policy: PolicySpec = PolicySpec()
    model_key: _Text | None = None
    """Used in studies whose models are encrypted."""

    identity: Identity | None = None
    """Used in studies whose updates are masked."""

    share_errors: bool = False
    share_metrics: bool = True
    share_sums: bool = True


class SiteSpec(SpecModel):
    inbox: _Text
    """A folder, or an HTTP(S) address."""

    coordinator: Annotated[_Text, AfterValidator(lambda line: public_line(coordinator_key(line)))]
    approval: ApprovalMode = ApprovalMode.EACH_STUDY
    max_running: Annotated[int, Field(ge=1, le=100)] = 2
    poll_seconds: Annotated[int, Field(ge=1, le=86_400)] = 30
    confinement: ConfinementMode = ConfinementMode.DISABLED
    accepted_gaps: Annotated[list[Gap], Field(max_length=len(Gap))] = []
    variables: Annotated[list[_VariableName], Field(max_length=200)] = []
    """The service's environment variables that a confined study gets, besides the usual ones."""

    script_launcher: Annotated[list[_Text], Field(min_length=1, max_length=200)] = ["python"]
    """A command that starts a study's script, whose file and arguments are appended."""

    launcher: Annotated[list[_Text], Field(max_length=200)] = []
    """A command that starts each learner. {study}, {records} and {data} are replaced by paths."""

    notify: Annotated[list[_Text], Field(max_length=200)] = []
    """A command that gets each event as JSON on its standard input."""

    datasets: Annotated[dict[ObjectName, Dataset], Field(max_length=1000)] = {}

    @property
    def confines(self) -> bool:
        return self.confinement is ConfinementMode.REQUIRED

    def policy(self, dataset: str) -> PolicySpec:
        """The data set's name is that of its record, unless its policy names another."""
        policy = self.datasets[dataset].policy
        return policy.model_copy(update={"dataset": policy.dataset or dataset})


class Site(SpecModel):
    api_version: Literal["metisfl.dev/v1alpha1"]
    kind: Literal["Site"]
    metadata: SiteName
    spec: SiteSpec


def read(path: Path, model: type[_Object], kind: str) -> _Object:
    """The object in a YAML file. Raises OfferError."""
    try:
        return read_object(path, model, kind, "file of a site")
    except SpecError as error:
        raise OfferError(f"{path}: {'; '.join(error.problems)}") from error
