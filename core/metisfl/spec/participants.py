"""Checks whether a round can have enough participants for other settings."""

from metisfl.spec import groups
from metisfl.spec.conditions import Json

_COUNTED = ("roundRobin", "powerOfChoice", "custom")
"""Selection types that set the number of participants."""


def suffice(spec: Json, needed: int) -> bool:
    """Whether `needed` learners can be selected for a round."""
    selection = spec.get("selection", {})
    fraction = float(selection["random"]["fraction"]) if "random" in selection else 1.0
    fixed_counts = [selection[member]["learners"] for member in _COUNTED if member in selection]
    # A random selection rounds its number of learners up, so anything above `needed - 1` is enough.
    fraction_suffices = fraction * groups.total_size(spec) > needed - 1
    return fraction_suffices and all(count >= needed for count in fixed_counts)


SUFFICE = " && ".join(
    (
        f"(has(self.selection.random) ? double(self.selection.random.fraction) : 1.0) * double({groups.SUM_OF_SIZES})"
        " > double(needed - 1)",
        *(f"(!has(self.selection.{member}) || self.selection.{member}.learners >= needed)" for member in _COUNTED),
    )
)
"""The condition of `suffice` as CEL on `spec`, for a variable `needed`."""


def per_group_suffices(spec: Json, needed: int) -> bool:
    """Whether selection PerGroup, with `overSelect`, takes at least `needed` learners if all are ready. True for other
    selections."""
    per_group = spec.get("selection", {}).get("perGroup")
    if per_group is None:
        return True
    selected: int = sum(min(size, per_group["learners"]) for size in groups.sizes(spec))
    extra: int = spec.get("protocol", {}).get("synchronous", {}).get("overSelect", 0)
    return selected + extra >= needed


PER_GROUP_SUFFICES = (
    "(!has(self.selection.perGroup) || "
    f"self.learnerGroups.map(g, [{groups.SIZE}, self.selection.perGroup.learners].min()).sum() + "
    "(has(self.protocol.synchronous) && has(self.protocol.synchronous.overSelect) ? "
    "self.protocol.synchronous.overSelect : 0) >= needed)"
)
"""The condition of `per_group_suffices` as CEL on `spec`, for a variable `needed`."""
