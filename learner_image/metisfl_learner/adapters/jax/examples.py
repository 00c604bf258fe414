"""A learner's examples, as arrays with one row for each."""

from collections.abc import Mapping
from typing import Any

import jax
import numpy as np

from metisfl_learner.learner import Array

type Examples = tuple[Any, ...] | Mapping[str, Any]
"""Arrays of the same length along their first axis."""


def as_arrays(examples: Any) -> Any:
    """Return the examples with NumPy arrays as leaves. An inner list is one array, not a pytree."""
    columns = tuple(examples) if isinstance(examples, list) else examples
    return jax.tree.map(np.asarray, columns, is_leaf=lambda column: isinstance(column, list))


def count(name: str, examples: Examples) -> int:
    """Return the number of examples. Raises ValueError if the arrays differ in length."""
    lengths = {len(column) for column in jax.tree.leaves(examples)} or {0}
    if len(lengths) != 1:
        raise ValueError(f"the {name} arrays must have one length; they have {', '.join(map(str, sorted(lengths)))}")
    return lengths.pop()


def take(examples: Examples, rows: Array | slice) -> Any:
    """Return the batch with these rows."""
    return jax.tree.map(lambda column: column[rows], examples)
