"""`metisfl check --sites`: applies the rules of a site's learner to the description that the site has sent."""

import re
import sys
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from packaging.version import InvalidVersion, Version

from metisfl import __version__
from metisfl.extensions.loading import ExtensionError
from metisfl.schemes import Scheme
from metisfl.sites.settings import SiteSettings
from metisfl.sites.study_terms import StudyTerms
from metisfl.spec.gradient_steps import CLASS_REMEDY, planned_steps, steps_refusal
from metisfl.spec.kinds import Kind
from metisfl.spec.table import ColumnSpec, ColumnType, TableSpec, comparable
from metisfl.text import listed
from metisfl_cli.offer_making import OfferedCode, OfferedFederation, check_can_be_offered
from metisfl_cli.trial.criteria import Withheld, withheld_intervals, withheld_metrics
from metisfl_cli.trial.learner_class import may_take_gradient_steps
from metisfl_driver.local.definition import Definition
from metisfl_learner.privacy import floors
from metisfl_learner.privacy.site_rules import resolve
from metisfl_reader.errors import TableError
from metisfl_reader.options import PREFIX, FileOptions
from metisfl_site.offers import OfferError, limits, review
from metisfl_site.offers.conflicts import beyond_floors, conflicts, learner_terms
from metisfl_site.offers.description import Column, DatasetDescription, Description, Table, read_descriptions
from metisfl_site.offers.format.code import files_of
from metisfl_site.offers.format.statement import statement_of


@dataclass
class Verdict:
    """Why a site would refuse a study, and the doubts that its description cannot settle."""

    refusals: list[str] = field(default_factory=list)
    doubts: list[str] = field(default_factory=list)
    withheld: list[Withheld] = field(default_factory=list)

    @property
    def defeats_criterion(self) -> bool:
        """Whether the study would run, but without the best version or the end that it asks for."""
        return any(metric.defeats_criterion for metric in self.withheld)


def verdicts(definition: Definition, folder: Path, include: Sequence[str] = ()) -> dict[str, Verdict | None]:
    """Return the verdict of each external group; None for one that has no description in `folder`.

    Raises OfferError, SubmissionError and OSError.
    """
    federation = definition.federation
    descriptions = read_descriptions(folder)
    check_can_be_offered(federation)
    statement_of(federation)
    groups = [group for group in federation.spec.learner_groups if group.external]
    if not groups:
        raise OfferError("the federation has no external group; give each site one with its name")
    code = _offered_code(definition, include)
    has_steps = planned_steps(federation.spec) is not None
    of_class = _verdict_on_class(definition) if has_steps else Verdict()

    by_site: dict[str, Verdict | None] = dict.fromkeys(group.name for group in groups)
    withholding_model = {}
    datasets = {
        site: found.spec.datasets.get(federation.spec.learner.dataset or "") for site, found in descriptions.items()
    }
    policies = {site: data.policy for site, data in datasets.items() if data}
    withheld = [*withheld_metrics(federation.spec, policies), *withheld_intervals(federation.spec, policies)]
    for group in groups:
        description = descriptions.get(group.name)
        if description is None:
            continue
        terms = StudyTerms.of(federation, "check", group)
        site_verdict = verdict(terms, code, description, gradient_steps=has_steps)
        if terms.trains:
            site_verdict.refusals += of_class.refusals
            site_verdict.doubts += of_class.doubts
        by_site[group.name] = site_verdict
        site_verdict.withheld = [metric for metric in withheld if metric.site == group.name]
        dataset = datasets[group.name]
        may_be_asked_for_model = terms.trains and terms.initial_model_from_learner
        if dataset and may_be_asked_for_model and not dataset.policy.send_initial_model:
            withholding_model[group.name] = site_verdict

    # Withholding the initial model is only a problem if no site sends one.
    if all(group.name in withholding_model for group in federation.spec.training_groups):
        for site_verdict in withholding_model.values():
            site_verdict.refusals.append("policy sendInitialModel: no site sends one; set spec.initialModel")
    return by_site


