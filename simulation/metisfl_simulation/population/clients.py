"""All clients as rows of arrays."""

import hashlib
import zlib
from bisect import bisect_right
from collections.abc import Mapping
from dataclasses import dataclass, fields
from functools import cached_property
from itertools import accumulate
from pathlib import Path
from typing import Self

import numpy as np
from numpy.typing import NDArray

from metisfl.spec import FederationSpec, LearnerGroup
from metisfl_simulation.errors import InputError
from metisfl_simulation.population.file import MAX_CLIENTS, Distribution, Group, Population
from metisfl_simulation.population.traces import read_trace

DAY = 86_400.0

Column = NDArray[np.float64]


@dataclass(frozen=True, eq=False)
class Clients:
    """The learners that train, numbered in the order of the groups. Arrays have shape (clients,)."""

    sizes: Mapping[str, int]
    """Number of clients in each group."""

    batch_seconds: Column
    bytes_per_second: Column
    lost_percent: Column
    available_percent: Column
    available_from_hour: Column
    examples: Column
    """The numbers of examples for a simulation without training; 0 where the population does not say."""

    @classmethod
    def of(cls, population: Population, spec: FederationSpec, folder: Path) -> Self:
        """Draw the values of all clients from the population.

        Trace files are looked up in `folder`. Raises InputError.
        """
        population_groups = {group.name: group for group in population.groups}
        names = [group.name for group in spec.training_groups]
        unknown = [name for name in population_groups if name not in names]
        if unknown:
            raise InputError(
                f"the population has a group '{unknown[0]}', but the learner groups that train are {', '.join(names)}"
            )
        if sum(group.clients or 0 for group in population.groups) > MAX_CLIENTS:
            raise InputError(f"the population has more than {MAX_CLIENTS:,} clients")

        columns_by_group = [
            _columns(population_groups.get(group.name) or Group(name=group.name), group, population.seed, folder)
            for group in spec.training_groups
        ]
        sizes = {name: len(columns[0]) for name, columns in zip(names, columns_by_group, strict=True)}

        # Join each column over all groups.
        whole_columns = [np.concatenate(parts) for parts in zip(*columns_by_group, strict=True)]
        return cls(sizes, *whole_columns)

    def __len__(self) -> int:
        return len(self.batch_seconds)

    @property
    def digest(self) -> str:
        """SHA-256 of all values."""
        digest = hashlib.sha256(repr(dict(self.sizes)).encode())
        for column in fields(self)[1:]:  # All fields after `sizes` are arrays.
            digest.update(getattr(self, column.name))
        return digest.hexdigest()

    @cached_property
    def ranges(self) -> Mapping[str, range]:
        """The clients of each group."""
        names, starts = self._group_names_and_starts
        return {name: range(start, start + self.sizes[name]) for name, start in zip(names, starts, strict=True)}

    @cached_property
    def _group_names_and_starts(self) -> tuple[list[str], list[int]]:
        """The names of the groups, and the number of each group's first client."""
        return list(self.sizes), [0, *accumulate(self.sizes.values())][:-1]

    def identity(self, client: int) -> tuple[str, int]:
        """Return the client's group and its ordinal in that group."""
        names, starts = self._group_names_and_starts
        group = bisect_right(starts, client) - 1
        return names[group], client - starts[group]

    def name(self, client: int) -> str:
        group, ordinal = self.identity(client)
        return f"{group}-{ordinal}"

    @property
    def first_name(self) -> str:
        """The name of the client that sorts first. Its initial weights become version 0."""
        return f"{min(name for name, size in self.sizes.items() if size)}-0"

    def window(self, client: int, now: float) -> tuple[float, float]:
        """Return the start and the end of the client's current or next period of availability.

        Times are seconds since the simulation began, which was at hour 0 of a day.
        """
        length_seconds = self.available_percent.item(client) / 100 * DAY
        if length_seconds >= DAY:
            return 0.0, np.inf

        # Find the latest period that has begun. If it is over, take that of the next day.
        first_start = self.available_from_hour.item(client) * 3600
        start = first_start + (now - first_start) // DAY * DAY
        if now >= start + length_seconds:
            start += DAY
        return start, start + length_seconds


def _columns(group: Group, learners: LearnerGroup, seed: int, folder: Path) -> list[Column]:
    """Return the values of one group's clients, in the order of the fields of `Clients`."""
    trace = read_trace(folder / group.trace) if group.trace else {}
    trace_rows = len(trace["batchSeconds"]) if trace else None
    count = next(size for size in (group.clients, trace_rows, learners.size) if size is not None)
    if trace_rows is not None and trace_rows < count:
        raise InputError(
            f"{folder / str(group.trace)}: has {trace_rows} clients, but group '{group.name}' needs {count}"
        )

    def generator(column: str) -> np.random.Generator:
        # One for each column, so that changing one field does not change the others' values.
        return np.random.default_rng([seed, zlib.crc32(f"{group.name}/{column}".encode())])

    def drawn(column: str, distribution: Distribution | None, otherwise: float) -> Column:
        if distribution is None:
            return np.full(count, otherwise)
        return distribution.median * generator(column).lognormal(0, distribution.sigma, count)

    columns = {
        "batchSeconds": drawn("batchSeconds", group.batch_seconds, 0.0),
        "bytesPerSecond": drawn("bytesPerSecond", group.bytes_per_second, np.inf),
        "lostPercent": np.full(count, group.lost_percent),
        "availablePercent": np.full(count, group.available_percent),
        "availableFromHour": generator("availableFromHour").uniform(0, 24, count),
        "examples": np.ceil(drawn("examples", group.examples, 0.0).clip(max=1e9)),
    }
    for name, values in trace.items():
        columns[name] = values[:count]
    return list(columns.values())
