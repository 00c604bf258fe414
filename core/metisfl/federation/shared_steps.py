"""The steps of a federation with shared noise, for its controller and for `metisfl check`. Pure."""

from metisfl.differential_privacy.accountant import Divergences
from metisfl.differential_privacy.budget import Budget
from metisfl.shared_noise import SharedStep, planned_noise
from metisfl.spec import FederationSpec


def shared_step(
    spec: FederationSpec, examples: int, number: int, spent: Divergences, order: float | None = None
) -> SharedStep:
    """Return the sampling rate and the noise of the DP-SGD step in round `number`.

    `examples` is the number of examples from which the step samples. `spent` and `order` are as in `Budget`.
    """
    privacy = spec.differential_privacy
    masks = spec.secure_aggregation
    assert privacy is not None
    assert masks is not None

    sampling_rate = min(1.0, spec.training.batch_size / max(1, examples))
    rounds = max(spec.termination.max_rounds, number)
    budget = Budget(float(privacy.epsilon), float(privacy.delta), spent, order)
    noise_multiplier = float(privacy.noise_multiplier or 0)
    if not noise_multiplier:
        noise_multiplier = planned_noise(budget, sampling_rate, rounds_left=rounds - number + 1, rounds=rounds)
    return SharedStep(
        sampling_rate=sampling_rate,
        noise_multiplier=noise_multiplier,
        shares=masks.min_contributors - privacy.colluders,
        learning_rate=float(spec.training.learning_rate),
    )
