"""`metisfl check --sites`: applies the rules of a site's learner to the description that the site has sent."""

from __future__ import annotations

import sys
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from importlib.metadata import PackageNotFoundError
from pathlib import Path

from packaging.utils import canonicalize_name

from metisfl.schemes import Scheme
from metisfl.sites.study_terms import StudyTerms
from metisfl.spec.table import ColumnSpec, ColumnType, comparable
from metisfl.text import listed
from metisfl_cli.offer_making import Code, Source, check_can_be_offered
from metisfl_driver.local.definition import Definition
from metisfl_learner.tables.errors import TableError
from metisfl_learner.tables.options import PREFIX, FileOptions
from metisfl_site.offers import OfferError, limits, review
from metisfl_site.offers.conflicts import conflicts
from metisfl_site.offers.description import Column, DatasetDescription, Description, Table, read_descriptions
from metisfl_site.offers.format.code import files_of
from metisfl_site.offers.format.statement import statement_of


@dataclass
class Verdict:
    """`doubts`: what the description cannot decide."""

    refusals: list[str] = field(default_factory=list)
    doubts: list[str] = field(default_factory=list)


def verdicts(definition: Definition, folder: Path) -> dict[str, Verdict | None]:
    """For each external group; None without a description. Raises OfferError, SubmissionError and OSError."""
    federation, descriptions = definition.federation, read_descriptions(folder)
    check_can_be_offered(federation)
    statement_of(federation)
    if not (groups := [group for group in federation.spec.learner_groups if group.external]):
        raise OfferError("the federation has no external group; give each site one with its name")
    embedded = {name: text for name, text in definition.source.items() if isinstance(text, str)}
    needs_no_code = federation.spec.analyses and not federation.spec.custom_analyses
    code = Code.of(Source(federation, "", {}, embedded), None if embedded or needs_no_code else definition.beside, ())
    found: dict[str, Verdict | None] = dict.fromkeys(group.name for group in groups)
    without_model = {}
    for group in (each for each in groups if each.name in descriptions):
        terms, description = StudyTerms.of(federation, "check", group), descriptions[group.name]
        found[group.name] = result = verdict(terms, code, description)
        dataset = description.spec.datasets.get(terms.dataset)
        if dataset and terms.trains and terms.initial_model_from_learner and not dataset.policy.send_initial_model:
            without_model[group.name] = result
    if all(group.name in without_model for group in federation.spec.training_groups):
        for result in without_model.values():
            result.refusals.append("policy sendInitialModel: no site sends one; set spec.initialModel")
    return found


def verdict(terms: StudyTerms, code: Code, description: Description) -> Verdict:
    if (dataset := description.spec.datasets.get(terms.dataset)) is None:
        return Verdict([f"it has no data set {terms.dataset}, only: {listed(description.spec.datasets) or 'none'}"])
    found = Verdict([f"policy {each}" for each in _against_policy(terms, dataset)])
    _compare_limits(terms, dataset, found)
    if terms.analyses and "data" not in dataset.own_parameters:
        found.refusals.append(f"its data set {terms.dataset} has no parameter data, which names its file")
    elif dataset.table is not None:
        _compare_table(terms, dataset, dataset.table, found)
    elif terms.table is not None:
        found.doubts.append("its description has no columns to compare with spec.table")
    found.refusals += (f"it lacks {each}" for each in _lacking(terms, code, description))
    return found


def _against_policy(terms: StudyTerms, dataset: DatasetDescription) -> Iterator[str]:
    yield from conflicts(dataset.policy, terms, dict.fromkeys(dataset.own_parameters, ""))
    if terms.scheme.facts.encrypted and not dataset.has_model_key:
        yield "modelKey: models are encrypted, and the site has no model key"


def _compare_limits(terms: StudyTerms, dataset: DatasetDescription, found: Verdict) -> None:
    """The rules that depend on what earlier studies have done, of which a description says little."""
    policy = dataset.policy
    budget = policy.differential_privacy and policy.differential_privacy.max_epsilon
    for name, most, is_needed in (
        ("maxTrainings", policy.max_trainings, terms.trains),
        ("maxEvaluations", policy.max_evaluations, terms.kind.facts.has_model),
        ("maxStatistics", policy.max_statistics, terms.has_statistics),
        ("maxSums", policy.max_sums, bool(terms.analyses)),
        (limits.EPSILON, budget, terms.trains),
    ):
        if is_needed and name in dataset.spent:
            found.refusals.append(f"policy {name}: nothing is left of this limit")
        elif is_needed and name == "maxTrainings" and isinstance(most, int) and most < terms.rounds:
            found.refusals.append(f"policy {name}: it allows {most}, and the study has up to {terms.rounds} rounds")
        elif is_needed and most is not None:
            found.doubts.append(f"policy {name}: it allows {most} over all studies, which may not last for this one")
    if (terms.analyses or terms.derived or terms.where) and policy.refuses_similar_rows:
        found.doubts.append("policy rowSets: it refuses an analysis whose rows differ by a few from those of another")
    if terms.scheme is Scheme.SWARM and terms.trains and not policy.merge:
        found.doubts.append("policy merge: it must be left out of topology.swarm.mergeGroups")


