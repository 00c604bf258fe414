"""Checks what the user's rule and selection return."""

from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence

import numpy as np

from metisfl.extensions.instructions import check_model_names, instructs
from metisfl.extensions.interfaces import Aggregation, Candidate, Selection, Update, Weights
from metisfl.extensions.loading import ExtensionError, call, described
from metisfl.wire.layout import is_float
from metisfl.wire.narrowing import first_not_finite
from metisfl.wire.own_state import check_state


def aggregate_into(out: Weights, rule: Aggregation, model: Weights, updates: Sequence[Update]) -> None:
    """Call a user's aggregation rule, and write its result to `out`, rounded to the dtypes of those arrays.

    `out` has the names and shapes of `model`. Raises ExtensionError if the rule fails, if its result is invalid, or if
    its state cannot be stored.
    """
    result = call(rule, "aggregate", lambda: rule.aggregate(dict(model), updates))
    try:
        _check_and_write(result, model, out)
        check_state(rule.state, "self.state")
    except ValueError as error:
        raise ExtensionError(f"{described(rule, 'aggregate')} {error}") from error


def write_named_models(rule: Aggregation, model: Weights, create: Callable[[str], Weights]) -> None:
    """Write each named model that `aggregate` has left to the arrays that `create` returns for its name.

    Raises ExtensionError if a name or a model is invalid.
    """
    if hasattr(type(rule), "models") and not instructs(type(rule)):
        return  # This member is the rule's own.
    subject = described(rule, "aggregate")
    try:
        check_model_names(rule)
    except ValueError as error:
        raise ExtensionError(f"{subject} {error}") from error
    for name, weights in rule.models.items():
        try:
            _check_and_write(weights, model, create(name))
        except ValueError as error:
            raise ExtensionError(f"{subject}, in self.models[{name!r}], {error}") from error


def selected(policy: Selection, candidates: Sequence[Candidate], count: int) -> list[Candidate]:
    """Call a selection policy, and return the candidates that it chooses.

    Raises ExtensionError if its result is invalid.
    """
    chosen = call(policy, "select", lambda: _as_list(policy.select(list(candidates), count)))
    if problem := _selection_problem(chosen, candidates, count):
        raise ExtensionError(f"{described(policy, 'select')} returned {problem}")
    return chosen


def _check_and_write(result: object, model: Weights, out: Weights) -> None:
    """Check a rule's result against `model`, and write it to `out`. Raises ValueError."""
    if not isinstance(result, Mapping):
        raise ValueError(f"returned {type(result).__name__}; it must return a dictionary of arrays, like `model`")
    unknown = [name for name in result if name not in model]
    if unknown:
        raise ValueError(f"returned tensor '{unknown[0]}', which is not in `model`")

    for name, original in model.items():
        if name not in result:
            raise ValueError(f"returned no tensor '{name}'")
        values = np.asarray(result[name])
        target = out[name]
        if values.shape != original.shape or not is_float(values.dtype):
            actual = f"{values.dtype}{list(values.shape)}"
            expected = f"{original.dtype}{list(original.shape)}"
            raise ValueError(f"returned tensor '{name}' as {actual}, expected {expected}")

        with np.errstate(over="ignore", under="ignore", invalid="ignore"):
            target[...] = values
        if first_not_finite(target.reshape(-1)) is not None:
            raise ValueError(f"returned tensor '{name}' with NaN, or values outside the range of {target.dtype}")


def _as_list(result: Iterable[Candidate]) -> list[Candidate]:
    """Convert a selection's result to a list, which runs the user's code if the result is a generator.

    A result that is not iterable becomes the only item, for `_selection_problem` to check.
    """
    return list(result) if isinstance(result, Iterable) else [result]


def _selection_problem(chosen: Sequence[object], candidates: Sequence[Candidate], count: int) -> str | None:
    """What is wrong with a selection's result; None if nothing is."""
    candidate_names = {candidate.learner for candidate in candidates}
    times_chosen: Counter[str] = Counter()
    for choice in chosen:
        if not isinstance(choice, Candidate):
            return f"{choice!r:.80}; it must return a list with items of `candidates`"
        if choice.learner not in candidate_names:
            return f"{choice.learner}, which is not one of the candidates"
        times_chosen[choice.learner] += 1
    repeated = [name for name, times in times_chosen.items() if times > 1]
    if repeated:
        return f"{repeated[0]} more than once"
    if len(chosen) != count:
        return f"{len(chosen)} of the candidates, but count is {count}"
    return None
