"""Says whether two learners read the same data. Pure.

A learner parameter is resolved to a `Location`, as the learner's own file system would resolve the path. Two learners
read the same data if the locations are equal. Only the operator knows the pods, so it describes their mounts, and the
controller resolves paths with that description.
"""

import hashlib
import json
from collections.abc import Iterable, Mapping
from pathlib import PurePosixPath
from posixpath import dirname, join, normpath
from typing import NamedTuple

from metisfl.workspace import DIRECTORY as WORKSPACE

IMAGE = "image"
SCRATCH = "scratch"
_KINDS_WITHOUT_DATA = {IMAGE, SCRATCH, "project", "machine", "url", "secret", "projected", "downwardAPI"}
"""Volumes of these kinds do not show that a site has data of its own, unless a parameter names a path in them."""


class Location(NamedTuple):
    """A path in a volume. `volume` is a kind of volume, which a colon and an identifying digest may follow."""

    volume: str
    path: str = "."

    @classmethod
    def of(cls, kind: str, identity: object, path: str = ".") -> Location:
        """Return a location in the volume that the JSON value `identity` describes. That value may be confidential."""
        digest = hashlib.sha256(json.dumps(identity, sort_keys=True).encode()).hexdigest()
        return cls(f"{kind}:{digest[:12]}", normpath(path))

    @property
    def kind(self) -> str:
        return self.volume.partition(":")[0]


type Mounts = Mapping[str, Location | None]
"""What a group's learners find in each folder that is mounted, including `/`. None: each learner has its own files."""

OWN_MACHINES: Mounts = {"/": None}
ONE_MACHINE: Mounts = {"/": Location("machine")}
PROJECT = Location("project")


class FileSystem:
    """Resolves the paths of one group's learners. A result of None means that each learner has its own data."""

    def __init__(self, mounts: Mounts) -> None:
        self._mounts = mounts
        self.data_mounts = data_mounts(mounts)

    def locate(self, value: str) -> Location | None:
        """Return where a parameter's value leads."""
        if self._mounts == ONE_MACHINE:
            return Location("machine", normpath(value))
        if "://" in value and self._mounts != OWN_MACHINES:
            return Location("url", value)

        path = normpath(join(WORKSPACE, value))
        location = self._in_volume(path)
        # The content of a folder also depends on the volumes that are mounted inside of it.
        prefix = join(path, "")
        inner_mounts = {
            inner.removeprefix(prefix): volume for inner, volume in self.data_mounts.items() if inner.startswith(prefix)
        }
        if location is None or None in inner_mounts.values():
            return None
        return Location.of("folder", [location, inner_mounts]) if inner_mounts else location

    def locate_folder(self, folder: str, unnamed: Location | None) -> Location | None:
        """Return where the paths in a folder lead that no parameter names. Only the mount that holds it counts.

        `unnamed` is the result of `locate_unnamed`, from which the code must have made what is in an empty volume.
        """
        location = self._in_volume(folder)
        if location is None or is_on_volume(location):
            return location
        return unnamed if location.kind == SCRATCH else Location(PROJECT.volume, folder)

    def locate_unnamed(self, others: Iterable[FileSystem]) -> Location | None:
        """Return the location of the data whose path is unknown. The code may read it from any volume.

        If another group runs the same code with only some of these mounts, the further ones do not hold the data.
        """
        parts = [other.data_mounts for other in others if other.data_mounts.items() <= self.data_mounts.items()]
        needed = min(filter(None, parts), key=len, default=self.data_mounts)
        volumes = [volume for _, volume in sorted(needed.items())]
        if None in volumes:
            return None
        return Location.of("volumes", volumes) if volumes else PROJECT

    def may_have_same_data(self, other: FileSystem) -> bool:
        """Return whether both mount one volume, or `other` has no volume and so reads files that all pods have."""
        common_volumes = set(self.data_mounts.values()) & set(other.data_mounts.values())
        return any(common_volumes) or not other.data_mounts

    def _in_volume(self, path: str) -> Location | None:
        """Return the location of an absolute path in the innermost mount, which hides the others."""
        folder = path = "/" + path.lstrip("/")
        while folder not in self._mounts:
            folder = dirname(folder)
        root = self._mounts[folder]
        return root and Location(root.volume, normpath(join(root.path, path.removeprefix(folder).lstrip("/"))))


def is_on_volume(location: Location) -> bool:
    """Return whether a location is on a volume that a group mounts for its data."""
    return location.kind not in _KINDS_WITHOUT_DATA


def data_mounts(mounts: Mounts) -> Mounts:
    """Return the mounts that can hold a site's data."""
    return {folder: volume for folder, volume in mounts.items() if volume is None or is_on_volume(volume)}


def may_overlap(one: tuple[str, Location | None], other: tuple[str, Location | None]) -> bool:
    """Return whether two parameters may lead to some of the same data. Each is given as its value and its location."""
    (value, location), (other_value, other_location) = one, other
    # The spec does not show what is on a site's own machine, and two images are often built from the same files.
    if location is None or other_location is None or location.kind == other_location.kind == IMAGE:
        return _begin_or_end_alike(value, other_value)
    if location.volume != other_location.volume:
        return False
    path, other_path = PurePosixPath(location.path), PurePosixPath(other_location.path)
    return path.is_relative_to(other_path) or other_path.is_relative_to(path) or _begin_or_end_alike(value, other_value)


def _begin_or_end_alike(one: str, other: str) -> bool:
    """Return whether one path is the beginning or the end of the other."""
    short, long = sorted((PurePosixPath(normpath(one)).parts, PurePosixPath(normpath(other)).parts), key=len)
    return bool(short) and short in (long[: len(short)], long[-len(short) :])
