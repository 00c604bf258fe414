"""Drafts one `spec.table` from the sites' descriptions, which have neither rows nor rare values.

A site refuses a value that is not declared, so most categories get `other`. This module needs the extra `tables`, and
all its functions raise click.ClickException.
"""

import shlex
from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

import click

from metisfl.faults import Fault
from metisfl.spec.table import MAX_TEXT, ColumnType, comparable
from metisfl.text import listed
from metisfl_cli.projects.described_sites import DescribedSite, all_names
from metisfl_cli.projects.site_tables import MOST_MAPPINGS, Json, merged_column
from metisfl_cli.projects.spellings import (
    may_be_spellings,
    respelling_as,
    separate_spellings,
    with_one_pair,
    yes_and_no,
)
from metisfl_cli.projects.tables import Choices
from metisfl_cli.projects.target_checks import column_option, stop_for
from metisfl_reader.categories import finder
from metisfl_reader.codes import names_codes
from metisfl_reader.draft import OTHER, names_identifier, names_only_person
from metisfl_reader.errors import TableError
from metisfl_reader.headings import spelled_as_in
from metisfl_reader.options import ARROW, PREFIX, column_key
from metisfl_site.offers.description import Column

_MOST_NAMED = 30
_LIST_VALUES = "To use it, list its values with --category COLUMN=A,B"


class Facts(NamedTuple):
    """What the user knows about the sites' tables, and their descriptions do not say."""

    classes: Sequence[str] = ()
    values: Mapping[str, Sequence[str]] = {}
    """All values of further categories, by the names of their columns."""

    subgroups: Sequence[str] = ()
    held_out_from: str | None = None


class DescribedDraft(NamedTuple):
    table: Json
    parameters: dict[str, dict[str, str]]
    """For each site, the parameters that map its words for yes and no."""

    notes: list[str]


def draft_from_descriptions(
    sites: Sequence[DescribedSite], target: str | None, target_type: ColumnType | None, choices: Choices, facts: Facts
) -> DescribedDraft:
    """Declare the columns that all sites have, and that can be inputs."""
    names = all_names(sites)
    if target is None:
        shared = listed(map(repr, shared_names(sites)), _MOST_NAMED) or "no column in common"
        raise click.UsageError(f"name the column to predict with --target; the sites have {shared}")
    target = shared_name(sites, "--target", target)
    time = choices.time and shared_name(sites, "--time", choices.time)
    texts = [shared_name(sites, "--text", name) for name in choices.texts]
    subgroups = [shared_name(sites, "--subgroup", name) for name in facts.subgroups]
    values = {shared_name(sites, "--category", name): own for name, own in facts.values.items()}
    categories = {shared_name(sites, "--category", name) for name in choices.categories}
    excluded = {_spelled(names, "--exclude", name) for name in choices.excluded}

    drafter = _Drafter(sites)
    table: Json = {"columns": [], "target": target}
    if person := choices.person and shared_name(sites, "--person", choices.person):
        table["person"] = person
    for name in names:
        if name == target:
            column: Json | None = drafter.target(name, target_type, facts.classes, choices.accept)
        elif name == time:
            column = drafter.time(name)
        elif name in texts:
            column = {"name": name, "type": "Text"}
        elif name == person or (name in excluded and name not in subgroups):
            column = None
        elif name in values:
            column = drafter.with_given_values(name, values[name], "--category")
        else:
            column = drafter.input(name, is_category=name in categories)
        if column is not None:
            table["columns"].append(column | ({"auxiliary": True} if name in excluded else {}))

    if time:
        table["time"] = {"column": time, "heldOutFrom": facts.held_out_from}
    if subgroups:
        table["subgroups"] = subgroups
    notes = list(drafter.notes())
    _check_roles(table, notes)
    return DescribedDraft(table, drafter.parameters, notes)


def shared_names(sites: Sequence[DescribedSite]) -> list[str]:
    return [name for name in all_names(sites) if not _lacking(sites, name)]


def shared_name(sites: Sequence[DescribedSite], option: str, typed: str) -> str:
    """Return the name of the column in an option, which all sites must have."""
    name = _spelled(all_names(sites), option, typed)
    if lacking := _lacking(sites, name):
        renaming = shlex.quote(f"{lacking[0]}:{PREFIX}heading.{column_key(name)}=HEADING")
        raise click.UsageError(
            f"{option}: {name!r} is not described by {listed(lacking)}. If it has another heading there, add "
            f"-p {renaming}. Otherwise, give --descriptions only the files of the other sites"
        )
    return name


