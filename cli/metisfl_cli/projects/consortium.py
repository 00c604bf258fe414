"""Fills in the template of a table for the sites that have sent descriptions. Raises click.ClickException."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

import click

from metisfl.display.formatting import printable
from metisfl.federation.default_masks import for_new_study
from metisfl.sites.floors import MIN_COUNT
from metisfl.spec import FederationFile, SpecError
from metisfl.spec.table import ColumnType
from metisfl.text import listed, plural
from metisfl_cli.projects.copies import with_rule_from_declaration
from metisfl_cli.projects.described_sites import DescribedSite, all_names, read_sites
from metisfl_cli.projects.described_table import (
    Facts,
    draft_from_descriptions,
    person_column,
    shared_name,
    shared_names,
    unchecked,
)
from metisfl_cli.projects.division import Division
from metisfl_cli.projects.file_parameters import separate_file_parameters
from metisfl_cli.projects.large_tables import with_listed_numbers
from metisfl_cli.projects.private import Privacy
from metisfl_cli.projects.private_tables import declare_in_form
from metisfl_cli.projects.site_tables import CONTRIBUTORS, SiteTables, chosen_types
from metisfl_cli.projects.tables import Choices, check_draft, quoted, show_note
from metisfl_cli.projects.template import DEFAULT_NAME, GROUPS, STEPS, TASKS, Template, for_declared_table
from metisfl_site.offers.format.statement import PREFIX

_DIVISION = Division(learners=1, held_out=0.2, min_count=MIN_COUNT)
_SOURCE = "the sites' table"


@dataclass(frozen=True)
class Study:
    """The options of `metisfl new` that only a project from descriptions has."""

    descriptions: Sequence[Path]
    dataset: str | None
    purpose: str | None
    facts: Facts


def for_descriptions(
    study: Study,
    target: str | None,
    task: str | None,
    parameters: Mapping[str, str],
    choices: Choices,
    encoder: str | None,
    privacy: Privacy | None,
) -> Template:
    """Return the template of a study with an external group for each site. See `for_table` for the arguments."""
    dataset, described = read_sites(study.descriptions, study.dataset)
    shared, of_paths = separate_file_parameters(parameters, [Path(site.name) for site in described], "sites")
    own = {path.name: given for path, given in of_paths.items()}
    sites = [site.read_with(shared | own[site.name], all_names(described)) for site in described]
    least, most = sum(site.rows.at_least for site in sites), sum(site.rows.below - 1 for site in sites)
    names = listed((site.name for site in sites), 30)
    click.echo(f"{plural(len(sites), 'site')} with {least:,} to {most:,} rows in the data set {dataset}: {names}")

    person, reason = person_column(sites, choices)
    choices = choices._replace(person=person)
    target_type = ColumnType(TASKS[task]) if task else None
    chosen_types(target, target_type, choices)  # This refuses a column with two roles.
    if privacy:
        declared = _declared_in_form(sites, target, target_type, choices, privacy)
    else:
        _refuse_sites_with_budget(sites)
        table, mappings, notes = draft_from_descriptions(sites, target, target_type, choices, study.facts)
        for note in notes:
            show_note(note)
        _show_mappings(mappings)
        own = {name: given | mappings.get(name, {}) for name, given in own.items()}
        rows = [(site.rows.at_least + site.rows.below) // 2 for site in sites]
        table = with_listed_numbers(with_rule_from_declaration(table, most))
        declared = SiteTables(table, {}, rows, _DIVISION, is_never_negative=False)
    if reason:
        click.echo(f"persons: rows with the same {person!r} are held out together, because {reason}")
    min_count = max(site.policy.table_or_default.min_count or 0 for site in sites)
    if min_count > MIN_COUNT:
        declared = declared._replace(table={**declared.table, "minCount": min_count})
    check_draft(declared.table, _SOURCE)

    groups = {"parameters: PARAMETERS": _data_yaml(dataset, shared), GROUPS: _groups_yaml(own)}
    is_task_chosen = bool(task or privacy or study.facts.classes)
    template = for_declared_table(declared, groups, choices, encoder, privacy, is_task_chosen=is_task_chosen)
    template = _with_purpose(_for_policies(template, sites), study.purpose)
    _check_study(template)
    click.echo("\n  ".join(["not checked, because that needs rows:", *unchecked(sites, declared.table, choices)]))
    return template


def _declared_in_form(
    sites: Sequence[DescribedSite],
    target: str | None,
    target_type: ColumnType | None,
    choices: Choices,
    privacy: Privacy,
) -> SiteTables:
    """Declare the columns that all sites have from the form of a private project, without their described values."""
    assert privacy.form is not None
    for option, name in (("--target", target), ("--person", choices.person)):
        if name:
            shared_name(sites, option, name)
    # The most rows that a site can have give the smallest δ.
    found = [(shared_names(sites), site.rows.below - 1) for site in sites]
    return declare_in_form(found, target, target_type, 1, choices, privacy.form)


def _refuse_sites_with_budget(sites: Sequence[DescribedSite]) -> None:
    budgets = {site.name: budget.max_epsilon for site in sites if (budget := site.policy.differential_privacy)}
    if budgets:
        raise click.UsageError(
            f"the policy of {listed(budgets)} requires differential privacy; add --epsilon, or name only "
            "the files of the other sites. Training and metrics each spend that ε, and the smallest budget for both is "
            f"{min(budgets.values(), key=float)}"
        )


def _show_mappings(mappings: Mapping[str, Mapping[str, str]]) -> None:
    if mappings:
        click.echo(
            f"spellings: the parameters of {listed(mappings)} map their words for yes and no to one pair. A site whose "
            "policy refuses such parameters must set them itself"
        )


def _data_yaml(dataset: str, parameters: Mapping[str, str]) -> str:
    lines = [f"dataset: {quoted(dataset)}  # Each site names its own file."]
    if parameters:
        lines.append(f"parameters: {quoted(parameters)}")
    return "\n    ".join(lines)


def _groups_yaml(parameters: Mapping[str, Mapping[str, str]]) -> str:
    """Return the external group of each site. `parameters` has those of each site, by its name."""
    lines = ["learnerGroups:"]
    for name, own in parameters.items():
        field = f", parameters: {quoted(own)}" if own else ""
        lines.append(f"    - {{name: {quoted(name)}, external: true, maxLearners: 1{field}}}")
    return "\n".join(lines)


def _for_policies(template: Template, sites: Sequence[DescribedSite]) -> Template:
    """Return the template for the coordinator's service, with settings that the policies of all sites allow."""
    replacements = {**template.replacements, "metisfl run .": "metisfl coordinator start FOLDER"}
    if "BATCH_SIZE" in replacements:
        sizes = [int(replacements["BATCH_SIZE"]), *(site.policy.min_batch_size for site in sites)]
        replacements["BATCH_SIZE"] = str(max(sizes))
    if STEPS in replacements and (refusing := [site.name for site in sites if not site.policy.gradient_steps]):
        replacements[STEPS] = ""
        show_note(
            f"the study takes no gradient steps, because the policy of {listed(refusing)} lacks gradientSteps: true. "
            "If the sites differ, they would give a better model"
        )
    if template.folder in ("table", "text"):
        baseline = "    localBaseline: true  # Each site also trains a model alone, to see what it gains.\n"
        replacements["  evaluation:\n"] = f"  evaluation:\n{baseline}"

    masks = [site.policy.secure_aggregation for site in sites]
    contributors = max((each.min_contributors for each in masks if each), default=0)
    line = f"secureAggregation: {{type: Masks, minContributors: {contributors}}}  # A site's policy requires this.\n"
    if contributors and template.is_private:
        replacements["  privacy:\n"] = f"  privacy:\n    {line}"
    elif contributors > CONTRIBUTORS:
        replacements["  termination:\n"] = f"  privacy:\n    {line}  termination:\n"
    return replace(template, replacements=replacements)


def _with_purpose(template: Template, purpose: str | None) -> Template:
    if not purpose:
        return template
    annotation = f"{PREFIX}purpose: {quoted(purpose)}"
    if "annotations: {" in template.files(DEFAULT_NAME)["federation.yaml"]:
        replacement = {"annotations: {": f"annotations: {{\n    {annotation},\n    "}
    else:
        replacement = {"\nmetadata:\n": f"\nmetadata:\n  annotations: {{{annotation}}}\n"}
    return replace(template, replacements={**template.replacements, **replacement})


def _check_study(template: Template) -> None:
    """Stop if the Federation is invalid, and warn if it cannot have masks. Only the user may give these up."""
    try:
        federation = FederationFile(template.files(DEFAULT_NAME)["federation.yaml"]).federation(())
    except SpecError as error:
        problems = printable("; ".join(error.problems))
        raise click.ClickException(f"no study fits these options and descriptions: {problems}") from error
    try:
        for_new_study(federation)
    except SpecError as error:
        click.echo(f"warning: the study cannot start yet: {'; '.join(error.problems)}", err=True)
