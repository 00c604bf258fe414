"""The sums of a validation (`metisfl.metrics.validation`) as the integers of a masked sum. Pure."""

import json
import math
from collections.abc import Sequence
from dataclasses import asdict, dataclass

import numpy as np

from metisfl.metrics.validation import (
    MOMENTS,
    RISKS,
    SIZES,
    Grouping,
    Shapes,
    ValidationSums,
    parse_shapes,
    shaped,
    shapes_of,
    with_merged_subgroups,
)
from metisfl.wire.sums import Shape, Summands

_ONE = 2.0**150
"""The wide number that stands for 1. It leaves room for the fourth powers of a regression's targets."""


@dataclass(frozen=True)
class ValidationQuestion:
    """Asks `sites` for the total of these sums of one version. Learners get the sites' aliases."""

    version: int
    sites: Sequence[str]
    shapes: Shapes
    grouping: Grouping = ()
    """The values of subgroups that each site merges first, so that no total is that of too few sites."""

    @classmethod
    def from_json(cls, text: str) -> ValidationQuestion | None:
        """The inverse of `to_json`, or None for another kind of question. Raises ValueError."""
        match json.loads(text):
            case {"version": int(version), "sites": list(sites), "shapes": shapes, "grouping": list(grouping)}:
                return cls(version, sorted(map(str, sites)), parse_shapes(json.dumps(shapes)), grouping)
        return None

    def to_json(self) -> str:
        return json.dumps(asdict(self))

    @property
    def _wide(self) -> Shapes:
        return {name: shape for name, shape in self.shapes.items() if name.endswith((MOMENTS, RISKS, SIZES))}

    @property
    def _counted(self) -> Shapes:
        return {name: shape for name, shape in self.shapes.items() if name not in self._wide}

    @property
    def shape(self) -> Shape:
        return Shape(*(sum(map(math.prod, shapes.values())) for shapes in (self._wide, self._counted)))

    def answer(self, sums: ValidationSums) -> Summands:
        """Return a site's part of the total. Raises ValueError if it must not answer."""
        try:
            sums = with_merged_subgroups(sums, self.grouping)
            if any(shapes_of(sums).get(name) != shape for name, shape in self.shapes.items()):
                raise ValueError("this learner has not offered these sums")
            wide = tuple(round(value * _ONE) for name in self._wide for value in sums[name].ravel().tolist())
        except IndexError, TypeError, OverflowError:
            raise ValueError("this learner cannot add these sums") from None
        counts = np.concatenate([[], *(sums[name].ravel() for name in self._counted)])
        return Summands(wide, counts.astype(np.int64))

    def read(self, total: Summands) -> ValidationSums:
        wide = np.array([number / _ONE for number in total.wide])
        return shaped(wide, self._wide) | shaped(total.counts.astype(np.float64), self._counted)
