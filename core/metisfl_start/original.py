"""Detects the original MetisFL in this environment.

Both projects install a package `metisfl`, and their files would be mixed. This module is not in that package, so it
exists in either case.
"""

from importlib.util import find_spec
from pathlib import Path

MIXED = (
    "the original MetisFL (the package `metisfl`) is installed in this environment, and its files mix with those of "
    "metisfl-operator: use an environment of its own, or run this in the project's checkout:\n"
    "  pip uninstall metisfl && pip install --force-reinstall --no-deps ."
)


def original_is_installed() -> bool:
    """Whether the original MetisFL is installed. Only it has a package `metisfl.driver`."""
    spec = find_spec("metisfl")
    locations = spec.submodule_search_locations if spec else None
    return any((Path(location) / "driver").is_dir() for location in locations or ())