def _offered_code(definition: Definition, include: Sequence[str]) -> OfferedCode:
    """Return the code that `metisfl offer` would send."""
    spec = definition.federation.spec
    embedded = _embedded_files(definition)
    needs_no_code = spec.analyses and not spec.custom_analyses
    folder = None if embedded or needs_no_code else definition.beside
    source = OfferedFederation(definition.federation, uid="", bundles={}, embedded=embedded)
    return OfferedCode.of(source, folder, include)


def _embedded_files(definition: Definition) -> dict[str, str]:
    return {name: text for name, text in definition.source.items() if isinstance(text, str)}


def _verdict_on_class(definition: Definition) -> Verdict:
    """Return what follows for each site that trains from the class of a study with gradient steps."""
    entrypoint = definition.federation.spec.learner.entrypoint
    try:
        if may_take_gradient_steps(entrypoint, definition.beside, _embedded_files(definition)):
            return Verdict()
    except ExtensionError as error:
        return Verdict(doubts=[f"the class could not be asked whether it takes gradient steps: {error}"])
    return Verdict([steps_refusal(f"the class {entrypoint}", CLASS_REMEDY)])


def verdict(terms: StudyTerms, code: OfferedCode, description: Description, *, gradient_steps: bool = False) -> Verdict:
    """Compare a study with the description of one site. `gradient_steps` says whether the study takes them."""
    if refusal := description.spec.release_refusal(terms.environment, description.metadata.name):
        return Verdict([refusal])
    if (dataset := description.spec.datasets.get(terms.dataset)) is None:
        return Verdict([f"it has no data set {terms.dataset}, only: {listed(description.spec.datasets) or 'none'}"])
    rule_values = code.rule_values.get(description.metadata.name)
    policy_conflicts = _policy_conflicts(terms, dataset, rule_values, gradient_steps=gradient_steps)
    result = Verdict([f"policy {conflict}" for conflict in policy_conflicts])
    if code.rule_problem:
        result.doubts.append(f"the rule could not be asked which values it gives: {code.rule_problem}")
    elif rule_values is not None:
        result.doubts += [f"policy {doubt}" for doubt in review.doubts_about_rule(dataset.policy, terms, rule_values)]
    _compare_limits(terms, dataset, result)
    if terms.analyses and "data" not in dataset.own_parameters:
        result.refusals.append(f"its data set {terms.dataset} has no parameter data, which names its file")
    elif dataset.table is not None:
        _compare_table(terms, dataset, dataset.table, result)
    elif terms.table is not None:
        result.doubts.append("its description has no columns to compare with spec.table")
    result.refusals += _software_gaps(terms, code, description)
    release = description.spec.release(terms.environment)
    if _is_older(release, __version__):
        result.doubts.append(f"it has release {release} of MetisFL, which is older than {__version__}")
    return result


def _is_older(release: str, other: str) -> bool:
    try:
        return Version(release) < Version(other)
    except InvalidVersion:
        return False


def _policy_conflicts(
    terms: StudyTerms, dataset: DatasetDescription, rule_values: list[str] | None, *, gradient_steps: bool
) -> Iterator[str]:
    site = _site_settings(terms, dataset)
    yield from conflicts(dataset.policy, terms, site.own_parameters, rule_values, gradient_steps=gradient_steps)
    yield from beyond_floors(site, terms, gradient_steps=gradient_steps)
    yield from limits.conflicts(dataset.policy, terms, dataset.spent)
    if terms.scheme.facts.encrypted and not dataset.has_model_key:
        yield "modelKey: models are encrypted, and the site has no model key"


def _site_settings(terms: StudyTerms, dataset: DatasetDescription) -> SiteSettings:
    """Return the site's settings once its steward has approved the study."""
    own_parameters = dict.fromkeys(dataset.own_parameters, "")
    return SiteSettings(dataset.policy, own_parameters, is_external=True, allows_plain_updates=terms.is_readable)


