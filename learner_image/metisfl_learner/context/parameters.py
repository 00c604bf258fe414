"""A learner's parameters, which record whether its code has read them."""

import sys
from collections import OrderedDict
from collections.abc import Iterator, Mapping
from typing import Any


class Parameters(dict[str, str]):
    """A dictionary that records the names that were asked for. Iterating over it or copying it reads all of them."""

    def __init__(self, values: Any = (), asked: set[str] | None = None) -> None:
        super().__init__(values)
        self.asked = set() if asked is None else asked
        if yaml := sys.modules.get("yaml"):
            # Projects save their settings with safe_dump, which refuses subclasses of dict.
            yaml.SafeDumper.add_representer(Parameters, yaml.SafeDumper.represent_dict)

    def __getitem__(self, name: str) -> str:
        self.asked.add(name)
        return super().__getitem__(name)

    def __missing__(self, name: str) -> str:
        error = KeyError(name)
        error.add_note(
            f"advice: the parameter {name!r} is not set (this learner has: {', '.join(self.keys()) or 'none'}). Add "
            f"`parameters: {{{name}: VALUE}}` to spec.learner or to the learner's group; at a site, use -p {name}=VALUE"
        )
        raise error

    def __contains__(self, name: object) -> bool:
        self.asked.add(str(name))
        return super().__contains__(name)

    def __iter__(self) -> Iterator[str]:
        self.asked.update(self.keys())
        return super().__iter__()

    def __reduce__(self) -> Any:
        """Pickle the parameters as an OrderedDict, so that `torch.load` can read a checkpoint with them without this
        package.
        """
        return OrderedDict(self).__reduce__()

    def get(self, name: str, default: Any = None) -> Any:
        self.asked.add(name)
        return super().get(name, default)

    def items(self) -> Any:
        self.asked.update(self.keys())
        return super().items()

    def values(self) -> Any:
        self.asked.update(self.keys())
        return super().values()


def unobserved(parameters: Mapping[str, str]) -> dict[str, str]:
    """Copy the parameters without recording that they were read."""
    return dict(dict.items(parameters) if isinstance(parameters, Parameters) else parameters.items())


def with_prefix(parameters: Mapping[str, str], prefix: str) -> dict[str, str]:
    """Read only the parameters whose names begin with `prefix`."""
    return {name: parameters[name] for name in unobserved(parameters) if name.startswith(prefix)}
