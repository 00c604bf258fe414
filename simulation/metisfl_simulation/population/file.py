"""The population file."""

import os
from collections.abc import Mapping
from pathlib import Path
from typing import Annotated, Any, Self

from pydantic import Field, ValidationError, model_validator

from metisfl.spec import SpecError
from metisfl.spec.fields import GroupName, SpecModel
from metisfl.spec.problems import problems_of
from metisfl.spec.reading.documents import plain, read_documents
from metisfl_simulation.errors import InputError

MAX_CLIENTS = 10_000_000


class Distribution(SpecModel):
    """A log-normal distribution. A plain number is a median with sigma 0."""

    median: Annotated[float, Field(gt=0, le=1e15)]
    sigma: Annotated[float, Field(ge=0, le=5)] = 0.0
    """Standard deviation of the logarithm."""

    @model_validator(mode="before")
    @classmethod
    def _from_number(cls, value: Any) -> Any:
        return {"median": value} if isinstance(value, str | int | float) else value


class Group(SpecModel):
    """The clients of one learner group. The columns of a trace replace the fields of the same names."""

    name: GroupName
    clients: Annotated[int, Field(ge=0, le=MAX_CLIENTS)] | None = None
    batch_seconds: Distribution = Distribution(median=0.001)
    bytes_per_second: Distribution | None = None
    lost_percent: Annotated[float, Field(ge=0, le=100)] = 0.0
    available_percent: Annotated[float, Field(gt=0, le=100)] = 100.0
    examples: Distribution | None = None
    trace: Annotated[str, Field(min_length=1)] | None = None

    @model_validator(mode="after")
    def _trace_or_distributions(self) -> Self:
        if self.trace and {"batch_seconds", "bytes_per_second"} & self.model_fields_set:
            raise ValueError("a trace has batchSeconds and bytesPerSecond; remove these fields, or trace")
        return self


class Population(SpecModel):
    """The content of a population file. The docstring of `metisfl.simulate` describes the fields."""

    seed: Annotated[int, Field(ge=0, le=2_147_483_647)] = 0
    max_connected: Annotated[int, Field(ge=1, le=100_000)] = 10_000
    max_idle_rounds: Annotated[int, Field(ge=1, le=1_000_000)] = 20
    groups: Annotated[list[Group], Field(max_length=100)] = []

    @model_validator(mode="after")
    def _names_differ(self) -> Self:
        if len({group.name for group in self.groups}) < len(self.groups):
            raise ValueError("two groups have the same name")
        return self


def read_population(file: Path) -> Population:
    """Read a population file. Raises InputError."""
    try:
        documents = [document for document in read_documents(file) if document is not None]
    except SpecError as error:
        raise InputError("\n".join(f"{file}: {problem}" for problem in error.problems)) from error
    except OSError as error:
        raise InputError(f"{file}: cannot be read: {error.strerror or error}") from error
    if len(documents) != 1 or not isinstance(documents[0], Mapping):
        raise InputError(f"{file}: a population file has one YAML mapping, such as `groups: [{{name: a, clients: 9}}]`")
    return parse_population(documents[0], str(file))


def population_of(given: str | os.PathLike[str] | Mapping[str, Any] | None) -> Path | Population | None:
    """Return the file or the population that an argument of a Python function gives. Raises InputError."""
    if given is None:
        return None
    return parse_population(given) if isinstance(given, Mapping) else Path(given)


def parse_population(document: Mapping[str, Any], source: str = "population") -> Population:
    """Validate the content of a population file, which messages call `source`. Raises InputError."""
    try:
        return Population.model_validate(plain(document), by_alias=True, by_name=False)
    except ValidationError as error:
        problems = problems_of(error, Population, document)
    except SpecError as error:
        problems = list(error.problems)
    raise InputError("\n".join(f"{source}: {problem}" for problem in problems))
