"""The kinds of numbers in results. Each numeric field declares one, which decides how it is published."""

from enum import Enum, auto
from typing import Annotated


class QuantityKind(Enum):
    """What happens to a number when a result is prepared for publication."""

    SETTING = auto()
    """It tells nothing about a person, as with a chosen time or the number of sites. It stays as it is."""

    COARSE = auto()
    """The team's result has rounded it already, as with a quartile or the ends of a range. It stays as it is."""

    COUNT = auto()
    """It stays as the team's result has it, which hides small counts. A sum of weights becomes a whole number."""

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


Setting = Annotated[int, QuantityKind.SETTING]
Time = Annotated[float, QuantityKind.SETTING]
Coarse = Annotated[float, QuantityKind.COARSE]
Count = Annotated[int, QuantityKind.COUNT]
WeightedCount = Annotated[float, QuantityKind.COUNT]
Estimate = Annotated[float, QuantityKind.ESTIMATE]
PValue = Annotated[float, QuantityKind.P_VALUE]
Percent = Annotated[float, QuantityKind.PERCENT]
Difference = Annotated[float, QuantityKind.DIFFERENCE]
Probability = Annotated[float, QuantityKind.PROBABILITY]
TeamCount = Annotated[int, QuantityKind.TEAM_ONLY]
TeamValue = Annotated[float, QuantityKind.TEAM_ONLY]
