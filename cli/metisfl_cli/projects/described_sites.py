"""Reads the sites of a new project from their descriptions. All functions raise click.ClickException."""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

import click

from metisfl.display.formatting import printable
from metisfl.sites.policy import PolicySpec
from metisfl.spec.table import comparable
from metisfl.text import listed
from metisfl_cli.projects.tables import show_note
from metisfl_reader.categories import mapped_values
from metisfl_reader.errors import TableError
from metisfl_reader.options import FileOptions, column_key
from metisfl_site.offers import OfferError, settings
from metisfl_site.offers.description import KIND, Column, Description, Size, read_descriptions


@dataclass(frozen=True)
class DescribedSite:
    """What a site has said about the table of one data set."""

    name: str
    rows: Size
    columns: Mapping[str, Column]
    """The columns that a study may read, by their `comparable` names."""

    policy: PolicySpec
    parameters: Collection[str]
    """The names of the parameters that `columns` already reflect. At first, these are the site's own."""

    def read_with(self, parameters: Mapping[str, str], names: Sequence[str]) -> DescribedSite:
        """Return the site with the headings and values that a study's parameters give its table.

        `names` are those of the columns of all sites.
        """
        of_study = {name: value for name, value in parameters.items() if name not in self.parameters}
        try:
            options = FileOptions().overridden_by(of_study)
        except TableError as error:
            raise click.UsageError(f"-p: {error}") from error
        if unknown := options.columns.keys() - set(map(column_key, names)):
            raise click.UsageError(f"-p: no site describes a column {min(unknown)!r}")

        headings = {name: heading for name in names if (heading := options.of(name).heading)}
        renamed = set(map(comparable, headings.values()))
        columns = {key: column for key, column in self.columns.items() if key not in renamed}
        for name, heading in headings.items():
            if comparable(heading) not in self.columns:
                raise click.UsageError(f"-p: {self.name} describes no column {heading!r}")
            columns[comparable(name)] = self.columns[comparable(heading)].model_copy(update={"name": name})
        for key, column in columns.items():
            if column.values:
                columns[key] = column.model_copy(update={"values": mapped_values(column.values, options, column.name)})
        return replace(self, columns=columns, parameters={*self.parameters, *parameters})


def all_names(sites: Sequence[DescribedSite]) -> list[str]:
    """Return the names of all columns, as the first site that has each spells it."""
    names: dict[str, str] = {}
    for site in sites:
        for key, column in site.columns.items():
            names.setdefault(key, column.name)
    return list(names.values())


def read_sites(paths: Sequence[Path], dataset: str | None) -> tuple[str, list[DescribedSite]]:
    """Return the name of a data set, and the sites that have it. `paths` are descriptions, or folders of them.

    Without `dataset`, all sites must have exactly one table in common.
    """
    descriptions = _read_all(paths)
    tables = {
        site: [name for name, described in description.spec.datasets.items() if described.table]
        for site, description in descriptions.items()
    }
    overview = "; ".join(f"{site} has {listed(names) or 'none'}" for site, names in tables.items())
    if dataset is None:
        shared = set.intersection(*map(set, tables.values()))
        if len(shared) != 1:
            raise click.UsageError(f"choose one of the sites' tables with --dataset: {overview}")
        (dataset,) = shared

    sites = []
    for name, description in descriptions.items():
        described = description.spec.datasets.get(dataset)
        if described and described.table:
            columns = {comparable(column.name): column for column in described.table.columns}
            sites.append(DescribedSite(name, described.table.rows, columns, described.policy, described.own_parameters))
    if not sites:
        raise click.UsageError(f"--dataset: no site describes a table {dataset}: {overview}")
    if lacking := [name for name in descriptions if dataset not in tables[name]]:
        show_note(f"the study is without {listed(lacking)}, whose description has no table {dataset}")
    return dataset, sites


def _read_all(paths: Sequence[Path]) -> dict[str, Description]:
    """Return the descriptions by the names of their sites, and name the sites of a folder that have sent none."""
    descriptions: dict[str, Description] = {}
    with_key: set[str] = set()
    try:
        for path in paths:
            if path.is_dir():
                found = list(read_descriptions(path).values())
                with_key.update(settings.read_cards(path))
            else:
                found = [settings.read(path, Description, KIND, "description of a site")]
            for description in found:
                site = description.metadata.name
                if descriptions.setdefault(site, description) != description:
                    raise OfferError(f"--descriptions names two different descriptions of {site}; omit the old one")
    except (OfferError, OSError) as error:
        raise click.ClickException(printable(str(error))) from error
    if not descriptions:
        raise click.ClickException(
            f"{listed(map(str, paths))} has no descriptions; ask each site for the file of `metisfl site describe`"
        )
    if silent := sorted(with_key - descriptions.keys()):
        show_note(f"the study is without {listed(silent)}, from which there is a public key, but no description")
    return dict(sorted(descriptions.items()))
