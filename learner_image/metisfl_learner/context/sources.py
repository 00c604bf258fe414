"""Finds a learner's partition of the file or folder that it reads. See `LearnerContext.partition_of`."""

from __future__ import annotations

import os
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from metisfl.wire.sources import DATA, UNNAMED
from metisfl_learner.context.fingerprints import Fingerprints
from metisfl_learner.context.parameters import Parameters, unobserved

Place = tuple[int, int]
"""The index of a partition, and the number of partitions."""


@dataclass(frozen=True)
class SourcePartitions:
    """What the controller and the site have said about a learner's sources. All keys are names of parameters."""

    given: Mapping[str, Place] = field(default_factory=dict)
    """The partitions that differ from `context.partition`."""

    own: Collection[str] = ()
    """The parameters that the site has set itself."""

    possibly_shared: Collection[str] = ()
    """The parameters that give this learner a path that other learners also get."""

    fingerprints: Fingerprints = field(default_factory=Fingerprints)

    def place(self, name: str, planned: Place) -> Place:
        """Return the partition of the source that this parameter names. `planned` is `context.partition`."""
        return (0, 1) if name in self.own else self.given.get(name, planned)

    def is_unclear(self, name: str) -> bool:
        """Return whether other learners may read the file that this learner treats as its own."""
        return name in self.possibly_shared and name not in self.own


def parameters_naming(source: Any, parameters: Mapping[str, str]) -> list[str]:
    """Return the names of the parameters from which `source` can come, or `[UNNAMED]` if there are none.

    For a path, these are the parameters that name it, or else the nearest folder above it. The next choice is the
    parameter `data`, and the last is every parameter that the learner has read and that names an existing path.
    """
    values = unobserved(parameters)
    paths = {name: _absolute(value) for name, value in values.items() if value}

    if isinstance(source, str | os.PathLike):
        path = _absolute(source)
        for ancestor in (path, *path.parents):
            names = [name for name in paths if paths[name] == ancestor]
            if names:
                return [DATA] if DATA in names else names
    if DATA in values:
        return [DATA]

    # The code has loaded the data itself, for example as a DataFrame.
    read_names = parameters.asked if isinstance(parameters, Parameters) else values.keys()
    existing = [name for name in paths if name in read_names and os.path.exists(paths[name])]  # noqa: PTH110
    return existing or [UNNAMED]


def _absolute(path: str | os.PathLike[str]) -> Path:
    # Unlike Path.resolve, this accepts any text. Most values of parameters are not paths.
    return Path(os.path.abspath(os.path.expanduser(path)))  # noqa: PTH100, PTH111
