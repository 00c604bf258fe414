"""This is the adapter for JAX. You pass a pytree of parameters, a loss function, an Optax optimiser and the data, and
`JaxLearner` provides the training loop."""

from metisfl_learner.adapters.jax.examples import Examples
from metisfl_learner.adapters.jax.learner import JaxLearner
from metisfl_learner.adapters.jax.steps import Optimizer
from metisfl_learner.adapters.jax.weights import Tree, load_model, load_params, named_arrays

__all__ = ["Examples", "JaxLearner", "Optimizer", "Tree", "load_model", "load_params", "named_arrays"]
