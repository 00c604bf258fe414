"""Metrics that are means over tokens, such as a language model's loss. Pure.

The sites' values are weighted by their numbers of tokens, so that the result does not depend on how the examples are
divided. Tokens and examples cannot be mixed, so all sites are weighted by their examples if one number is unknown.
"""

from collections.abc import Collection, Container, Mapping

UNKNOWN = 0
"""Takes the place of the number of tokens of a mean over tokens, if that number is not sent or not used."""


def total_tokens(parts: Collection[tuple[Container[str], Mapping[str, int]]]) -> dict[str, int]:
    """Return the number of tokens behind each mean over tokens, or UNKNOWN if a part does not give its own.

    Each part has the names of the metrics for which it has a value, and its numbers of tokens by name.
    """
    names = {name for measured, tokens in parts for name in tokens if name in measured}
    totals = {}
    for name in sorted(names):
        counts = [tokens.get(name, UNKNOWN) for measured, tokens in parts if name in measured]
        totals[name] = UNKNOWN if UNKNOWN in counts else sum(counts)
    return totals
