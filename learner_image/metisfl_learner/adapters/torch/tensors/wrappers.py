"""Handles wrappers such as torch.compile and DataParallel, which add a prefix to the names of a model's tensors."""

from collections.abc import Iterable, Mapping
from fnmatch import fnmatchcase

from torch import nn

from metisfl.wire.wrapped_names import COMPILED, PARALLEL


def unwrapped(model: nn.Module) -> nn.Module:
    """Return the model inside of its wrappers."""
    attribute = _wrapped_attribute(model)
    return model if attribute is None else unwrapped(getattr(model, attribute))


def plain_names(model: nn.Module) -> dict[str, str]:
    """Map the names in a model's state to those that it has without wrappers, where they differ."""
    # Each entry is the path of a wrapped module, such as ("encoder", "_orig_mod"). Its last part is to be removed.
    wrapped_paths = set()
    for path, module in model.named_modules(remove_duplicate=False):
        if attribute := _wrapped_attribute(module):
            wrapped_paths.add((*filter(None, path.split(".")), attribute))
    if not wrapped_paths:
        return {}

    def plain(name: str) -> str:
        parts = tuple(name.split("."))
        return ".".join(part for end, part in enumerate(parts, 1) if parts[:end] not in wrapped_paths)

    return {name: plain(name) for name in model.state_dict() if plain(name) != name}


class SentNames:
    """Translates between the names in a module's state and those in the federation."""

    def __init__(self, names: Mapping[str, str]) -> None:
        """`names` maps the module's names to the federation's, where they differ."""
        self._sent = names
        self._own = {sent: own for own, sent in names.items()}

    def of(self, name: str) -> str:
        """Return the federation's name for one of the module's names."""
        return self._sent.get(name, name)

    def sent[T](self, values: Mapping[str, T]) -> dict[str, T]:
        """Return `values` with the module's names replaced by the federation's."""
        return {self.of(name): value for name, value in values.items()}

    def own[T](self, values: Mapping[str, T]) -> dict[str, T]:
        """Return `values` with the federation's names replaced by the module's."""
        return {self._own.get(name, name): value for name, value in values.items()}


def own_patterns(patterns: Iterable[str], model: nn.Module) -> list[str]:
    """Translate patterns that may be written without a module's wrappers to patterns for the names in its state."""
    plain = plain_names(model)
    names = list(model.state_dict())
    if not plain:
        return list(patterns)
    result: list[str] = []
    for pattern in patterns:
        # A pattern that fits the names with wrappers keeps its meaning.
        fits_wrapped = any(fnmatchcase(own, pattern) for own in plain)
        matching_names = [own for own in names if fits_pattern(plain.get(own, own), pattern)]
        if matching_names and not fits_wrapped:
            result += matching_names
        else:
            result.append(pattern)
    return result


def fits_pattern(name: str, pattern: str) -> bool:
    """Return whether an entry of `send` names this tensor, literally or as a pattern."""
    return name == pattern or fnmatchcase(name, pattern)


def _wrapped_attribute(module: nn.Module) -> str | None:
    """Return the name of the attribute that holds the wrapped module, or None if `module` is not a wrapper."""
    if isinstance(module, nn.DataParallel | nn.parallel.DistributedDataParallel):
        return PARALLEL
    return COMPILED if COMPILED in module._modules else None
