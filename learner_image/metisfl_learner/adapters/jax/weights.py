"""Pytrees as named arrays, and back.

Random state, such as the key and the counter of `nnx.Dropout`, is not part of the model: it stays at the learner.
"""

import warnings
from collections.abc import Collection
from typing import Any

import jax
import numpy as np

from metisfl_learner.learner import Array, Weights

type Tree = Any
"""A pytree of arrays: nested dictionaries, lists and the like."""

STATE = "state"
"""The prefix of the tensors that are not parameters."""


def named_arrays(tree: Tree, prefix: str = "") -> dict[str, Array]:
    """Flatten `tree` into a dictionary that maps the path of each array to the array, such as {"layers.0.bias": …}. If
    you pass `prefix`, each name begins with that prefix and a dot."""
    return {name: np.asarray(leaf) for name, leaf in _named_leaves(tree, prefix).items()}


def weights_of(params: Tree, state: Tree) -> Weights:
    """Return the tensors of a model. Raises ValueError if two have the same name."""
    parameters = named_arrays(params)
    state_arrays = named_arrays(state, STATE)
    if shared_names := parameters.keys() & state_arrays.keys():
        raise ValueError(
            f"'{min(shared_names)}' is the name of a parameter and of an array in `state`: rename one of them"
        )
    return parameters | state_arrays


def load_model(params: Tree, state: Tree, weights: Weights) -> tuple[Tree, Tree]:
    """Return copies of the pytrees `params` and `state` that are filled with the values from `weights`. `weights` is a
    trained model, such as the result of `metisfl.read_model`.

    Raises ValueError if an array of `params` or `state` is missing from `weights`, or has a different shape there.
    """
    return load_tree(params, weights), load_tree(state, weights, STATE)


def load_params(like: Tree, weights: Weights, prefix: str = "") -> Tree:
    """Return a pytree with the structure of `like` and the values of the trained model `weights`. Use this function
    instead of `load_model` if you passed no `state` to `JaxLearner`. If `weights` does contain state, such as running
    statistics, the function warns that the state is not loaded."""
    unused_names = weights.keys() - _named_leaves(like, prefix).keys()
    state_names = [name for name in unused_names if name.partition(".")[0] == STATE]
    if state_names and not prefix:
        warnings.warn(
            f"load_params does not load the model's state, such as '{min(state_names)}'. Use "
            "`params, state = load_model(params, state, weights)`",
            stacklevel=2,
        )
    return load_tree(like, weights, prefix)


def load_tree(like: Tree, weights: Weights, prefix: str = "") -> Tree:
    """Return a pytree with the structure of `like` and the values of `weights`. This inverts `named_arrays`.

    Random keys and their counters are taken from `like`. Raises ValueError if an array is missing from `weights`, or
    has another shape there.
    """
    shapes = {name: np.shape(leaf) for name, leaf in _named_leaves(like, prefix).items()}
    for name, shape in shapes.items():
        if name not in weights:
            raise ValueError(f"the trained model has no tensor '{name}'; build the model as the learners did")
        if np.shape(weights[name]) != shape:
            raise ValueError(f"tensor '{name}' has shape {np.shape(weights[name])} in the trained model, not {shape}")

    def load(path: Any, leaf: Any) -> Any:
        name = _tensor_name(prefix, path)
        return array_like(leaf, weights[name]) if name in shapes else leaf

    return jax.tree_util.tree_map_with_path(load, like)


def array_like(leaf: Any, values: Array) -> Any:
    """Return a copy of `values` with the devices and the sharding that were chosen for `leaf`."""
    return jax.device_put(np.array(values), leaf.sharding) if is_placed(leaf) else jax.numpy.array(values)


def is_placed(leaf: Any) -> bool:
    """Return whether an array was explicitly placed on devices, as with `jax.device_put`.

    JAX moves other arrays to wherever the placed ones are.
    """
    return isinstance(leaf, jax.Array) and not isinstance(leaf, jax.core.Tracer) and leaf.committed


def has_types(tree: Tree, dtypes: Collection[str]) -> bool:
    return any(str(getattr(leaf, "dtype", "")) in dtypes for leaf in jax.tree.leaves(tree))


def widened(tree: Tree, dtypes: Collection[str]) -> Tree:
    """Return the pytree with its arrays of these dtypes in float32."""
    return jax.tree.map(lambda leaf: leaf.astype(np.float32) if has_types(leaf, dtypes) else leaf, tree)


def reseeded(state: Tree, seed: int) -> Tree:
    """Return the state with `seed` folded into each of its random keys."""

    def fold(leaf: Any) -> Any:
        if not _is_key(leaf):
            return leaf
        is_single_key = leaf.dtype == np.uint32 or leaf.ndim == 0
        if is_single_key:
            return jax.random.fold_in(leaf, jax.numpy.uint32(seed))
        return jax.vmap(fold)(leaf)

    return jax.tree.map(fold, state)


def _named_leaves(tree: Tree, prefix: str) -> dict[str, Any]:
    """Return the leaves of a pytree by name, without random state."""
    leaves, _ = jax.tree_util.tree_flatten_with_path(tree)
    named = {_tensor_name(prefix, path): leaf for path, leaf in leaves}
    if len(named) < len(leaves):
        raise ValueError("arrays of the model have the same path: there must be no dots in the keys of its pytree")

    key_names = {name for name, leaf in named.items() if _is_key(leaf)}
    # NNX keeps a counter next to each key. Its name has "count" in place of the last "key".
    counter_names = {"count".join(name.rsplit("key", 1)) for name in key_names}
    random_state = key_names | counter_names
    return {name: leaf for name, leaf in named.items() if name not in random_state}


def _is_key(leaf: Any) -> bool:
    """Return whether this is a result of `jax.random.key`, or of the older `jax.random.PRNGKey`."""
    if not hasattr(leaf, "dtype"):
        return False
    is_typed_key = jax.dtypes.issubdtype(leaf.dtype, jax.dtypes.prng_key)
    return is_typed_key or (leaf.dtype == np.uint32 and leaf.shape == (2,))


def _tensor_name(prefix: str, path: Any) -> str:
    """Join the prefix and a leaf's path with dots. If both are empty, as for a bare array, return "params"."""
    name = jax.tree_util.keystr(path, simple=True, separator=".")
    return ".".join(part for part in (prefix, name) if part) or "params"
