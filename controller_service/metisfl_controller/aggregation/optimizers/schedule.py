"""`serverOptimizer.schedule: Falling`. It uses only the spec and the numbers of examples, which are public. Pure."""

import math
from collections.abc import Collection

from metisfl.differential_privacy.budget import Budget
from metisfl.spec import FederationSpec

_HALVING_NOISE = 0.02
"""The rate is halved if the noise in the mean of a run's gradients has this norm, in multiples of the clipping norm."""


def rate_factor(spec: FederationSpec, version: int, examples: Collection[int], parameters: int) -> float:
    """Return the factor of the learning rate in the round that starts from `version`.

    `examples` has the number of training examples of each learner, and `parameters` counts the trained values.
    """
    falling = max(0.0, 1 - version / spec.termination.max_rounds)
    privacy = spec.differential_privacy
    if privacy is None or not spec.noise.facts.at_learners:
        return falling

    # Adam takes steps of the same size along noise as along a gradient, so few examples need a model that moves little.
    masks = spec.secure_aggregation
    shares = masks.min_contributors - privacy.colluders if masks and privacy.colluders else 1
    multiplier = Budget(float(privacy.epsilon), float(privacy.delta)).gaussian_noise(1)
    noise = multiplier * math.sqrt(parameters * len(examples) / shares) / max(1, sum(examples))
    return falling / (1 + noise / _HALVING_NOISE)