def person_column(sites: Sequence[DescribedSite], choices: Choices) -> tuple[str | None, str]:
    """Return the column that identifies persons, if any, and why it was chosen if the user has not named it."""
    required = {site.name: person for site in sites if (person := site.policy.table_or_default.person)}
    if required:
        site, person = next(iter(required.items()))
        wanted = {comparable(name) for name in (*required.values(), choices.person or person)}
        if len(wanted) > 1 or choices.no_person:
            demands = listed(f"{name!r} at {site}" for site, name in required.items())
            raise click.UsageError(
                f"the sites' policies require table.person to be {demands}; omit --person and --no-person, and ask "
                "sites that differ to agree on one name"
            )
        return person, "" if choices.person else f"the policy of {site} requires that"
    # With a date, persons leave most rows unused, which would be in vain if each has only one.
    if choices.person or choices.no_person or choices.time:
        return choices.person, ""
    for name in shared_names(sites):
        is_identifier = all(site.columns[comparable(name)].type == "Other" for site in sites)
        if is_identifier and names_only_person(name):
            return name, "its heading names them; if it does not identify persons, use --no-person"
    return None, ""


def unchecked(sites: Sequence[DescribedSite], table: Json, choices: Choices) -> Iterator[str]:
    """Yield the questions that `metisfl new` answers from rows, each with what the user can do."""
    yield f"does an input repeat {table['target']!r}, or is it only known later? Use --exclude COLUMN"
    if "person" not in table and not choices.no_person:
        identifiers = listed(repr(name) for name in shared_names(sites) if names_identifier(name))
        example = f", perhaps with {identifiers}" if identifiers else ""
        yield f"can a person have several rows? Use --person COLUMN{example}, or the metrics will be too good"
    if "time" not in table and not choices.no_time:
        yield "does the target change over time? Use --time COLUMN, to test on the latest rows"
    yield "do numbers stand for categories, or for missing values? Use --category, or -p table.missing.COLUMN=-99"
    yield "do the sites use the same units and codes? Their learners compare the units before training"
    yield "do all values, dates and classes fit the declaration? `metisfl site show` checks that at each site"


def _lacking(sites: Sequence[DescribedSite], name: str) -> list[str]:
    return [site.name for site in sites if comparable(name) not in site.columns]


def _spelled(names: Sequence[str], option: str, typed: str) -> str:
    try:
        return spelled_as_in(names, typed)
    except TableError as error:
        raise click.UsageError(f"{option}: {error}") from error


def _check_roles(table: Json, notes: Sequence[str]) -> None:
    """Stop if the model would have no input, or if a subgroup is no category. `notes` say what is left out."""
    columns = {column["name"]: column for column in table["columns"] if column["name"] != table["target"]}
    for name in table.get("subgroups", ()):
        if "values" not in columns.get(name, ()):
            raise click.UsageError(
                f"--subgroup: {name!r} must be a category besides the target. If it has codes, list them with "
                f"--category {shlex.quote(f'{name}=A,B')}"
            )
    if all(column["type"] == "Date" or "auxiliary" in column for column in columns.values()):
        problem = f"no column that all sites describe can be an input of a model that predicts {table['target']!r}"
        raise click.ClickException("\n  ".join([problem, *notes]))


