"""Says whether two learners read the same data. Pure.

A learner parameter is resolved to a `Location`, as the learner's own file system would resolve the path. Two learners
read the same data if the locations are equal. Only the operator knows the pods, so it describes their mounts, and the
controller resolves paths with that description.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Mapping
from pathlib import PurePosixPath
from posixpath import join, normpath
from typing import NamedTuple, TypeAlias

from metisfl.workspace import DIRECTORY as WORKSPACE

IMAGE = "image"
SCRATCH = "scratch"
_KINDS_WITHOUT_DATA = {IMAGE, SCRATCH, "project", "machine", "secret", "projected", "downwardAPI"}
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


Mounts: TypeAlias = Mapping[str, Location | None]
"""What a group's learners find in each folder that is mounted, including `/`. None: each learner has its own files."""

OWN_MACHINES: Mounts = {"/": None}
ONE_MACHINE: Mounts = {"/": Location("machine")}
PROJECT = Location("project")


def locate(mounts: Mounts, value: str) -> Location | None:
    """Return where a parameter's value leads, or None if that differs between the learners of the group."""
    if mounts == ONE_MACHINE:
        return Location("machine", normpath(value))
    if "://" in value and mounts != OWN_MACHINES:
        return Location("url", value)

    path = PurePosixPath(normpath(join(WORKSPACE, value)))
    # The innermost mount hides the others.
    folder = max((folder for folder in mounts if path.is_relative_to(folder)), key=len, default="/")
    root = mounts[folder]
    if root is None:
        return None
    location = Location(root.volume, normpath(PurePosixPath(root.path) / path.relative_to(folder)))

    # The content of a folder also depends on the volumes that are mounted inside of it.
    inner_mounts = {
        str(PurePosixPath(inner).relative_to(path)): volume
        for inner, volume in data_mounts(mounts).items()
        if path in PurePosixPath(inner).parents
    }
    if None in inner_mounts.values():
        return None
    return Location.of("folder", [location, inner_mounts]) if inner_mounts else location


def locate_unnamed(mounts: Mounts) -> Location | None:
    """Return the location of the data that no parameter names. The code may read it from any volume."""
    volumes = [volume for _, volume in sorted(data_mounts(mounts).items())]
    if None in volumes:
        return None
    return Location.of("volumes", volumes) if volumes else PROJECT


def is_on_volume(location: Location) -> bool:
    """Return whether a location is on a volume that a group mounts for its data."""
    return location.kind not in {*_KINDS_WITHOUT_DATA, "url"}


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
