"""Checks the values that the learner's code returns before they are sent."""

import math
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

import numpy as np
from numpy.typing import NDArray

from metisfl.metrics.pooled import CONFUSION_MATRIX, sums_of, values_of
from metisfl.metrics.private import PREDICTIONS
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.proto.v1 import model_pb2
from metisfl.wire.input_names import NO_NAMES, InputNames
from metisfl.wire.layout import Buffer, Layout, LayoutError, is_float
from metisfl.wire.limits import MAX_METRIC_NAME, MAX_METRICS, METRIC_NAME
from metisfl.wire.unsent import ALL_SENT, UnsentTensors
from metisfl.wire.values import encode_values
from metisfl_learner.context.persons import PersonIds, SitePersons
from metisfl_learner.context.row_tally import DataSize
from metisfl_learner.exits import ReportedError
from metisfl_learner.learner import Evaluation, Learner, Reusable, TrainingResult, TrainingTask, Weights
from metisfl_learner.tables.access import TableAccess
from metisfl_learner.user_code import frozen

_METRIC_NAME = re.compile(METRIC_NAME)
_BLOCK = 1 << 18
"""The number of values that are checked at a time, and that fit into a processor's cache."""

_SMALL_MODEL = 1 << 21
"""The number of values that fit into the cache that a processor's cores share."""

_HEAD_TENSORS = 4
"""A weight and a bias for an encoder's features, and for those of the other columns."""


class LearnerError(ReportedError):
    """The learner's code returned a value that can never be used. The message says what and where."""


class RaisedError(LearnerError):
    """The learner's code raised an exception, which may not happen in another task."""


class DivergedError(LearnerError):
    """Training resulted in unusable values, which only concerns this task."""


class OutOfBudgetError(LearnerError):
    """The training would exceed the federation's privacy budget."""


@dataclass(frozen=True)
class Description:
    """The description of a learner in its message Ready."""

    layout: Layout
    """The tensors that are sent in every round, with both names of tied tensors."""
    train_examples: int
    test_examples: int
    unsent: UnsentTensors = ALL_SENT
    input_names: InputNames = NO_NAMES
    persons: SitePersons | None = None
    """The site's persons, with unit Person. They are not sent, and the numbers of examples are those of these
    persons."""
    training_persons: int | None = None
    """The number of persons in the training rows, if their ids are known. It is only for the site's floors."""
    held_out_persons: NDArray[np.int64] | None = field(default=None, compare=False)
    """A `persons.histogram` of the held-out rows, if their ids are known. It is only for the site's floors."""
    data_size: DataSize = field(default_factory=DataSize)
    """The gate decides how much of it is sent."""
    takes_gradient_steps: bool = False
    has_widened: bool = False


def layout_of(learner: Learner, weights: Weights, *, known_finite: bool = False) -> Layout:
    """Check the `weights` that a learner's `initial_weights()` returned, and return their layout. Raises
    LearnerError."""
    arrays = _arrays("initial_weights()", weights)
    try:
        layout = Layout.of(arrays, learner.not_trainable)
    except LayoutError as error:
        raise LearnerError(f"{type(learner).__name__}.initial_weights(): {error}") from error
    if not known_finite:
        _require_finite("initial_weights()", arrays)
    return layout


def describe(learner: Learner, layout: Layout, evaluator: bool = False, ids: PersonIds | None = None) -> Description:
    """Return the description of a learner with this layout. An `evaluator` needs held-out data, and other learners need
    training data. Raises LearnerError."""
    train_rows = 0 if evaluator else _size(learner, "train_examples", minimum=1)
    test_rows = _size(learner, "test_examples", minimum=1 if evaluator else 0)
    try:
        persons = None if ids is None else ids.resolve(train_rows, test_rows)
    except ValueError as error:
        raise LearnerError(f"{type(learner).__name__}: {error}") from error

    if not evaluator:
        _require_only_head(learner, layout)

    of_training, of_held_out = (None, None) if ids is None else ids.histograms()
    return Description(
        layout,
        train_examples=train_rows if persons is None else len(persons.train),
        test_examples=test_rows if persons is None else len(persons.test),
        persons=persons,
        training_persons=None if of_training is None else int(of_training.sum()),
        held_out_persons=of_held_out,
        unsent=_unsent(learner, layout),
        input_names=_input_names(learner),
        takes_gradient_steps=learner._takes_gradient_steps,
        has_widened=learner.context.placement.has_widened,
    )