@dataclass
class _Drafter:
    """Declares one column after another, and collects the notes and the sites' parameters."""

    sites: Sequence[DescribedSite]
    parameters: dict[str, dict[str, str]] = field(default_factory=lambda: defaultdict(dict))
    _noted: dict[str, list[str]] = field(default_factory=lambda: defaultdict(list))
    """The columns of each note, by its text."""

    def notes(self) -> Iterator[str]:
        for text, names in self._noted.items():
            subject = "column" if len(names) == 1 else "each of the columns"
            yield f"{subject} {listed(map(repr, names), _MOST_NAMED)} {text}"

    def target(self, name: str, decided: ColumnType | None, classes: Sequence[str], accept: Sequence[str]) -> Json:
        if classes:
            return self.with_given_values(name, classes, "--classes")
        types = self._sites_by_type(name)
        if "Other" in types:
            raise click.UsageError(
                f"--target: {name!r} has identifiers, dates or free text at {listed(types['Other'])}. If it has "
                "classes, list them with --classes"
            )
        if decided is ColumnType.NUMBER and not self._has_only_numbers(name):
            raise click.UsageError(f"--task regression: {name!r} has words at {listed(types['Category'])}")
        if decided is ColumnType.NUMBER or (decided is None and "Category" not in types):
            return {"name": name, "type": "Number"}
        if "Number" in types:
            raise click.UsageError(
                f"the values of {name!r} at {listed(types['Number'])} are numbers, which descriptions do not list. "
                "Name all classes with --classes, with the event last, or use --task regression"
            )

        entries = self._with_one_spelling(name)
        if Fault.TARGET_VALUES_DIFFER not in accept:
            _refuse_other_spellings(name, entries)
        found = merged_column(list(entries.values()))["values"]
        if len(found) < 2:
            raise click.UsageError(
                f"the descriptions omit rare values, and show {f'only {found[0]!r}' if found else 'no class'} in "
                f"{name!r}. Name all classes with --classes, with the event last"
            )
        if yes_and_no(found) != found:
            text = "gets the classes in the descriptions. If a site has a further, rare one, list all with --classes"
            self._noted[text].append(name)
        return {"name": name, "type": "Category", "values": sorted(found, key=comparable) if len(found) == 2 else found}

    def time(self, name: str) -> Json:
        """Declare the column of `table.time`. Only rows could show whether a model can learn from its parts."""
        self._noted["only divides the rows, and is no input. To learn from it, edit its declaration"].append(name)
        if self._sites_by_type(name).keys() == {"Number"}:
            return {"name": name, "type": "Number", "auxiliary": True}
        return {"name": name, "type": "Date"}

    def with_given_values(self, name: str, values: Sequence[str], option: str) -> Json:
        """Declare a category with all its values, which must include those that the sites describe."""
        find = finder(values)
        for site, entry in self._entries(name).items():
            unknown = [value for value in entry["values"] if find(value) is None]
            if not unknown:
                continue
            mapping = respelling_as(unknown, values)
            if mapping is None or not self._can_map(name, [site]):
                raise click.UsageError(
                    f"{option}: {site} also has {listed(map(repr, unknown))} in {name!r}. List all values, or map "
                    f"other spellings as in {_mapping_option(site, name, unknown[:2])}"
                )
            self.parameters[site][_values_parameter(name)] = mapping
        return {"name": name, "type": "Category", "values": list(values)}

    def input(self, name: str, *, is_category: bool) -> Json | None:
        """Declare a column as an input, or note why it is left out. `is_category` if the user has said so."""
        if reason := self._why_unusable(name, is_category=is_category):
            if is_category:
                raise click.UsageError(f"--category: {name!r} cannot be declared, because {reason}")
            self._noted[f"is left out, because {reason}"].append(name)
            return None
        types = self._sites_by_type(name)
        empty = listed(site for site, column in self._columns(name).items() if column.mostly_empty)
        if "Number" not in types:
            if empty:
                text = f"has words, but is mostly empty at {empty}, where any values are numbers"
                self._noted[f"{text}. Map them as in {_mapping_option('SITE', name, ['1'])}"].append(name)
            return self._category(name)
        if "Category" in types:
            text = f"is 0 or 1 at {listed(types['Category'])}, but not elsewhere. It is read as a count"
            self._noted[f"{text}. If the sites use different codes, add --category COLUMN=0,1 and map them"].append(
                name
            )
        if empty:
            # Only the run's statistics show whether the sites have enough values to scale it.
            text = f"is mostly empty at {empty}, so it is optional: the model ignores it if too few sites have values"
            self._noted[text].append(name)
            return {"name": name, "type": "Number", "optional": True}
        return {"name": name, "type": "Number"}

    def _why_unusable(self, name: str, *, is_category: bool) -> str:
        if lacking := _lacking(self.sites, name):
            return (
                f"it is not described by {listed(lacking)}. If it has another heading there, add "
                f"-p {lacking[0]}:{PREFIX}heading.COLUMN=HEADING"
            )
        if len(name) > MAX_TEXT:
            return f"its heading has more than {MAX_TEXT} characters"
        types = self._sites_by_type(name)
        if "Other" in types:
            where = "" if len(types) == 1 else f" at {listed(types['Other'])}"
            return f"it has identifiers, dates or free text{where}. To learn from a text, use --text COLUMN"
        if "Category" in types and "Number" not in types:
            shown = [entry["values"] for entry in self._entries(name).values()]
            if not any(shown):
                return f"no description lists its values. {_LIST_VALUES}"
            only_values = {own[0] for own in shown if len(own) == 1 and not yes_and_no(own)}
            if len(only_values) == len(shown) > 1:
                return "" if is_category else "each site has its own value in it"
            return ""
        if not self._has_only_numbers(name):
            return (
                f"it has words at {listed(types['Category'])}, and numbers at {listed(types['Number'])}. {_LIST_VALUES}"
            )
        if is_category or names_codes(name):
            return f"it has codes, and descriptions list no numbers. {_LIST_VALUES}"
        return ""

    def _category(self, name: str) -> Json:
        entries = self._with_one_spelling(name)
        groups = separate_spellings(list(entries.values()))
        if may_be_spellings(groups, len(entries)):
            advice = f"If they mean the same, map them as in {_mapping_option('SITE', name, groups[-1][:2])}"
            self._noted[f"has {_spellings_at_sites(groups, entries)}. {advice}"].append(name)
        values = [value for value in merged_column(list(entries.values()))["values"] if value != OTHER]
        # With `other`, a site that has few persons with a yes would not tell the model about them.
        is_pair = len(values) == 2 and yes_and_no(values) == values
        if is_pair and any(len(entry["values"]) < 2 for entry in self._entries(name).values()):
            return {"name": name, "type": "Category", "values": values}
        return {"name": name, "type": "Category", "values": [*values, OTHER], "other": OTHER}

    def _with_one_spelling(self, name: str) -> dict[str, Json]:
        """Return each site's entry of a category, and give a parameter to those that spell yes and no otherwise."""
        entries = self._entries(name)
        respelled, mappings = with_one_pair(entries)
        if not self._can_map(name, mappings):
            return entries
        for site, mapping in mappings.items():
            self.parameters[site][_values_parameter(name)] = mapping
        return respelled

    def _can_map(self, name: str, sites: Collection[str]) -> bool:
        """Return whether these sites have no mapping for the column yet, and room for a further parameter."""
        return all(
            _values_parameter(name) not in site.parameters and len(self.parameters.get(site.name, ())) < MOST_MAPPINGS
            for site in self.sites
            if site.name in sites
        )

    def _columns(self, name: str) -> dict[str, Column]:
        return {site.name: site.columns[comparable(name)] for site in self.sites}

    def _entries(self, name: str) -> dict[str, Json]:
        """Return the column with each site's described values, as an entry of `spec.table`."""
        return {site: {"name": name, "values": column.values or []} for site, column in self._columns(name).items()}

    def _sites_by_type(self, name: str) -> dict[str, list[str]]:
        """Return the sites that describe the column with each type.

        A column without any value is described as numeric, so a mostly empty one does not count against others' words.
        """
        has_words = not self._has_only_numbers(name)
        types: dict[str, list[str]] = defaultdict(list)
        for site, column in self._columns(name).items():
            if not (has_words and column.mostly_empty):
                types[column.type].append(site)
        return dict(types)

    def _has_only_numbers(self, name: str) -> bool:
        """Return whether each site has numbers. It describes those as a category if it has no others than 0 and 1."""
        categories = [column for column in self._columns(name).values() if column.type == "Category"]
        return all(column.values and {"0", "1"}.issuperset(column.values) for column in categories)


