"""The error of secure aggregation."""


class SecureAggregationError(ValueError):
    """A message does not belong to the session, or a step would reveal more than the sum. There is no result."""


class RangeExceededError(SecureAggregationError):
    """An update has a value beyond the range of its session, and must not be clipped."""