def _compare_table(terms: StudyTerms, dataset: DatasetDescription, table: Table, found: Verdict) -> None:
    least = dataset.policy.min_examples
    if table.rows.below <= least:
        found.refusals.append(f"policy minExamples: it needs {least} rows, and has fewer than {table.rows.below}")
    elif table.rows.at_least < 2 * least:
        found.doubts.append(f"policy minExamples: it may have fewer than {least} rows that are not held out")
    if terms.table is None:
        return
    parameters = {name: value for name, value in terms.parameters.items() if name not in dataset.own_parameters}
    try:
        options = FileOptions().overridden_by(parameters)
    except TableError as error:
        found.refusals.append(str(error))
        return
    columns: Mapping[str, Column] = {comparable(column.name): column for column in table.columns}
    # A study's own code, its options for reading, and clipping can all make a table fit.
    privacy = terms.differential_privacy
    clips = terms.table.is_private or bool(privacy and privacy.private_evaluations)
    is_certain = not (clips or any(name.startswith(PREFIX) for name in parameters))
    person = [ColumnSpec(name=terms.table.person)] if terms.table.person else []
    for declared in (*terms.table.columns, *person):
        heading = options.of(declared.name).heading or declared.name
        if (column := columns.get(comparable(heading))) is None:
            found.refusals += [f"it has no column {heading!r} that a study may read"] * (not declared.optional)
        elif declared not in person and declared.type is not ColumnType.DATE:
            refusal, doubt = _compare_column(declared, column)
            (found.refusals if is_certain else found.doubts).extend(filter(None, [refusal]))
            found.doubts.extend(filter(None, [doubt]))
    strict = [each for each in terms.table.columns if not clips or each.name in terms.table.outcomes]
    if bounded := [repr(each.name) for each in strict if not clips and (each.min, each.max) != (None, None)]:
        found.doubts.append(f"it refuses values beyond min or max, which it may have in {listed(bounded)}")
    if categories := [repr(each.name) for each in strict if each.values is not None]:
        found.doubts.append(f"it refuses rare values that are not declared, which it may have in {listed(categories)}")


def _compare_column(declared: ColumnSpec, column: Column) -> tuple[str, str]:
    """A refusal and a doubt, each of which may be empty."""
    from metisfl_learner.tables.categories import finder

    name, values = f"column {declared.name!r}", column.values or []
    if column.type == "Other":
        return "", f"{name} seems to hold identifiers, dates or free text"
    if declared.values is None:
        words = [repr(value) for value in values if not _is_number(value)]
        if words:
            return f"{name} is declared as numeric, but has {listed(words)}", ""
        return (
            "",
            f"{name} is declared as numeric, but may have text" if column.type == "Category" and not values else "",
        )
    if not values:
        return "", f"{name} has values that its description does not list"
    find = finder(declared.values)
    others = [repr(value) for value in values if find(value) is None]
    return f"{name} has values that are not declared: {listed(others)}" if others else "", ""


def _is_number(text: str) -> bool:
    try:
        float(text.replace(",", "."))
    except ValueError:
        return False
    return True


def _lacking(terms: StudyTerms, code: Code, description: Description) -> Iterator[str]:
    def version(name: str) -> str:
        if (found := description.spec.packages.get(canonicalize_name(name))) is None:
            raise PackageNotFoundError(name)
        return found

    yield from filter(None, (review.unmet_requirement(line, version) for line in code.requirements))
    has = {*description.spec.modules.split(), *sys.stdlib_module_names}
    needed = review.needed_modules(terms, files_of(code.archive), optional=False)
    yield from (f"module {name}" for name in needed if name not in has)


def lines(found: Mapping[str, Verdict | None], folder: Path) -> Iterator[str]:
    for site, each in found.items():
        if each is None:
            yield f"{site}: not known, because {folder} has no description of it; ask for `metisfl site describe`"
            continue
        accepts = "no conflict found" + (", but it may still refuse" if each.doubts else "")
        yield f"{site}: {'would refuse the study, or fail' if each.refusals else accepts}"
        yield from (f"  {line}" for line in each.refusals)
        yield from (f"  not certain: {line}" for line in each.doubts)
    yield "Descriptions have no rare values and no bounds. `metisfl site show` compares a study with the table itself."