def _compare_limits(terms: StudyTerms, dataset: DatasetDescription, found: Verdict) -> None:
    """Add to `found` the refusals and doubts that follow from the limits in the site's policy.

    What remains of a limit depends on earlier studies, about which a description says little.
    """
    policy = dataset.policy
    for name, limit in limits.needed(policy, terms).items():
        if name in dataset.spent:
            continue
        if name == "maxTrainings" and int(limit) < terms.rounds:
            found.refusals.append(f"policy {name}: it allows {limit}, and the study has up to {terms.rounds} rounds")
        else:
            found.doubts.append(f"policy {name}: it allows {limit} over all studies, which may not last for this one")

    if policy.plain_updates is None and floors.needs_consent(resolve(SiteSettings(policy)), learner_terms(terms)):
        found.doubts.append("policy plainUpdates: the study has no masks, so its steward must approve it in person")
    if terms.chooses_rows and policy.refuses_similar_rows:
        found.doubts.append("policy rowSets: it refuses an analysis whose rows differ by a few from those of another")
    if terms.scheme is Scheme.SWARM and terms.trains and not policy.merge:
        found.doubts.append("policy merge: it must be left out of topology.swarm.mergeGroups")


def _compare_table(terms: StudyTerms, dataset: DatasetDescription, table: Table, found: Verdict) -> None:
    """Add to `found` the refusals and doubts that follow from the size and the columns of the site's table."""
    rules = resolve(_site_settings(terms, dataset))
    floor = 0 if terms.kind is Kind.VALIDATION else floors.min_rows(rules, learner_terms(terms))
    min_examples = dataset.policy.min_examples or floor
    if table.rows.below <= min_examples:
        found.refusals.append(
            f"policy minExamples: it needs {min_examples} rows, and has fewer than {table.rows.below}"
        )
    elif table.rows.at_least < 2 * min_examples:
        found.doubts.append(f"policy minExamples: it may have fewer than {min_examples} rows that are not held out")
    if terms.table is None:
        return
    held_out = table.rows.at_least if terms.evaluator else table.rows.at_least // 5  # By default, a fifth.
    least = rules.min_examples
    if terms.kind.facts.has_model and not terms.masked_metrics and held_out < least:
        found.doubts.append(f"policy minExamples: it withholds its metrics if it holds out fewer than {least} rows")

    parameters = {name: value for name, value in terms.parameters.items() if name not in dataset.own_parameters}
    try:
        options = FileOptions().overridden_by(parameters)
    except TableError as error:
        found.refusals.append(str(error))
        return

    # A study's own code, its options for reading, and clipping can all make a table fit.
    has_reading_options = any(name.startswith(PREFIX) for name in parameters)
    is_certain = not terms.clips and not has_reading_options
    _compare_columns(terms.table, table, options, found, is_certain=is_certain)
    found.doubts += _doubts_about_values(terms.table, clips=terms.clips)


def _compare_columns(spec: TableSpec, table: Table, options: FileOptions, found: Verdict, *, is_certain: bool) -> None:
    """Compare the declared columns with the site's. Unless `is_certain`, values that do not fit are only a doubt."""
    columns = {comparable(column.name): column for column in table.columns}
    person_columns = [ColumnSpec(name=spec.person)] if spec.person else []
    misfits = found.refusals if is_certain else found.doubts
    for declared in (*spec.columns, *person_columns):
        heading = options.of(declared.name).heading or declared.name
        column = columns.get(comparable(heading))
        if column is None:
            if not declared.optional:
                found.refusals.append(f"it has no column {heading!r} that a study may read")
        elif declared not in person_columns and declared.type not in (ColumnType.DATE, ColumnType.TEXT):
            refusal, doubt = _compare_column(declared, column, options)
            if refusal:
                misfits.append(refusal)
            if doubt:
                found.doubts.append(doubt)


