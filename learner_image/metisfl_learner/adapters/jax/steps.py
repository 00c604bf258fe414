"""One step of training, as a pure function that JAX compiles."""

from typing import Any, NamedTuple

import jax
import numpy as np

from metisfl_learner.adapters.jax.examples import Examples
from metisfl_learner.adapters.jax.loss import JaxLoss
from metisfl_learner.adapters.jax.weights import Tree

type Optimizer = Any
"""An optax.GradientTransformation, or a function that makes one from a learning rate."""

_MARK = -0.8125
"""A number that is exact in bfloat16, and with which no optimiser fills its state of its own accord."""


class TrainState(NamedTuple):
    """The values that a training step changes: the parameters, the model's state and the optimiser's state."""

    params: Tree
    """The parameters, with float16 converted to float32.

    In float16, Adam's epsilon is zero and small updates are lost.
    """
    state: Tree
    optimizer_state: Tree


class StepSettings(NamedTuple):
    """The settings that stay constant during a task.

    It is an argument of the step, so that one compilation serves all tasks.
    """

    key: Any
    learning_rate: float
    proximal_mu: float = 0.0
    anchor: Tree = None
    """FedProx: the parameters that the task began with."""
    correction: Tree = None
    """SCAFFOLD: c − c_i, which corrects each update of the optimiser."""


class JaxSteps:
    """Trains parameters that have the structure and the dtypes of `like`."""

    def __init__(self, like: Tree, loss: JaxLoss, optimizer: Optimizer) -> None:
        self._dtypes = jax.tree.map(lambda leaf: leaf.dtype, like)
        self._loss = loss
        self._optimizer = optimizer if callable(optimizer) else lambda learning_rate: optimizer
        package = getattr(optimizer, "__module__", "").partition(".")[0]
        self.is_plain_sgd = package == "optax" and getattr(optimizer, "__name__", "") == "sgd"

    def start(self, params: Tree, state: Tree, learning_rate: float) -> TrainState:
        """Return the state before the first step, with a new optimiser."""
        params = jax.tree.map(lambda leaf: leaf.astype(np.float32) if leaf.dtype == np.float16 else leaf, params)
        return TrainState(params, state, self._optimizer(learning_rate).init(params))

    def weight_copies(self, params: Tree, learning_rate: float) -> list[int]:
        """Return the positions of the leaves of the optimiser's state that begin as copies of the parameters."""
        marked = jax.tree.map(lambda leaf: jax.numpy.full_like(leaf, _MARK), params)
        leaves = jax.tree.leaves(self.start(marked, None, learning_rate).optimizer_state)
        return [position for position, leaf in enumerate(leaves) if np.size(leaf) and np.all(np.asarray(leaf) == _MARK)]

    def in_model_dtypes(self, params: Tree) -> Tree:
        """Return the parameters converted back to the model's own dtypes."""
        return jax.tree.map(_in_dtype, params, self._dtypes)

    def step(self, current: TrainState, batch: Examples, number: int, settings: StepSettings) -> tuple[TrainState, Any]:
        """Return the state after step `number` of a task, and the batch's loss."""
        (loss, state), gradients = self.gradients(current, batch, jax.random.fold_in(settings.key, number))
        return self.update(current._replace(state=state), gradients, settings), loss

    def gradients(self, current: TrainState, batch: Examples, key: Any) -> tuple[tuple[Any, Tree], Tree]:
        """Return the batch's loss with the model's next state, and the gradients of that loss."""

        def loss(params: Tree) -> tuple[Any, Tree]:
            return self._loss(self.in_model_dtypes(params), current.state, batch, key)

        return jax.value_and_grad(loss, has_aux=True)(current.params)

    def update(self, current: TrainState, gradients: Tree, settings: StepSettings) -> TrainState:
        """Apply the optimiser, with FedProx's term in its gradients and SCAFFOLD's correction of its updates."""
        params = current.params
        mu = settings.proximal_mu
        if settings.anchor is not None:
            gradients = jax.tree.map(lambda g, p, a: g + mu * (p - a), gradients, params, settings.anchor)

        optimizer = self._optimizer(settings.learning_rate)
        updates, optimizer_state = optimizer.update(gradients, current.optimizer_state, params)
        if settings.correction is not None:
            rate = settings.learning_rate
            updates = jax.tree.map(lambda u, c: u - rate * c.astype(u.dtype), updates, settings.correction)
        params = jax.tree.map(lambda p, u: (p + u).astype(p.dtype), params, updates)
        return TrainState(params, current.state, optimizer_state)


def has_schedule(optimizer_state: Tree) -> bool:
    """Return whether an optimiser of Optax counts steps for a schedule."""

    def is_schedule(node: Any) -> bool:
        return type(node).__name__ in ("ScaleByScheduleState", "WrappedScheduleState")

    return any(map(is_schedule, jax.tree.leaves(optimizer_state, is_leaf=is_schedule)))


def _in_dtype(array: Any, dtype: Any) -> Any:
    # `astype` is slow even if it changes nothing.
    return array if array.dtype == dtype else array.astype(dtype)
