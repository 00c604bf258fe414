"""Checks what the user's rule and selection return."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence

import numpy as np

from metisfl.extensions.interfaces import Aggregation, Candidate, Selection, Update, Weights
from metisfl.extensions.loading import ExtensionError, call, described
from metisfl.wire.layout import is_float
from metisfl.wire.narrowing import first_not_finite


def aggregate_into(out: Weights, rule: Aggregation, model: Weights, updates: Sequence[Update]) -> None:
    """Call a rule, and round its result to the arrays in `out`, which has the names and shapes of `model`. Raises
    ExtensionError, also if its state cannot be stored."""
    result = call(rule, "aggregate", lambda: rule.aggregate(dict(model), updates))
    try:
        _write(result, model, out)
        _check_state(rule.state)
    except ValueError as error:
        raise ExtensionError(f"{described(rule, 'aggregate')} {error}") from error


def selected(policy: Selection, candidates: Sequence[Candidate], count: int) -> list[Candidate]:
    """Call a selection policy, and return the candidates that it chooses.

    Raises ExtensionError if its result is invalid.
    """
    chosen = call(policy, "select", lambda: _listed(policy.select(list(candidates), count)))
    if problem := _problem(chosen, candidates, count):
        raise ExtensionError(f"{described(policy, 'select')} returned {problem}")
    return chosen


def _write(result: object, model: Weights, out: Weights) -> None:
    """Check a rule's result against `model`, and write it to `out`. Raises ValueError."""
    if not isinstance(result, Mapping):
        raise ValueError(f"returned {type(result).__name__}; it must return a dictionary of arrays, like `model`")
    unknown = [name for name in result if name not in model]
    if unknown:
        raise ValueError(f"returned tensor '{unknown[0]}', which is not in `model`")
    for name, given in model.items():
        if name not in result:
            raise ValueError(f"returned no tensor '{name}'")
        values = np.asarray(result[name])
        target = out[name]
        if values.shape != given.shape or not is_float(values.dtype):
            found = f"{values.dtype}{list(values.shape)}"
            expected = f"{given.dtype}{list(given.shape)}"
            raise ValueError(f"returned tensor '{name}' as {found}, expected {expected}")
        with np.errstate(over="ignore", under="ignore", invalid="ignore"):
            target[...] = values
        if first_not_finite(target.reshape(-1)) is not None:
            raise ValueError(f"returned tensor '{name}' with NaN, or values outside the range of {target.dtype}")


def _check_state(state: object) -> None:
    """Raise ValueError unless a rule's state is a dictionary of numbers and arrays, which can be stored."""
    if not isinstance(state, Mapping):
        raise ValueError(f"set self.state to {type(state).__name__}; it must be a dictionary")
    for name, value in state.items():
        is_array = isinstance(value, np.ndarray | np.generic | int | float) and np.asarray(value).dtype.kind in "biufc"
        if not (isinstance(name, str) and is_array):
            raise ValueError(
                f"set self.state[{name!r}] to {type(value).__name__}; keys must be strings, and values must be numbers "
                "or NumPy arrays of numbers"
            )


def _listed(result: Iterable[Candidate]) -> list[Candidate]:
    """Collect a selection's result, which runs the user's code if it is a generator. `_problem` reports other types."""
    return list(result) if isinstance(result, Iterable) else [result]


def _problem(chosen: Sequence[object], candidates: Sequence[Candidate], count: int) -> str | None:
    """What is wrong with a selection's result; None if nothing is."""
    known = {candidate.learner for candidate in candidates}
    names: Counter[str] = Counter()
    for each in chosen:
        if not isinstance(each, Candidate):
            return f"{each!r:.80}; it must return a list with items of `candidates`"
        if each.learner not in known:
            return f"{each.learner}, which is not one of the candidates"
        names[each.learner] += 1
    repeated = [name for name, times in names.items() if times > 1]
    if repeated:
        return f"{repeated[0]} more than once"
    if len(chosen) != count:
        return f"{len(chosen)} of the candidates, but count is {count}"
    return None
