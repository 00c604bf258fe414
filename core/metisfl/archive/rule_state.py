"""The names of arrays in the stored state of a user's aggregation rule."""

RULE_PREFIX = "custom."
"""The prefix of the names in the stored state, so that a user's name is never one that the file format reserves."""

FLOWER_STRATEGY = "strategy"
"""The array in which the rule of a Flower app keeps the strategy's attributes, as a pickle."""

FLOWER_CONFIG = "config"
"""The array in which the rule of a Flower app keeps the next round's config, as a pickle."""
