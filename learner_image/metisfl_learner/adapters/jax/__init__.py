"""JAX: `JaxLearner` trains a pytree of parameters, given a loss, an optimiser of Optax and data."""

from metisfl_learner.adapters.jax.examples import Examples
from metisfl_learner.adapters.jax.learner import JaxLearner
from metisfl_learner.adapters.jax.steps import Optimizer
from metisfl_learner.adapters.jax.weights import Tree, load_model, load_params, named_arrays

__all__ = ["Examples", "JaxLearner", "Optimizer", "Tree", "load_model", "load_params", "named_arrays"]
