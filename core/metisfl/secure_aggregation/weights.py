"""The factors by which learners multiply their updates before masking them, because this is not possible afterwards.

The controller knows the number of examples and steps of all learners, and computes the same factors to divide by their
sums.
"""

from metisfl.secure_aggregation.errors import SecureAggregationError


def relative_weight(examples: int, largest: int) -> float:
    """Return the weight of an update, above 0 and up to 1: its `examples` as a fraction of `largest`.

    Raises SecureAggregationError without examples, because an update with weight 0 does not help to hide the others in
    the sum.
    """
    if examples < 1 or largest < 1:
        raise SecureAggregationError(f"an update of {examples} examples, where {largest} count fully, has no weight")
    return min(1.0, examples / largest)


def accumulated_steps(steps: int, momentum: float) -> float:
    """FedNova's ‖a‖₁ (arXiv 2007.07481): by how much `steps` of SGD with momentum ρ add up their gradients, that is
    (τ − ρ · (1 − ρ^τ) / (1 − ρ)) / (1 − ρ). Raises ValueError without a step."""
    if steps < 1:
        raise ValueError(f"FedNova divides updates by their local steps, but one reports {steps}")
    return (steps - momentum * (1 - momentum**steps) / (1 - momentum)) / (1 - momentum)