def is_head(shapes: Sequence[tuple[int, ...]], outputs: int) -> bool:
    """Return whether tensors of these shapes can be a linear head with so many outputs."""
    return len(shapes) <= _HEAD_TENSORS and all(outputs in shape for shape in shapes)


def _require_only_head(learner: Learner, layout: Layout) -> None:
    """Raise LearnerError if the table has `text.frozenEncoder`, and the learner would send more than a linear head."""
    if not (hasattr(learner, "context") and learner.context.tables.frozen_encoder):
        return
    outputs = learner.context.tables.outputs
    if not is_head([tensor.shape for tensor in layout.tensors], outputs):
        raise LearnerError(
            f"table.text.frozenEncoder is set, and {type(learner).__name__} would send more than a linear head, which "
            f"has at most {_HEAD_TENSORS} tensors, each with an axis for the {outputs} outputs. Freeze the others if "
            "the table's frozen_encoder is true, as a project of `metisfl new --pretrained` does, or remove the field"
        )


def copy_of(source: str, weights: Weights) -> Weights:
    """Return arrays that share no memory with the learner's model. Raises LearnerError."""
    return {name: array.copy() for name, array in _arrays(source, weights).items()}


def frozen_arrays(learner: Learner) -> dict[str, np.ndarray[Any, Any]]:
    """Return the tensors that never change. Tied tensors are only included once. Raises LearnerError."""
    return frozen.without(learner.ties, _arrays("frozen_weights()", learner.frozen_weights()))


def _unsent(learner: Learner, layout: Layout) -> UnsentTensors:
    """Describe the learner's frozen and tied tensors. Raises LearnerError if they do not fit the layout."""
    try:
        unsent = UnsentTensors(frozen.describe(frozen_arrays(learner)), dict(learner.ties))
        sent, _ = unsent.agreed(layout, without_ties=True)
        unsent.whole(sent)  # This raises if the ties or the frozen tensors do not fit the layout.
    except LayoutError as error:
        raise LearnerError(f"{type(learner).__name__}: {error}") from error
    return unsent


def _input_names(learner: Learner) -> InputNames:
    """Return the names of the model's inputs, as the learner and its table declare them. Raises LearnerError."""
    tables = learner.context.tables if hasattr(learner, "context") else TableAccess()
    if tables.declaration and not tables.is_used:
        raise LearnerError(
            f"spec.table is set, and {type(learner).__name__}'s constructor does not call context.table()"
        )
    try:
        return InputNames.of(learner.input_names).extended_by(tables.input_names)
    except LayoutError as error:
        raise LearnerError(f"{type(learner).__name__}: {error}") from error


def pack(layout: Layout, source: str, weights: Weights, into: Buffer | None = None) -> Buffer:
    """Return weights as a flat buffer with this layout. Raises LearnerError if they do not match it or are not
    finite."""
    arrays = _arrays(source, weights)
    findings: list[bool] = []
    try:
        # A small model is still in the cache after it was copied, and its segments take fewer calls than its tensors.
        if layout.parameters <= _SMALL_MODEL:
            buffer = layout.pack(arrays, into)
            findings += (_is_finite(segment.of(buffer)) for segment in layout.segments)
        else:
            buffer = layout.pack(arrays, into, lambda target, array: findings.append(_copy_checked(target, array)))
    except LayoutError as error:
        raise LearnerError(f"{source} returned other weights than the model has: {error}") from error
    if not all(findings):
        _require_finite(source, arrays)  # This finds the tensor.
    return buffer


def _copy_checked(target: np.ndarray[Any, Any], array: np.ndarray[Any, Any]) -> bool:
    """Copy an array into a contiguous one, and return whether all values are finite.

    Each block is checked while it is in the cache, which saves reading the model from memory again.
    """
    if not array.flags.c_contiguous:
        np.copyto(target, array)
        array = target
    source, target = array.reshape(-1), target.reshape(-1)
    is_finite = True
    for start in range(0, target.size, _BLOCK):
        block = target[start : start + _BLOCK]
        block[:] = source[start : start + _BLOCK]
        is_finite = is_finite and _is_finite(block)
    return is_finite


def _is_finite(values: np.ndarray[Any, Any]) -> bool:
    return not is_float(values.dtype) or bool(np.isfinite(values).all())


