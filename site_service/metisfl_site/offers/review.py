"""Compares an offer with a site's policy, packages and earlier approvals. Nothing of the offer's code is imported."""

import ast
import os
import warnings
from collections.abc import Iterator, Mapping, Sequence
from importlib.util import find_spec
from pathlib import Path, PurePosixPath
from typing import NamedTuple

from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

from metisfl.host.extras import CKKS, TABLES
from metisfl.schemes import Scheme
from metisfl.sites.budget_file import RecordError
from metisfl.sites.earlier_studies import EarlierStudies
from metisfl.sites.language_models import has_language_model
from metisfl.sites.policy import PolicyFile, PolicySpec
from metisfl.sites.record import Record
from metisfl.sites.row_history import notice_lines
from metisfl.sites.settings import SiteSettings
from metisfl.sites.study_terms import StudyTerms
from metisfl.spec.studies import analyses_json
from metisfl_driver.bundle import HubModel
from metisfl_site.installation import Installation
from metisfl_site.offers import OfferError, allowed_columns, environments
from metisfl_site.offers.child import read_in_child
from metisfl_site.offers.folder import SiteFolder
from metisfl_site.offers.format.offer import Offer
from metisfl_site.offers.records import record_of
from metisfl_site.offers.settings import Site
from metisfl_site.offers.studies import Study

_LEARNER = "metisfl_learner"


class Lack(NamedTuple):
    """Why a study cannot read the site's data. `detail` can quote a cell, and `summary` does not."""

    summary: str
    detail: str
    is_warning: bool = False
    """Whether the study can read the data, but what it sends may describe single rows."""


def policy_file(folder: SiteFolder, site: Site, offer: Offer) -> str:
    """Return the JSON policy file for a study's learner, with its data set's policy and the offer's terms.

    The site must have the offer's data set.
    """
    policy = site.spec.policy(offer.terms.dataset)
    if granted := folder.exceptions(offer):
        policy = policy.model_copy(update={"row_set_exceptions": [*(policy.row_set_exceptions or ()), *granted]})
    file = PolicyFile(api_version=site.api_version, kind="SitePolicy", spec=policy, approved=offer.terms)
    return file.model_dump_json(by_alias=True, exclude_none=True)


def conflicts(
    folder: SiteFolder, site: Site, offer: Offer, *, started: bool = False, in_person: bool = True
) -> list[str]:
    """Return the reasons for which the site's learner would refuse the study, when it joins or later.

    `started` says that the study has run before. Limits that are used up then do not count, because the study may have
    used them itself. `in_person` says that the steward decides, and can consent to plain updates.
    """
    terms = offer.terms
    if (dataset := site.spec.datasets.get(terms.dataset)) is None:
        return [f"spec.datasets: this site has no data set {terms.dataset}"]
    try:
        record = record_of(folder, site, terms.dataset)
    except OfferError as error:
        return [f"dataset: {error}"]
    settings = SiteSettings(
        site.spec.policy(terms.dataset),
        dataset.parameters,
        is_external=True,
        earlier_studies=_earlier_studies(folder, offer) if started else EarlierStudies(),
        allows_plain_updates=in_person and terms.is_readable,
    )
    reasons = policy_conflicts(settings, offer, record, started=started)
    if terms.scheme.facts.encrypted and dataset.model_key is None:
        reasons.append(f"spec.datasets.{terms.dataset}.modelKey: models are encrypted; get the key from another site")
    return reasons


def policy_conflicts(site: SiteSettings, offer: Offer, record: Record, *, started: bool) -> list[str]:
    """Return the study's conflicts with the policy and the floors and, unless it has `started`, the limits that are
    already used up.
    """
    # The learner's rules import NumPy and gRPC, which most commands of a site do not need.
    from metisfl_site.offers import conflicts as rules

    policy = site.policy or PolicySpec()
    # A study that has started under release 0.10.0 may train locally for this site, which only its controller knows.
    needs_steps = offer.has_gradient_steps and not started
    reasons = rules.conflicts(policy, offer.terms, site.own_parameters, offer.rule_values, gradient_steps=needs_steps)
    reasons += rules.beyond_floors(site, offer.terms, gradient_steps=offer.has_gradient_steps)
    if not started:
        try:
            reasons.extend(rules.beyond_record(policy, offer.terms, record))
        except RecordError as error:
            reasons.append(f"dataset: {error}")
    return reasons


def _earlier_studies(folder: SiteFolder, offer: Offer) -> EarlierStudies:
    return EarlierStudies.read(folder.workplace(folder.key_for(offer.study_id)) / "state")


