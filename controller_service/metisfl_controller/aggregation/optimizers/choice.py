"""Creates the optimiser step in `spec.aggregation.serverOptimizer`."""

from metisfl.spec.server_optimizer import ServerOptimizerSpec, ServerOptimizerType
from metisfl_controller.aggregation.optimizers.adaptive import adagrad, adam, yogi
from metisfl_controller.aggregation.optimizers.momentum import momentum
from metisfl_controller.aggregation.optimizers.optimizer import OptimizerStep


def step_of(spec: ServerOptimizerSpec) -> OptimizerStep | None:
    """Return the optimiser's step, or None if the mean itself is the next model."""
    rate = spec.learning_rate_or_default
    match spec.type:
        case ServerOptimizerType.NONE:
            return None
        case ServerOptimizerType.MOMENTUM:
            return momentum(rate, spec.momentum_or_default, nesterov=bool(spec.nesterov))
        case ServerOptimizerType.ADAM:
            return adam(rate, spec.beta1_or_default, spec.beta2_or_default, spec.tau_or_default)
        case ServerOptimizerType.YOGI:
            return yogi(rate, spec.beta1_or_default, spec.beta2_or_default, spec.tau_or_default)
        case ServerOptimizerType.ADAGRAD:
            return adagrad(rate, spec.beta1_or_default, spec.tau_or_default)