def _doubts_about_values(spec: TableSpec, *, clips: bool) -> Iterator[str]:
    """Yield doubts about values that a site would refuse, but that its description does not show.

    `clips` says whether the site clips values that do not fit instead of refusing them.
    """
    bounded_names = [repr(column.name) for column in spec.columns if column.min is not None or column.max is not None]
    if bounded_names and not clips:
        yield f"it refuses values beyond min or max, which it may have in {listed(bounded_names)}"
    strict_columns = [column for column in spec.columns if not clips or column.name in spec.outcomes]
    # Nearly every study has columns such as yes and no, which seldom have a third value.
    category_names = [repr(each.name) for each in strict_columns if len(each.values or ()) > 2 and each.other is None]
    if category_names:
        yield f"it refuses rare values that are not declared, which it may have in {listed(category_names)}"


def _compare_column(declared: ColumnSpec, column: Column, options: FileOptions) -> tuple[str, str]:
    """Compare a declared column with the site's, and return a reason for refusal and a doubt. Each may be empty."""
    from metisfl_reader.categories import finder, mapped_values
    from metisfl_reader.numbers import LIMIT_SIGN

    name = f"column {declared.name!r}"
    values = mapped_values(column.values or [], options, declared.name)
    if column.type == "Other":
        return "", f"{name} seems to hold identifiers, dates or free text"

    if declared.values is None:
        sign = f"^{LIMIT_SIGN}" if declared.detection_limits else "^"
        words = [repr(value) for value in values if not _is_number(re.sub(sign, "", value))]
        if words:
            return f"{name} is declared as numeric, but has {listed(words)}", ""
        if column.type == "Category" and not values:
            return "", f"{name} is declared as numeric, but may have text"
        return "", ""

    if not values:
        return "", f"{name} has values that its description does not list"
    find = finder(declared.values)
    undeclared = [repr(value) for value in values if find(value) is None]
    if undeclared and declared.other is not None:
        return "", f"{name} has values that are not declared, and count as {declared.other!r}: {listed(undeclared)}"
    if undeclared:
        return f"{name} has values that are not declared: {listed(undeclared)}", ""
    return "", ""


def _is_number(text: str) -> bool:
    try:
        float(text.replace(",", "."))
    except ValueError:
        return False
    return True


def _software_gaps(terms: StudyTerms, code: OfferedCode, description: Description) -> Iterator[str]:
    """Yield a line for the environment, and for each package and module, that the study needs and the site lacks."""
    environments = description.spec.environments
    if terms.environment and terms.environment not in environments:
        yield f"it has no environment {terms.environment}; it has: {listed(environments) or 'none'}"
        return

    packages, modules = description.spec.software(terms.environment)
    subject = f"its environment {terms.environment}" if terms.environment else "it"
    for requirement in code.requirements:
        if unmet := review.unmet_requirement(requirement, packages):
            yield f"{subject} lacks {unmet}"
    available = {*modules, *sys.stdlib_module_names}
    for module in review.needed_modules(terms, files_of(code.archive), optional=False):
        if module not in available:
            yield f"{subject} lacks module {module}"


def lines(found: Mapping[str, Verdict | None], folder: Path) -> Iterator[str]:
    """Yield the output of `metisfl check --sites`."""
    for site, result in found.items():
        if result is None:
            yield f"{site}: not known, because {folder} has no description of it; ask for `metisfl site describe`"
            continue
        if result.refusals:
            yield f"{site}: would refuse the study, or fail"
        elif result.withheld:
            yield f"{site}: would withhold a metric that the study uses"
        elif result.doubts:
            yield f"{site}: no conflict found, but it may still refuse"
        else:
            yield f"{site}: no conflict found"
        yield from (f"  {line}" for line in result.refusals)
        yield from (f"  {metric.message}" for metric in result.withheld)
        yield from (f"  not certain: {line}" for line in result.doubts)
    yield "Descriptions have no rare values and no bounds. `metisfl site show` compares a study with the table itself."