def doubts_about_rule(policy: PolicySpec, terms: StudyTerms, first_values: Sequence[str]) -> Iterator[str]:
    """Yield what the policy would refuse of a rule that defines `instruct`, beyond the values of round 1."""
    if not policy.received_values and not first_values:
        yield "receivedValues: it allows none, so the study fails if the rule gives a value after round 1"
    if terms.trains and not policy.sent_values:
        yield "sentValues: it allows none, so the study fails if the learner's code sends a value to the rule"


def unbound_columns(folder: SiteFolder, site: Site, offer: Offer) -> list[Lack]:
    """Return a conflict if the study's code needs a copy of the allowed columns, and no such copy can be made.

    This reads the site's table.
    """
    if (columns := allowed_columns.of_study(site, offer)) is not None:
        try:
            allowed_columns.copy(folder.parameters(site.spec.datasets[offer.terms.dataset]), columns, None)
        except OfferError as error:
            return [Lack(allowed_columns.IMPOSSIBLE, f"{allowed_columns.IMPOSSIBLE} ({error})")]
    return []


def unusable_environment(folder: SiteFolder, site: Site, offer: Offer) -> list[Lack]:
    """Return a conflict if the study names an environment in which the service would refuse to start it."""
    if (name := offer.terms.environment) is not None:
        try:
            environments.installation(folder, site, name)
            if offer.terms.script is not None:
                environments.script_launcher(folder, site, name)
        except OfferError as error:
            return [Lack(f"this site has no usable environment {name}", str(error))]
    return []


def lacking_data(folder: SiteFolder, site: Site, offer: Offer) -> list[Lack]:
    """Return why the study cannot use the site's data: its file is missing, or a learner would refuse the table."""
    return [finding for finding in data_findings(folder, site, offer) if not finding.is_warning]


def data_findings(folder: SiteFolder, site: Site, offer: Offer) -> list[Lack]:
    """Return what `lacking_data` does, and the warnings about a table that has few rows for its columns or values.

    This reads the file at the site, and sends nothing.
    """
    terms = offer.terms
    if (dataset := site.spec.datasets.get(terms.dataset)) is None:
        return []
    parameters = {**terms.parameters, **folder.parameters(dataset)}
    data = parameters["data"] if "data" in dataset.parameters else ""
    if not data and terms.analyses:
        problem = f"data set {terms.dataset} has no parameter data, which names its file"
        return [Lack(problem, problem)]

    if has_language_model(parameters) and not HubModel.of(parameters):
        # Confined code cannot read a folder that only the study names, even one on a shared disk.
        is_hidden = site.spec.confines and "base" not in dataset.parameters
        if is_hidden or not Path(parameters["base"]).is_dir():
            problem = (
                "the base model is in no folder that the study can read here; set the parameter base of "
                f"{terms.dataset} to the absolute path of a copy"
            )
            return [Lack(problem, problem)]

    # Other code may take the parameter for an address or a name.
    looks_like_path = "/" in data or "." in data
    if "://" in data or not (terms.analyses or looks_like_path):
        return []
    if not os.access(folder.root / data, os.R_OK):
        problem = f"{data} does not exist, or this user cannot read it"
        return [Lack(problem, problem)]

    # Check the table's content in a child process, if the packages that read tables are installed.
    if terms.table is None or not all(map(find_spec, TABLES)):
        return []
    analyses = analyses_json(terms.analyses)
    question = {"table": terms.declaration, "analyses": analyses, "parameters": parameters, "clips": terms.clips}
    try:
        return [Lack(*texts) for texts in read_in_child("site_table", question, "the table was not checked")]
    except OfferError as error:
        return [Lack("the table could not be checked", str(error))]


def fits(folder: SiteFolder, site: Site, study: Study) -> bool:
    """Return whether the study fits the site's policy and data, without a steward's consent. Raises OfferError."""
    if conflicts(folder, site, study.offer, started=study.has_started, in_person=False):
        return False
    if unusable_environment(folder, site, study.offer):
        return False
    return not (unbound_columns(folder, site, study.offer) or lacking_data(folder, site, study.offer))


def similar_rows(folder: SiteFolder, site: Site, offer: Offer) -> list[str]:
    """What the study's learner has found when it compared its rows with those of earlier analyses."""
    if offer.terms.dataset not in site.spec.datasets:
        return []
    try:
        return notice_lines(record_of(folder, site, offer.terms.dataset), offer.terms.study)
    except (RecordError, OfferError) as error:
        return [str(error)]


def missing_packages(folder: SiteFolder, site: Site, offer: Offer) -> list[str]:
    """Requirements that the study's environment does not meet, and modules that it lacks. Raises OfferError."""
    needed = needed_modules(offer.terms, offer.files)
    if (name := offer.terms.environment) is None:
        installed = Installation.here(needed)
    else:
        installed = environments.installation(folder, site, name, modules=needed)
    unmet = (unmet_requirement(line, installed.packages) for line in offer.requirements)
    return [*filter(None, unmet), *(f"module {module}" for module in needed if module not in installed.modules)]


