"""The kinds of numbers in results. Each numeric field declares one, which tells `metisfl.publication` what to do."""

from __future__ import annotations

from enum import Enum, auto
from typing import Annotated, TypeAlias


class Kind(Enum):
    """What happens to a number when a result is prepared for publication."""

    SETTING = auto()
    """It tells nothing about a person, as with a chosen time or the number of sites. It stays as it is."""

    COARSE = auto()
    """The team's result has rounded it already, as with a quartile or the ends of a range. It stays as it is."""

    COUNT = auto()
    """It is rounded to a multiple of 5."""

    ESTIMATE = auto()
    """It keeps at least three significant digits."""

    P_VALUE = auto()
    """It keeps two significant digits, and more near 0.05."""

    PERCENT = auto()
    """It keeps one decimal."""

    DIFFERENCE = auto()
    """A standardised difference keeps two decimals."""

    PROBABILITY = auto()
    """It keeps two decimals, and more near 0 and 1."""

    TEAM_ONLY = auto()
    """It is left out."""


Setting: TypeAlias = Annotated[int, Kind.SETTING]
Time: TypeAlias = Annotated[float, Kind.SETTING]
Coarse: TypeAlias = Annotated[float, Kind.COARSE]
Count: TypeAlias = Annotated[int, Kind.COUNT]
WeightedCount: TypeAlias = Annotated[float, Kind.COUNT]
Estimate: TypeAlias = Annotated[float, Kind.ESTIMATE]
PValue: TypeAlias = Annotated[float, Kind.P_VALUE]
Percent: TypeAlias = Annotated[float, Kind.PERCENT]
Difference: TypeAlias = Annotated[float, Kind.DIFFERENCE]
Probability: TypeAlias = Annotated[float, Kind.PROBABILITY]
TeamCount: TypeAlias = Annotated[int, Kind.TEAM_ONLY]
TeamValue: TypeAlias = Annotated[float, Kind.TEAM_ONLY]
