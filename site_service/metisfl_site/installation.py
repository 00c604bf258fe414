"""What is installed in this Python. A site's service asks its environments with `metisfl join --installation`."""

from collections.abc import Collection
from importlib.metadata import distributions, packages_distributions
from importlib.util import find_spec
from typing import Self

from packaging.utils import canonicalize_name
from pydantic import BaseModel

from metisfl import __version__
from metisfl.sites.policy import PolicyFile

ALL_MODULES = ("*",)
"""Asks for the modules of all packages. Listing them takes seconds in a large installation."""


class Installation(BaseModel):
    """The release and the packages of one Python. Unknown fields are ignored, because a later release may answer."""

    release: str
    policy_fields: list[str]
    """All fields that this release knows in a policy file, each as MODEL.FIELD."""

    packages: dict[str, str]
    """The versions of the packages, by their canonical names."""

    modules: list[str]
    """The top-level modules that were asked for, and exist."""

    @classmethod
    def here(cls, wanted: Collection[str]) -> Self:
        """Describe this Python. `wanted` has the names of top-level modules, or is ALL_MODULES."""
        # In reverse, because the first of two installations is the one that is imported.
        installed = reversed([package for package in distributions() if package.name])
        packages = {str(canonicalize_name(package.name)): package.version for package in installed}
        if tuple(wanted) == ALL_MODULES:
            modules = {"metisfl", "metisfl_learner", *filter(str.isidentifier, packages_distributions())}
        else:
            modules = set(filter(find_spec, wanted))  # For a name without dots, find_spec imports nothing.
        models = PolicyFile.model_json_schema()["$defs"].items()
        return cls(
            release=__version__,
            policy_fields=[f"{model}.{field}" for model, schema in models for field in schema.get("properties", ())],
            packages=dict(sorted(packages.items())),
            modules=sorted(modules),
        )
