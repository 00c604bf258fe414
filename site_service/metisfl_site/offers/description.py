"""What a site tells authors of studies about itself. Its steward reads the file before sending it."""

import json
from collections.abc import Callable, Container, Iterable, Iterator
from contextlib import suppress
from datetime import UTC, datetime
from itertools import islice
from pathlib import Path
from typing import Annotated, Literal

from pydantic import AwareDatetime, BeforeValidator, ConfigDict

from metisfl.sites.policy import PolicySpec
from metisfl.spec.fields import ObjectName, SpecModel
from metisfl.wire.releases import release_refusal
from metisfl_learner.conversations.files import ConversationError, read_conversations
from metisfl_site.installation import ALL_MODULES, Installation
from metisfl_site.offers import OfferError, environments, limits, settings
from metisfl_site.offers.child import read_in_child
from metisfl_site.offers.folder import SiteFolder
from metisfl_site.offers.format.keys import SiteName
from metisfl_site.offers.settings import Site

KIND = "SiteDescription"
SUFFIX = ".description.yaml"

_PARQUET = b"PAR1"
_EXAMINED_FILES = 10_000


class _Described(SpecModel):
    """Unknown fields are ignored, because the site may have a later release than the coordinator."""

    model_config = ConfigDict(extra="ignore")


def _known_fields(policy: object) -> object:
    """Read a described policy without its unknown fields. The site enforces its own file, which is read whole."""
    if not isinstance(policy, dict):
        return policy
    return PolicySpec.model_validate_json(json.dumps(policy), strict=True, extra="ignore")


class Column(_Described):
    name: str
    type: Literal["Number", "Category", "Other"]
    """The type Other stands for identifiers, dates and free text."""

    values: list[str] | None = None
    """The values of a category that many persons have. The description does not say whether there are others."""

    mostly_empty: bool = False
    """Whether fewer than half of the rows have a number. The description does not say if any has one."""


class Size(_Described):
    """The number of rows is `at_least` or more, and less than `below`."""

    at_least: int
    below: int


class Table(_Described):
    rows: Size
    columns: list[Column]


class DatasetDescription(_Described):
    table: Table | None = None
    """None if the data set is not a table that MetisFL reads."""

    policy: Annotated[PolicySpec, BeforeValidator(_known_fields)]
    own_parameters: list[str] = []
    """The names of the site's own parameters, without their values."""

    spent: list[str] = []
    """The limits of the policy of which nothing is left."""

    has_model_key: bool = False


class DescriptionSpec(_Described):
    """Packages and modules of a named environment are listed as ENVIRONMENT/NAME, among those of the service's Python.

    They have no field of their own, because coordinators of 0.11.0 look for them there.
    """

    written: AwareDatetime
    datasets: dict[ObjectName, DatasetDescription]
    packages: dict[str, str]
    modules: str
    """The top-level modules of the packages, separated by spaces."""

    @property
    def environments(self) -> list[str]:
        return sorted({name.partition("/")[0] for name in self.packages if "/" in name})

    def software(self, environment: str | None) -> tuple[dict[str, str], set[str]]:
        """Return the packages and the modules of an environment, or else of the service's Python."""
        # Other environments' entries keep their prefixes, and so match no name.
        prefix = f"{environment}/" if environment else ""
        packages = {name.removeprefix(prefix): self.packages[name] for name in self.packages if name.startswith(prefix)}
        return packages, {name.removeprefix(prefix) for name in self.modules.split() if name.startswith(prefix)}

    def release(self, environment: str | None) -> str:
        """Return the release of MetisFL in an environment. It is empty if the steward has removed it."""
        packages, _ = self.software(environment)
        return packages.get("metisfl-operator", "")

    def release_refusal(self, environment: str | None, site: str) -> str | None:
        """Return which release to install, if that of the site's service or of the environment is too old."""
        if refusal := release_refusal(self.release(None), site):
            return refusal
        return release_refusal(self.release(environment), f"the environment {environment} of {site}")


class Description(_Described):
    api_version: Literal["metisfl.dev/v1alpha1"]
    kind: Literal["SiteDescription"]
    metadata: SiteName
    spec: DescriptionSpec


