"""Names of tensors that differ only by the wrappers of PyTorch: torch.compile and DataParallel.

Learners leave these parts out of their names. Earlier releases did not, so the models that they stored
have names such as "_orig_mod.fc.weight". The buffers of both are interchangeable.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Mapping
from dataclasses import replace

from metisfl.wire.layout import Layout

COMPILED = "_orig_mod"
PARALLEL = "module"


def wrapped_name(names: Collection[str]) -> str:
    """One of the names that may have a wrapper's part; empty if there is none."""
    for part in (COMPILED, PARALLEL):
        for name in names:
            if part in name.split(".")[:-1]:
                return name
    return ""


def counterparts(names: Iterable[str], others: Iterable[str]) -> dict[str, str]:
    """Map each of `names` that is not in `others` to the only name there that differs from it by wrappers."""
    own = set(names)
    theirs = set(others)
    missing = _by_bare_name(own - theirs)
    surplus = _by_bare_name(theirs - own)
    return {name: surplus[bare] for bare, name in missing.items() if bare in surplus}


def renamed(layout: Layout, names: Mapping[str, str]) -> Layout:
    """The layout with the values of `names` in place of its keys."""
    if not names:
        return layout
    return Layout(tuple(replace(tensor, name=names.get(tensor.name, tensor.name)) for tensor in layout.tensors))


def with_names_of(other: Layout, layout: Layout) -> Layout:
    """Return `layout` with its tensors renamed to their names in `other`, where these differ only by wrappers."""
    names = [tensor.name for tensor in layout.tensors]
    other_names = [tensor.name for tensor in other.tensors]
    return renamed(layout, counterparts(names, other_names))


def _by_bare_name(names: Iterable[str]) -> dict[str, str]:
    bare = {name: _bare(name) for name in names}
    counts = Counter(bare.values())
    return {key: name for name, key in bare.items() if counts[key] == 1}


def _bare(name: str) -> str:
    *path, last = name.split(".")
    modules = [part for part in path if part not in (COMPILED, PARALLEL)]
    return ".".join([*modules, last])
