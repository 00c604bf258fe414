"""Finds a learner's partition of the file or folder that it reads. See `LearnerContext.partition_of`."""

import os
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from metisfl.wire.sources import DATA, ROOT, UNNAMED
from metisfl_learner.context.fingerprints import Fingerprints
from metisfl_learner.context.parameters import Parameters, unobserved

Place = tuple[int, int]
"""The index of a partition, and the number of partitions."""

_WRITABLE = ("/tmp", "/var/lib/metisfl")
"""The folders in which every pod may keep what its code has made of its data."""


@dataclass(frozen=True)
class SourcePartitions:
    """What the controller and the site have said about a learner's sources. The keys are the sources' names."""

    given: Mapping[str, Place] = field(default_factory=dict)
    """The partitions that differ from `context.partition`, and those of all folders."""

    own: Collection[str] = ()
    """The parameters that the site has set itself."""

    possibly_shared: Collection[str] = ()
    """The parameters that give this learner a path that other learners also get."""

    fingerprints: Fingerprints = field(default_factory=Fingerprints)

    def place(self, name: str, planned: Place) -> Place:
        """Return the partition of the source that this parameter names. `planned` is `context.partition`."""
        return (0, 1) if name in self.own else self.given.get(name, planned)

    def doubt(self, name: str) -> str | None:
        """Return a warning if other learners may read the data that this learner does not divide with them."""
        if name not in self.possibly_shared or name in self.own:
            return None
        if name == UNNAMED:
            return (
                "the learner groups have partly the same files, and the path of this site's data is unknown; if other "
                "groups read the same data, its examples count several times. Name the path in the parameter data"
            )
        if name.startswith(ROOT):
            return (
                f"this site was added later, and uses all of its data in {name}, which other learners have too; if "
                "they read the same data, its examples count several times. Name the path in the parameter data"
            )
        return (
            f"this site uses all data at the path in the parameter {name}, which other learners are given too; if "
            "they read the same data, its examples count several times. If the data is the site's own, confirm "
            f"this by setting the parameter in its learner group, or by joining with -p {name}=PATH"
        )

    def names_of(self, source: Any, parameters: Mapping[str, str], planned: Place) -> list[str]:
        """Return the names of the sources from which `source` can come.

        For a path, these are the parameters that name it, or else the nearest folder above it. The next choice is the
        parameter `data`, and then every parameter that the learner has read and that names an existing path. In a pod,
        parameters on other mounts do not count, and the last choice is the mount that holds the path.
        """
        values = unobserved(parameters)
        paths = {name: _absolute(value) for name, value in values.items() if value}
        read_names = parameters.asked if isinstance(parameters, Parameters) else values.keys()
        existing = [name for name in paths if name in read_names and os.path.exists(paths[name])]  # noqa: PTH110
        likely = [DATA] if DATA in values else existing
        if not isinstance(source, str | os.PathLike):
            # The code has loaded the data itself, for example as a DataFrame.
            return likely or [UNNAMED]

        path = _absolute(source)
        mount = self._mount_of(path)
        for ancestor in (path, *path.parents):
            if names := [name for name in paths if paths[name] == ancestor]:
                if mount and ancestor != path and self._mounts_in(ancestor):
                    # The parameter's partition also depends on mounts that do not hold the path.
                    return [mount, *self._mounts_in(path)]
                return [DATA] if DATA in names else names
        if mount is None:
            return likely or [UNNAMED]
        if beside := [name for name in likely if name in paths and self._mount_of(paths[name]) == mount]:
            return beside
        # Unless more learners share the volume, the code may have unpacked its data there.
        if DATA in values and (mount == ROOT or self.given[mount][1] <= self.place(DATA, planned)[1]):
            return [DATA]
        return [mount, *self._mounts_in(path)]

    def _mount_of(self, path: Path) -> str | None:
        """Return the innermost mounted folder that holds a path, or None if the mounts say nothing about its data."""
        mount = next((folder for folder in map(str, (path, *path.parents)) if folder in self.given), None)
        is_provided = os.path.exists(path) and not any(map(path.is_relative_to, _WRITABLE))  # noqa: PTH110
        return mount if mount != ROOT or is_provided else None

    def _mounts_in(self, folder: Path) -> list[str]:
        return [name for name in self.given if folder in Path(name).parents]


def _absolute(path: str | os.PathLike[str]) -> Path:
    # Unlike Path.resolve, this accepts any text. Most values of parameters are not paths.
    return Path(os.path.abspath(os.path.expanduser(path)))  # noqa: PTH100, PTH111