def _require_finite(source: str, arrays: Weights) -> None:
    """Raise DivergedError if a tensor that the method `source` returned contains NaN or infinity."""
    for name, array in arrays.items():
        if is_float(array.dtype):
            bad = array.size - int(np.count_nonzero(np.isfinite(array)))
            if bad:
                raise DivergedError(
                    f"{source} returned nan or infinity in {bad} of {array.size} values of tensor '{name}'; usual "
                    "causes are a training.learningRate that is too large, and examples with missing or infinite values"
                )


def training_report(result: TrainingResult, task: TrainingTask, seconds: float) -> pb.TrainingReport:
    """Return the report of a training result, which has no weights. Raises LearnerError."""
    examples = _count("train()", "examples", result.examples, minimum=1)
    batches = task.batch_count(examples) if result.batches is None else result.batches
    values, undefined = _weighted_metrics("train()", result)
    return pb.TrainingReport(
        examples=examples,
        batches=_count("train()", "batches", batches, minimum=1),
        epochs=task.passes(examples) if result.epochs is None else result.epochs,
        seconds=seconds,
        used_examples=result.used_examples,
        metrics=values,
        undefined_metrics=undefined,
    )


def sent_values(result: TrainingResult) -> list[pb.Value]:
    """Return the messages for the values of a training result. Raises LearnerError."""
    try:
        return encode_values(result.values)
    except ValueError as error:
        raise LearnerError(f"train() returned unusable values: {error}") from error


def evaluation(result: Evaluation, task_id: str, version: int) -> pb.Evaluation:
    """Return the message for an evaluation. Raises LearnerError."""
    values, undefined = _weighted_metrics("evaluate()", result)
    sums = _sums(result)
    undefined += [metric_sums.name for metric_sums in sums if not np.isfinite(metric_sums.values).all()]
    return pb.Evaluation(
        task_id=task_id,
        model_version=version,
        examples=_count("evaluate()", "examples", result.examples, minimum=1),
        metrics=values,
        undefined_metrics=undefined,
        sums=[metric_sums for metric_sums in sums if metric_sums.name not in undefined],
        tokens=_tokens(result),
    )


def _tokens(result: Evaluation) -> dict[str, int]:
    """Check and return the numbers of tokens behind an evaluation's metrics. Raises LearnerError."""
    if not isinstance(result.metric_tokens, Mapping):
        raise LearnerError('evaluate() returned metric_tokens that are not a dictionary, such as {"loss": 5120}')
    tokens = {}
    for name, count in result.metric_tokens.items():
        if name not in result.metrics:
            raise LearnerError(f"evaluate() returned metric_tokens for {name!r}, which is not among its metrics")
        tokens[name] = _count("evaluate()", f"metric_tokens['{name}']", count, minimum=0)
    return tokens


def own_metrics(message: pb.Evaluation) -> dict[str, float]:
    """Return the metrics in a message, including the pooled ones of this learner's examples alone."""
    pooled = values_of({sums.name: sums_of(sums.name, sums.values) for sums in message.sums})
    return {metric.name: metric.value for metric in message.metrics} | pooled


def _sums(result: Evaluation) -> list[pb.MetricSums]:
    """Check the sums of an evaluation's pooled metrics, and return them as messages. Raises LearnerError."""
    if not isinstance(result.sums, Mapping):
        raise LearnerError(f"evaluate() returned sums of type {type(result.sums).__name__}; pass PooledMetrics.sums")
    duplicates = [name for name in result.sums if name in result.metrics]
    if duplicates:
        raise LearnerError(
            f"evaluate() returned '{duplicates[0]}' both as a metric and as sums; rename or remove the metric"
        )
    if list(result.sums) == [CONFUSION_MATRIX] and not result.metrics:
        raise LearnerError("evaluate() returned only a confusion matrix; add a metric that is a number, such as f1")
    count = len(result.metrics) + len(result.sums)
    if count > MAX_METRICS:
        raise LearnerError(f"evaluate() returned {count} metrics; at most {MAX_METRICS} are allowed")

    try:
        return [
            pb.MetricSums(
                name=name, values=sums_of(name, sums).ravel(), examples=_metric_examples("evaluate()", result, name)
            )
            for name, sums in result.sums.items()
            if name != PREDICTIONS
        ]
    except (TypeError, ValueError) as error:
        raise LearnerError(f"evaluate() returned unusable sums: {error}") from error