def needed_modules(terms: StudyTerms, files: Mapping[str, bytes], *, optional: bool = True) -> list[str]:
    """Return the top-level modules that a study needs for its code, its adapters and its terms, apart from its own.

    With `optional`, modules that are imported in a `try` statement are included.
    """
    entrypoints = [terms.entrypoint, *(str(getattr(entry, "entrypoint", None) or "") for entry in terms.analyses or ())]
    names = {entry.partition(":")[0] for entry in entrypoints if entry}
    sources = (content for path, content in files.items() if path.endswith(".py"))
    names.update(name for source in sources for name in _imported(source, optional=optional))
    for name in sorted(names):
        names.update(_adapter_imports(name))

    if terms.table:
        names.update(TABLES)
    if terms.scheme is Scheme.CKKS:
        names.update(CKKS)

    own_modules = {PurePosixPath(path).parts[0].removesuffix(".py") for path in files if path.endswith(".py")}
    return sorted({name.partition(".")[0] for name in names} - own_modules - {"__main__"})


def closest(offer: Offer, approved: Sequence[Offer]) -> Offer | None:
    """Return the approved offer that is most like `offer`, or None if there is none.

    The same code counts most, then the same study name, and then the same entrypoint. Of equal offers, the latest is
    chosen.
    """

    def likeness(other: Offer) -> tuple[bool, ...]:
        same_study = other.terms.study == offer.terms.study
        same_entrypoint = other.terms.entrypoint == offer.terms.entrypoint
        return other.files == offer.files, same_study, same_entrypoint

    return max(reversed(approved), key=likeness, default=None)


def is_known(offer: Offer, approved: Sequence[Offer]) -> bool:
    """Whether the same class of the same code, with the same choice of rows, analyses, base model and statement, was
    approved for the data set."""

    def essence(of: Offer) -> tuple[object, ...]:
        terms = of.terms
        # The table's declaration counts for analyses, because an analysis that names no columns reads all of them.
        return (
            terms.dataset,
            terms.environment,
            terms.entrypoint,
            terms.script,
            of.files,
            terms.analyses,
            terms.analyses and terms.table,
            terms.derived,
            terms.where,
            terms.time,
            HubModel.of(terms.parameters),
            of.statement,
        )

    return essence(offer) in map(essence, approved)


def unmet_requirement(line: str, packages: Mapping[str, str]) -> str | None:
    """Describe a requirement that is not met, or return None if it is.

    `packages` has the installed versions, by the canonical names of the packages.
    """
    try:
        requirement = Requirement(line)
        if requirement.marker is not None and not requirement.marker.evaluate():
            return None
        installed = packages[canonicalize_name(requirement.name)]
        is_met = requirement.specifier.contains(installed, prereleases=True)
        return None if is_met else f"{line} (this site has {installed})"
    except KeyError, ValueError:
        return line


def _adapter_imports(name: str) -> Iterator[str]:
    """Yield the modules that a module of `metisfl_learner` imports at its top level, such as an adapter's framework."""
    if name.startswith(f"{_LEARNER}.") and (spec := find_spec(_LEARNER)) and spec.origin:
        path = Path(spec.origin).parent.joinpath(*name.split(".")[1:])
        for file in filter(Path.is_file, (path.with_suffix(".py"), path / "__init__.py")):
            for imported in _imported(file.read_bytes(), at_once=True):
                if not imported.startswith("metisfl"):  # A site's learner has the packages of its own release.
                    yield imported
                if imported.startswith(f"{name}.") and file.name == "__init__.py":
                    yield from _adapter_imports(imported)


def _imported(source: bytes, *, at_once: bool = False, optional: bool = True) -> Iterator[str]:
    """Yield the names of the modules that Python source code imports, without running it.

    With `at_once`, only imports at the top level count. With `optional` false, imports in a `try` statement are left
    out.
    """
    try:
        # The text of a warning would bring the code to the terminal without being escaped.
        with warnings.catch_warnings(action="ignore"):
            tree = ast.parse(source)
    except SyntaxError, ValueError, RecursionError, MemoryError:
        return

    in_try_blocks: set[ast.AST] = set()
    if not optional:
        for statement in ast.walk(tree):
            if isinstance(statement, ast.Try) and statement.handlers:
                in_try_blocks.update(statement.body)

    nodes: Sequence[ast.AST] = tree.body
    if not at_once:
        nodes = [node for node in ast.walk(tree) if node not in in_try_blocks]
    for node in nodes:
        if isinstance(node, ast.Import):
            yield from (alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom) and node.module and not node.level:
            yield node.module
            yield from (f"{node.module}.{alias.name}" for alias in node.names)