def _values_parameter(name: str) -> str:
    return f"{PREFIX}values.{column_key(name)}"


def _refuse_other_spellings(target: str, entries: Mapping[str, Json]) -> None:
    """Stop if groups of sites have no class in common, unless these can be only cases and only controls."""
    groups = separate_spellings(list(entries.values()))
    if len(groups) < 2 or all(len(group) == 1 for group in groups):
        return
    problem = (
        f"the target {target!r} has {_spellings_at_sites(groups, entries)}, so the model would learn each spelling as "
        f"a class. Map the values that mean the same, as in {_mapping_option('SITE', target, groups[-1][:2])}"
    )
    raise stop_for(Fault.TARGET_VALUES_DIFFER, problem)


def _spellings_at_sites(groups: Sequence[Sequence[str]], entries: Mapping[str, Json]) -> str:
    """Return a text such as "'f', 'm' at north, and 'female', 'male' at south"."""
    parts = []
    for group in groups:
        sites = [site for site, entry in entries.items() if not set(group).isdisjoint(entry["values"])]
        parts.append(f"{listed(map(repr, group))} at {listed(sites)}")
    return ", and ".join(parts)


def _mapping_option(site: str, column: str, spellings: Sequence[str]) -> str:
    return column_option("values", column, "|".join(f"{value}{ARROW}VALUE" for value in spellings), f"{site}:")
