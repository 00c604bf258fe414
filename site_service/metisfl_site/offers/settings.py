"""`site.yaml`: whom a site listens to, and its data sets with their policies."""

from enum import StrEnum
from pathlib import Path
from typing import Annotated, Literal

from pydantic import AfterValidator, Field, StringConstraints

from metisfl.faults import Fault
from metisfl.sites.policy import PolicySpec, read_object
from metisfl.spec import SpecError
from metisfl.spec.fields import ObjectName, Parameters, SpecModel
from metisfl_site.confinement.gaps import Gap
from metisfl_site.offers import OfferError
from metisfl_site.offers.format.keys import SiteCard, SiteName, coordinator_key, public_line

_Text = Annotated[str, StringConstraints(min_length=1, max_length=4096)]
_VariableName = Annotated[str, StringConstraints(pattern=r"^[A-Za-z_][A-Za-z0-9_]*$", max_length=200)]


class ApprovalMode(StrEnum):
    EACH_STUDY = "EachStudy"
    KNOWN_CODE = "KnownCode"
    """Code that was approved for a data set may run on it again, with any settings within the policy."""


class ConfinementMode(StrEnum):
    DISABLED = "Disabled"
    REQUIRED = "Required"


class Identity(SpecModel):
    key: _Text
    """The file with the site's private identity key."""

    peers: _Text
    """The file with the public identity keys of all sites."""


class Dataset(SpecModel):
    """The fields are options of `metisfl join`. Files, and the parameter `data`, are relative to the site's folder."""

    parameters: Parameters = {}
    """Parameters that the site passes to the learner, such as the path in `data`."""

    readable: Annotated[list[_Text], Field(max_length=200)] = []
    """Files and folders that a confined study may read besides `data`."""

    policy: PolicySpec = PolicySpec()
    """The `spec` of a SitePolicy. Its limits apply to all studies on the data set together. An empty policy has
    the floors, and allows neither gradient steps nor analyses."""

    model_key: _Text | None = None
    """The file with the key for studies whose models are encrypted. Other studies run without it."""

    identity: Identity | None = None
    """The keys for studies whose updates are masked. Other studies run without them."""

    share_errors: bool = False
    """Whether to send the messages of exceptions, which may contain data."""

    accept: list[Fault] | None = None
    """The faults that do not stop a study on this data set, such as UnitsDiffer. Its result then has a caveat."""

    share_metrics: bool = True
    """Whether the controller may show this site's own metrics. To send none at all, set `metrics: []` in the policy."""

    share_sums: bool = True
    """Whether to send the counts and sums from which metrics over all sites are computed."""


class Environment(SpecModel):
    python: _Text
    """The environment's interpreter, such as `/opt/envs/torch-2/bin/python`. A relative path begins in the site's
    folder."""

    script_launcher: Annotated[list[_Text], Field(max_length=200)] = []
    """A command that starts scripts in this environment. By default, it is the site's `scriptLauncher`, whose program
    must then be beside the interpreter."""


class SiteSpec(SpecModel):
    inbox: _Text
    """The folder or HTTP(S) address where offers arrive."""

    coordinator: Annotated[_Text, AfterValidator(lambda line: public_line(coordinator_key(line)))]
    """The public key of the coordinator whose offers are accepted."""

    approval: ApprovalMode = ApprovalMode.EACH_STUDY
    """`EachStudy`: the steward approves every study. `KnownCode`: code that was approved for a data set may run on it
    again, with any settings within the policy. That is never a consent to plain updates."""

    max_running: Annotated[int, Field(ge=1, le=100)] = 2
    """How many studies may run at the same time. The others wait, and the oldest offer starts first."""

    poll_seconds: Annotated[int, Field(ge=1, le=86_400)] = 30
    """How often the service looks for offers."""

    confinement: ConfinementMode = ConfinementMode.DISABLED
    """`Required`: each study runs in a sandbox. `site init` writes this, unless it has `--no-confine`."""

    accepted_gaps: Annotated[list[Gap], Field(max_length=len(Gap))] = []
    """Restrictions of the sandbox that this machine need not enforce."""

    variables: Annotated[list[_VariableName], Field(max_length=200)] = []
    """The service's environment variables that a confined study gets, besides the usual ones."""

    script_launcher: Annotated[list[_Text], Field(min_length=1, max_length=200)] = ["python"]
    """A command that starts a study's script, such as `[torchrun, --standalone]`. The script's file and arguments are
    appended."""

    launcher: Annotated[list[_Text], Field(max_length=200)] = []
    """A command that starts each learner, such as another sandbox. The learner's command is appended, and `{study}`,
    `{records}` and `{data}` are replaced by paths. It must not change the working directory or the process group. With
    a launcher, every accepted gap is assumed to apply."""

    notify: Annotated[list[_Text], Field(max_length=200)] = []
    """A command that gets each event as JSON on its standard input."""

    environments: Annotated[dict[ObjectName, Environment], Field(max_length=100)] = {}
    """The site's Python environments, by the names that studies use in `learner.environment`. Each needs the service's
    release of MetisFL or a later one, with the extra `learner`."""

    datasets: Annotated[dict[ObjectName, Dataset], Field(max_length=1000)] = {}
    """The site's data sets, by the names that studies use in `learner.dataset`. Files, and the parameter `data`, are
    relative to the site's folder."""

    @property
    def confines(self) -> bool:
        return self.confinement is ConfinementMode.REQUIRED

    def policy(self, dataset: str) -> PolicySpec:
        """Return a data set's policy. Its record has the data set's name, unless the policy names another."""
        policy = self.datasets[dataset].policy
        return policy.model_copy(update={"dataset": policy.dataset or dataset})


class Site(SpecModel):
    api_version: Literal["metisfl.dev/v1alpha1"]
    kind: Literal["Site"]
    metadata: SiteName
    spec: SiteSpec


def read[Object: SpecModel](path: Path, model: type[Object], kind: str, what: str = "file of a site") -> Object:
    """The object in a YAML file. Raises OfferError."""
    try:
        return read_object(path, model, kind, what)
    except SpecError as error:
        raise OfferError(f"{path}: {'; '.join(error.problems)}") from error


def read_cards(folder: Path) -> dict[str, SiteCard]:
    """Read the sites' public files (*.pub) in a folder, and return them by the sites' names. Raises OfferError."""
    cards: dict[str, SiteCard] = {}
    for file in sorted(folder.glob("*.pub")):
        card = read(file, SiteCard, "SiteCard")
        if cards.setdefault(card.metadata.name, card) != card:
            raise OfferError(f"{folder} has two different files for the site {card.metadata.name}; remove the old one")
    return cards