def describe(folder: SiteFolder, site: Site, note: Callable[[str], None]) -> Description:
    """Describe the site, reading each of its tables. `note` gets lines for the steward alone. Raises OfferError."""
    datasets = {}
    for name, dataset in site.spec.datasets.items():
        note(f"{name}: reading")
        policy = site.spec.policy(name)
        table = None
        parameters = folder.parameters(dataset)
        if "data" in parameters and _has_answered_conversations(Path(parameters["data"])):
            for advice in _advice_for_conversations(policy, parameters):
                note(f"{name}: {advice}")
        elif "data" in parameters and _may_be_a_table(Path(parameters["data"])):
            question = {"parameters": parameters, "policy": policy.model_dump_json(by_alias=True)}
            answer = read_in_child("site_columns", question, f"data set {name} cannot be described")
            if isinstance(answer, str):
                note(f"{name}: no columns are described: {answer}")
            else:
                table = Table.model_validate(answer)
                has_person_column = policy.table and policy.table.person
                if any(column.values for column in table.columns) and not has_person_column:
                    note(f"{name}: if a person can have several rows, set the policy's table.person, and run it again")
        datasets[name] = DatasetDescription(
            table=table,
            policy=dataset.policy,
            own_parameters=sorted(parameters),
            spent=limits.spent(limits.of_dataset(folder, site, name)),
            has_model_key=dataset.model_key is not None,
        )

    by_prefix = {"": Installation.here(ALL_MODULES)}
    for name in sorted(site.spec.environments):
        try:
            by_prefix[f"{name}/"] = environments.installation(folder, site, name, modules=ALL_MODULES)
        except environments.UnusableEnvironmentError as error:
            note(f"the environment {name} is not described: {error}")
    packages: dict[str, str] = {}
    modules: list[str] = []
    for prefix, installed in by_prefix.items():
        packages |= {prefix + package: version for package, version in installed.packages.items()}
        modules += [prefix + module for module in installed.modules]

    spec = DescriptionSpec(
        written=datetime.now(UTC).replace(microsecond=0),
        datasets=datasets,
        packages=packages,
        modules=" ".join(modules),
    )
    return Description(api_version=site.api_version, kind="SiteDescription", metadata=site.metadata, spec=spec)


def _has_answered_conversations(data: Path) -> bool:
    """Return whether the data begins with a conversation that has an answer. A table may have a column `prompt` too."""
    try:
        _, first = next(read_conversations(data))
    except ConversationError, StopIteration:
        return False
    return bool(first.answers)


def _advice_for_conversations(policy: PolicySpec, own_parameters: Container[str]) -> Iterator[str]:
    """Yield what the data set lacks for a study that fine-tunes a language model."""
    if not policy.language_models:
        yield "to let a study fine-tune a language model on these conversations, set languageModels: true in the policy"
    if "person" not in own_parameters and not policy.unrelated_texts:
        yield (
            "name the key that identifies the person of a conversation in the data set's parameter person. If the "
            "conversations are about different persons, or about nobody, set unrelatedTexts: true in the policy instead"
        )


def _may_be_a_table(data: Path) -> bool:
    """Return whether the data may be a table. Any file may be one, but a folder only if it has Parquet files."""
    if not data.is_dir():
        return True
    for path in islice(data.rglob("*"), _EXAMINED_FILES):
        if path.is_file():
            with suppress(OSError), path.open("rb") as file:
                if file.read(len(_PARQUET)) == _PARQUET:
                    return True
    return False


def read_descriptions(folder: Path) -> dict[str, Description]:
    """Read the descriptions in a folder, and return them by the names of their sites. Raises OfferError."""
    descriptions: dict[str, Description] = {}
    for file in sorted(folder.glob("*.y*ml")):
        if file.name.endswith(SUFFIX) or KIND.encode() in file.read_bytes():
            description = settings.read(file, Description, KIND)
            if descriptions.setdefault(description.metadata.name, description) != description:
                raise OfferError(
                    f"{folder} has two different descriptions of {description.metadata.name}; remove the old one"
                )
    return descriptions


def check_releases(folder: Path, sites: Iterable[str], environment: str | None) -> None:
    """Raise OfferError if the descriptions in a folder show that one of these sites has a release that is too old."""
    try:
        descriptions = read_descriptions(folder)
    except OfferError:
        return  # An offer needs no description. `metisfl check --sites` says what is wrong with it.
    refusals = [descriptions[site].spec.release_refusal(environment, site) for site in sites if site in descriptions]
    if any(refusals):
        raise OfferError(f"{'; '.join(filter(None, refusals))}. Then put a new description into {folder}")