def metrics(source: str, values: Mapping[str, float]) -> tuple[list[model_pb2.Metric], list[str]]:
    """Return validated metrics, and the names of those that are not finite. Some metrics are not defined for some data,
    such as the AUC if all examples have the same class. Raises LearnerError."""
    if not isinstance(values, Mapping):
        raise LearnerError(f"{source} returned metrics of type {type(values).__name__}; expected names to numbers")
    if len(values) > MAX_METRICS:
        raise LearnerError(f"{source} returned {len(values)} metrics; at most {MAX_METRICS} are allowed")

    all_metrics = [_metric(source, name, value) for name, value in values.items()]
    finite_metrics = [metric for metric in all_metrics if math.isfinite(metric.value)]
    undefined_names = [metric.name for metric in all_metrics if not math.isfinite(metric.value)]
    return finite_metrics, undefined_names


def _weighted_metrics(source: str, result: Evaluation | TrainingResult) -> tuple[list[model_pb2.Metric], list[str]]:
    """Return a result's finite metrics, each with its `metric_examples`, and the names of the other metrics."""
    values, undefined = metrics(source, result.metrics)
    for metric in values:
        metric.examples = _metric_examples(source, result, metric.name)
    return values, undefined


def _metric_examples(source: str, result: Evaluation | TrainingResult, name: str) -> int:
    """Return the number of examples behind a metric; 0 if it covers all examples."""
    if name not in result.metric_examples:
        return 0
    field = f"metric_examples['{name}']"
    examples = _count(source, field, result.metric_examples[name], minimum=1)
    if examples > _count(source, "examples", result.examples, minimum=1):
        raise LearnerError(f"{source}: {field} is {examples}; it must be at most examples, {result.examples}")
    return examples


def require_type(source: str, value: object, expected: type) -> None:
    """Raise LearnerError if a user's method returned another type."""
    if not isinstance(value, expected):
        raise LearnerError(f"{source} returned {type(value).__name__}; it must return {expected.__name__}")


def _metric(source: str, name: str, value: float) -> model_pb2.Metric:
    """Return a metric as a message. Raises LearnerError if its name is invalid or its value is not a number."""
    if not isinstance(name, str) or len(name) > MAX_METRIC_NAME or not _METRIC_NAME.fullmatch(name):
        raise LearnerError(
            f"{source} named a metric {name!r}; a name is letters, digits and _, at most {MAX_METRIC_NAME} of them"
        )
    try:
        number = float(value)
    except Exception:  # noqa: BLE001 - the value may be of any library
        raise LearnerError(f"{source} returned metric '{name}' as {type(value).__name__}; expected a number") from None
    return model_pb2.Metric(name=name, value=number)


def _arrays(source: str, weights: Weights) -> dict[str, np.ndarray[Any, Any]]:
    """Convert the weights that the method `source` returned to NumPy arrays. Raises LearnerError."""
    if not isinstance(weights, Mapping):
        raise LearnerError(f"{source} returned weights of type {type(weights).__name__}; expected names to arrays")
    return {str(name): _array(source, str(name), array) for name, array in weights.items()}


def _array(source: str, name: str, value: Any) -> np.ndarray[Any, Any]:
    try:
        return np.asarray(value)
    except Exception as error:
        kind = f"{type(value).__module__}.{type(value).__qualname__}"
        raise LearnerError(f"{source} returned tensor '{name}' as {kind}, which is not an array: {error}") from error


def _size(learner: Learner, name: str, minimum: int) -> int:
    """Return the learner's attribute `name`, a number of examples. Raises LearnerError if it is unset or invalid."""
    value = getattr(learner, name, None)
    if value is None:
        where = (
            "load_client() must, with an adapter by set_examples()"
            if isinstance(learner, Reusable)
            else "its constructor must"
        )
        raise LearnerError(f"{type(learner).__name__} does not set {name}; {where}")
    return _count(type(learner).__name__, name, value, minimum)


def _count(source: str, name: str, value: Any, minimum: int) -> int:
    """Return `value` as an int. Raises LearnerError unless it is a whole number of at least `minimum`."""
    if isinstance(value, bool) or not isinstance(value, int | np.integer) or value < minimum:
        raise LearnerError(f"{source}: {name} is {value!r}; it must be a whole number of at least {minimum}")
    return int(value)
