"""Server momentum (FedAvgM, Hsu et al. 2019, arXiv 1909.06335), and with momentum 0 a plain server learning rate.

    m_t = β · m_{t−1} + Δ_t,        x_{t+1} = x_t + η · m_t,        m_0 = 0

With `nesterov`, as in DiLoCo (arXiv 2311.08105) and torch.optim.SGD: x_{t+1} = x_t + η · (β · m_t + Δ_t).

Parameters: η `learningRate` (1), β `momentum` (0.9). Keeps one moment: 4 bytes a parameter.
"""

from metisfl_controller.aggregation.kernels.steps import MOMENTUM, NESTEROV
from metisfl_controller.aggregation.optimizers.optimizer import OptimizerStep


def momentum(learning_rate: float, beta: float, *, nesterov: bool = False) -> OptimizerStep:
    """Return the step of server momentum, for η > 0 and 0 ≤ β < 1."""
    return OptimizerStep(NESTEROV if nesterov else MOMENTUM, {"momentum": 0.0}, learning_rate, beta)
