"""Compares the persons of the sites' files on this machine, because each site spends the whole budget on its own.

What it finds depends on the data without noise, so neither that nor its acceptance is stored in a spec or a result.
"""

from collections.abc import Callable, Mapping
from contextlib import suppress
from itertools import combinations
from pathlib import Path
from typing import TYPE_CHECKING

import click

if TYPE_CHECKING:
    from metisfl.spec import FederationSpec
    from metisfl.spec.table import TableSpec

PERSONS_SHARED = "PersonsShared"
"""The value of --accept that skips the comparison."""


def refuse_shared_persons(spec: FederationSpec, overrides: Mapping[str, str]) -> None:
    """Raise click.ClickException if ε protects persons, and the `data` of two local groups have the same ones.

    `overrides` replace the parameters of all groups.
    """
    from metisfl.differential_privacy.shared_persons import shared_beyond_chance
    from metisfl.spec.privacy import PrivacyUnit
    from metisfl.text import listed, plural

    if spec.differential_privacy is None or spec.differential_privacy.unit is not PrivacyUnit.PERSON:
        return
    groups = [
        {**spec.learner.parameters, **group.parameters, **overrides} for group in spec.learner_groups if group.pods
    ]
    # Learners with the same data divide it, and keep each person's rows together.
    sites = {Path(parameters["data"]).resolve(): parameters for parameters in groups if "data" in parameters}
    if len(sites) < 2:
        return

    persons: dict[str, set[str]] = {}
    spellings: dict[int, str] = {}
    for path, parameters in sites.items():
        with suppress(OSError, ValueError, ImportError):  # The learner reports what is wrong or missing.
            if spec.table is not None and spec.table.person is not None:
                persons[parameters["data"]] = _persons_of_table(path, spec.table, parameters, spellings)
            elif "person" in parameters and path.is_dir():
                persons[parameters["data"]] = _persons_of_images(path, parameters["person"])

    overlaps = [
        f"{first} and {second} share {plural(count, 'identifier')}"
        for first, second in combinations(persons, 2)
        if (count := shared_beyond_chance(persons[first], persons[second]))
    ]
    if overlaps:
        raise click.ClickException(
            f"{PERSONS_SHARED}: several sites seem to have the same persons, because {listed(overlaps)}, which chance "
            "does not explain. Each site spends the whole budget, so their true ε would be higher than the reported "
            "one. Keep each person at one site. If these are different persons, or if you have divided ε and δ by the "
            f"number of a person's sites, add --accept {PERSONS_SHARED}"
        )


def _persons_of_table(
    file: Path, table: TableSpec, parameters: Mapping[str, str], spellings: dict[int, str]
) -> set[str]:
    """Return the identifiers in a table. `spellings` has the first text for each digest, so that 7 and 007 agree."""
    from metisfl_reader.cells import Sheet
    from metisfl_reader.digests import Digests, cell_digests
    from metisfl_reader.options import FileOptions
    from metisfl_reader.reading import read_rows

    persons = set()

    def identify(sheet: Sheet, _: object, position: Callable[[str], int]) -> Digests:
        assert table.person is not None
        cells = sheet.columns[position(table.person)]
        digests = cell_digests(cells)
        for digest, text in zip(digests.tolist(), cells.all_texts(), strict=True):
            if digest:
                persons.add(spellings.setdefault(digest, text.casefold()))
        return digests

    names = [table.person, *(column.name for column in table.columns)]
    read_rows(file, [], FileOptions().overridden_by(parameters), lambda _: None, identify=identify, others=names)
    return persons


def _persons_of_images(folder: Path, pattern: str) -> set[str]:
    from metisfl_learner.image_sets.split import persons_of
    from metisfl_learner.images import images_by_class

    classes, _ = images_by_class(folder, nested=True)
    return set(persons_of([file for files in classes.values() for file in files], folder, pattern).values())
