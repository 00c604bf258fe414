"""`spec.aggregation.serverOptimizer`: what the mean of the updates does to the global model."""

from enum import StrEnum

from metisfl.spec.conditions import equals, has
from metisfl.spec.constraint import Constraint
from metisfl.spec.fields import DecimalBelowOne, PositiveDecimalString, SpecModel
from metisfl.spec.members import only_for


class ServerOptimizerType(StrEnum):
    NONE = "None"
    MOMENTUM = "Momentum"
    ADAM = "Adam"
    YOGI = "Yogi"
    ADAGRAD = "Adagrad"


class RateSchedule(StrEnum):
    CONSTANT = "Constant"
    FALLING = "Falling"


class ServerOptimizerSpec(SpecModel):
    """How the mean of the updates changes the global model. Optimisers use that mean as a gradient. They apply to
    trainable floating-point tensors. The optimiser's state is stored with each model version."""

    type: ServerOptimizerType = ServerOptimizerType.NONE
    """None: the mean is the next global model. Momentum: FedAvgM (arXiv 1909.06335); with momentum 0, a plain server
    learning rate. Adam, Yogi, Adagrad: an adaptive step size for each parameter (arXiv 2003.00295). With the mean
    update Δ and the learningRate η, Momentum sets m = momentum·m + Δ, and takes the step η·m, or η·(momentum·m + Δ)
    with nesterov. The others set m = beta1·m + (1 - beta1)·Δ, and take the step η·m / (√v + tau). Adagrad sets v = v +
    Δ², Adam v = beta2·v + (1 - beta2)·Δ², and Yogi v = v - (1 - beta2)·Δ²·sign(v - Δ²). m starts at 0 and v at tau²,
    without bias correction. m and v each take 4 bytes per parameter."""

    learning_rate: PositiveDecimalString | None = None
    """Server learning rate. Default: 1 for Momentum, 0.1 for the others."""

    schedule: RateSchedule | None = None
    """Constant, the default: each round has learningRate. Falling: the rate falls in a straight line to 0 after
    termination.maxRounds. If learners add noise for differential privacy, it is also lower the more noise there is for
    their number of examples, so that one learningRate suits any budget and any amount of data."""

    momentum: DecimalBelowOne | None = None
    """For Momentum: momentum factor, at least 0 and below 1. Default: 0.9."""

    nesterov: bool | None = None
    """For Momentum: use Nesterov momentum. With learningRate 0.7, this is the outer optimiser of DiLoCo
    (arXiv 2311.08105). Default: false."""

    beta1: DecimalBelowOne | None = None
    """For Adam, Yogi and Adagrad: decay rate of the first moment, at least 0 and below 1. Default: 0.9."""

    beta2: DecimalBelowOne | None = None
    """For Adam and Yogi: decay rate of the second moment, at least 0 and below 1. Default: 0.99."""

    tau: PositiveDecimalString | None = None
    """For Adam, Yogi and Adagrad: constant that is added to the square root of the second moment, like epsilon in Adam.
    Smaller values make the step sizes more adaptive. Default: 0.001."""

    @property
    def learning_rate_or_default(self) -> float:
        default = "1" if self.type is ServerOptimizerType.MOMENTUM else "0.1"
        return float(self.learning_rate or default)

    @property
    def momentum_or_default(self) -> float:
        return float(self.momentum or "0.9")

    @property
    def beta1_or_default(self) -> float:
        return float(self.beta1 or "0.9")

    @property
    def beta2_or_default(self) -> float:
        return float(self.beta2 or "0.99")

    @property
    def tau_or_default(self) -> float:
        return float(self.tau or "0.001")


_ADAPTIVE = ("Adam", "Yogi", "Adagrad")
_TAKERS = {
    "learningRate": ("Momentum", *_ADAPTIVE),
    "schedule": ("Momentum", *_ADAPTIVE),
    "momentum": ("Momentum",),
    "beta1": _ADAPTIVE,
    "beta2": ("Adam", "Yogi"),
    "tau": _ADAPTIVE,
    "nesterov": ("Momentum",),
}
"""Which types each parameter is for."""


NO_OPTIMIZER = equals("aggregation.serverOptimizer.type", ServerOptimizerType.NONE)
PLAIN_STEP = equals("serverOptimizer.type", ServerOptimizerType.NONE) & ~has("clipNorm")
"""A condition on `spec.aggregation`: the rule's result is the next model."""


def _only_for_types(parameter: str, types: tuple[str, ...]) -> Constraint:
    noun = "type" if len(types) == 1 else "types"
    message = f"{parameter} is for {noun} {', '.join(types)} only"
    return only_for(("spec", "aggregation", "serverOptimizer"), {parameter: types}, message)


CONSTRAINTS: tuple[Constraint, ...] = tuple(_only_for_types(parameter, types) for parameter, types in _TAKERS.items())
