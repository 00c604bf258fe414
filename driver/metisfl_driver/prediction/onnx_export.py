"""Writes a PyTorch predictor as an ONNX file, after comparing ONNX Runtime's answers with those of `predict`."""

import json
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from itertools import cycle, islice
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING, Any

import numpy as np
import onnxruntime
from numpy.typing import NDArray

from metisfl.spec.derived import Recipe
from metisfl.spec.table import ColumnSpec
from metisfl.tables.preparation import IGNORED, Preparation
from metisfl_driver.prediction import PredictionError
from metisfl_driver.prediction.image_recipe import recipe_of
from metisfl_driver.prediction.models import ExampleModel, Model, TableModel, checked_outputs, explained
from metisfl_driver.prediction.onnx_graph import BATCH_AXIS, Graph
from metisfl_learner.adapters.torch.onnx_export import to_onnx
from metisfl_learner.adapters.torch.prediction import TorchPredict

if TYPE_CHECKING:
    from metisfl_reader.options import FileOptions

MODEL_FILE = "model.onnx"
DESCRIPTION_FILE = "model.json"

_ROWS = 256
_EXAMPLES = 5
_TOLERANCE = 1e-4
"""The allowed difference, as a fraction of the largest output. Both sides compute in float32, in another order."""


@dataclass(frozen=True)
class _Sample:
    """Examples on which an export is checked."""

    inputs: Any
    """What the predictor gets for them."""

    expected: NDArray[Any]
    columns: Mapping[str, NDArray[Any]]
    """For a table: what the graph gets for them."""


def export_onnx(model: Model, folder: Path, example: Path | None) -> dict[str, Any]:
    """Write the model and its description to a folder, and return the description. Raises PredictionError and OSError.

    `example` has data for a model that reads neither a table nor images.
    """
    if model.source is None or not isinstance(model.predict, TorchPredict):
        raise PredictionError(
            "ONNX needs a create_predictor() that returns the result of torch_predictor(); pass your own steps to it "
            "as preprocess= and postprocess="
        )
    graph = Graph()
    if isinstance(model, TableModel):
        if model.reader.recipe.texts:
            raise PredictionError("an ONNX file cannot hash or tokenise texts; omit --format, or use metisfl.load")
        if example is not None:
            raise PredictionError("a table's model is checked on invented rows; omit --example")
        assert model.source.trained.preparation is not None
        sample = _add_columns(graph, model, model.source.trained.preparation)
    else:
        sample = _read_examples(model, example)
    try:
        network, batch = to_onnx(model.predict, sample.inputs, BATCH_AXIS)
    except ValueError as error:
        raise PredictionError(str(error)) from error
    if not sample.columns:
        graph.add_array("input", batch)

    with explained("ONNX"):
        content = graph.around(network, model.labels).SerializeToString()
        options = onnxruntime.SessionOptions()
        options.log_severity_level = 4  # Errors are raised anyway.
        session = onnxruntime.InferenceSession(content, options, providers=["CPUExecutionProvider"])
    _compare(session, sample.columns or {"input": batch}, sample.expected)

    description = _describe(session, model)
    if isinstance(model, ExampleModel) and (recipe := recipe_of(model.read)):
        description["image"] = recipe.as_json()
    (folder / MODEL_FILE).write_bytes(content)
    (folder / DESCRIPTION_FILE).write_text(json.dumps(description, indent=2, ensure_ascii=False), encoding="utf-8")
    return description


def _compare(session: Any, inputs: Mapping[str, NDArray[Any]], expected: NDArray[Any]) -> None:
    """Raise PredictionError unless the session gives the expected outputs, in batches of several sizes."""
    advice = "The model must not be random, nor depend on the size of the batch; write x.shape[0] instead of len(x)"
    for size in (len(expected), 3, 1):
        try:
            outputs = session.run(None, {name: values[:size] for name, values in inputs.items()})
            difference = np.abs(outputs[1 if expected.ndim == 2 else 0] - expected[:size]).max()
        except Exception as error:  # ONNX Runtime's errors have no common class.
            raise PredictionError(f"ONNX Runtime fails for a batch of {size}: {error}\n{advice}") from error
        if not difference <= _TOLERANCE * np.abs(expected).max():
            raise PredictionError(
                f"ONNX Runtime's answers differ from those of predict by up to {difference:.2g}, so nothing was "
                f"written. {advice}"
            )


def _add_columns(graph: Graph, model: TableModel, preparation: Preparation) -> _Sample:
    """Add a table's inputs to the graph. Returns invented rows with each spelling, code and bound of these columns."""
    import pandas as pd

    inputs = preparation.table.inputs
    options = model.reader.file_options
    random = np.random.default_rng(0)
    values: dict[str, NDArray[Any]] = {}
    for column in inputs:
        if column.values:
            spellings = _spellings(column, options)
            graph.add_category(column, spellings)
            values[column.name] = np.array([*spellings, "an unknown value"], object)
            continue
        scaling = preparation.numbers[column.name]
        is_derived = column.name in model.reader.recipe.formulas
        own = options.of(column.name)
        codes = _numbers_among([*options.missing, *own.missing])
        graph.add_number(column, scaling, [] if is_derived else codes, (own.factor, own.offset))
        special = [] if scaling.fill is None else [np.nan, *([] if is_derived else codes)]
        special += [float(bound) + step for bound, step in ((column.min, -0.1), (column.max, 0.1)) if bound]
        mean, deviation = model.reader.moments.get(column.name, (scaling.offset, scaling.scale))
        usual = random.normal(mean, 1 if scaling == IGNORED else deviation, _ROWS)
        values[column.name] = np.concatenate([special, (usual - own.offset) / own.factor])
    count = max(_ROWS, *map(len, values.values()))
    columns = {name: random.permutation(np.resize(each, count)) for name, each in values.items()}

    # Parts of dates and derived columns are inputs of the graph, so `predict` reads them like columns of a file.
    table = model.reader.recipe.table.model_copy(update={"columns": inputs})
    own_options = {name: replace(options.of(name), heading=None) for name in columns}
    reading = {"missing": options.missing, "columns": own_options, "summaries": "none"}
    reader = replace(
        model.reader, recipe=Recipe.model_construct(table=table), parameters={}, options=reading, notify=lambda _: None
    )
    # The further column keeps a row without any value from being skipped.
    frame = pd.DataFrame({**columns, "metisfl row": np.arange(count)})
    expected = np.concatenate([batch.outputs for batch in replace(model, reader=reader).batches(frame, labelled=False)])
    return _Sample(model.prepare(next(reader.all_rows(frame)), np.arange(_EXAMPLES)), expected, columns)


def _spellings(column: ColumnSpec, options: FileOptions) -> dict[str, int]:
    """Return the usual texts that `predict` accepts in a column, each with the index of its value, or -1 if missing."""
    from metisfl_reader.categories import UNKNOWN, matcher
    from metisfl_reader.numbers import MISSING, Notation

    own = options.of(column.name)
    declared = column.values or []
    index_of = matcher(declared, Notation(own=own, decimal=".", is_declared=False, shared=options.missing))
    texts = []
    for text in (*declared, *own.values, *own.missing, *options.missing, *MISSING):
        texts += [text, text.lower(), text.upper(), text.capitalize(), text.title(), f"{text}.0", text.lstrip("0")]
        texts += [text.strip(), f" {text}", f"{text} ", f" {text} "]
    return {text: index_of(text) for text in texts if index_of(text) != UNKNOWN}


def _numbers_among(texts: Sequence[str]) -> list[float]:
    numbers = []
    for text in texts:
        with suppress(ValueError):
            numbers.append(float(text))
    return numbers


def _read_examples(model: ExampleModel, path: Path | None) -> _Sample:
    """Return the first examples at a path, or else invented images."""
    if path is None:
        inputs = _invented_images(model)
    else:
        with explained(f"reading {path}"):
            inputs = [example[1] for example in islice(cycle(model.read(path)), _EXAMPLES)]
    if not inputs:
        raise PredictionError("the shape of the model's inputs is unknown; name data to predict with --example PATH")
    with explained("the predictor"):
        outputs = model.predict(inputs)
    return _Sample(inputs, checked_outputs(outputs, model.classes, "example ", range(1, len(inputs) + 1)), {})


def _invented_images(model: ExampleModel) -> list[Any]:
    """Return the inputs for images of several sizes, or nothing unless the model reads them into one shape."""
    random = np.random.default_rng(0)
    with suppress(Exception), TemporaryDirectory(prefix=".metisfl-") as folder:
        from PIL import Image

        inputs = []
        for index in range(_EXAMPLES):
            file = Path(folder, f"{index}.png")
            Image.fromarray(random.integers(256, size=(8, 8, 3), dtype=np.uint8)).resize((256 + index, 256)).save(file)
            inputs += [example[1] for example in model.read(file)]
        if len({tuple(each.shape) for each in inputs}) == 1:
            return inputs
    return []


def _describe(session: Any, model: Model) -> dict[str, Any]:
    """Return the names, types and shapes of the inputs and outputs, and what their values mean."""
    inputs, outputs = (
        {each.name: {"type": _type_of(each), "shape": each.shape} for each in arguments}
        for arguments in (session.get_inputs(), session.get_outputs())
    )
    if isinstance(model, TableModel):
        recipe = model.reader.recipe
        for name, entry in inputs.items():
            if values := recipe.columns[name].values:
                entry["values"] = values
            if recipe.columns[name].detection_limits:
                entry["detectionLimits"] = "pass a result such as <3 or >1000 as its limit, and not as missing"
            if name in model.reader.moments:
                mean, deviation = model.reader.moments[name]
                own = model.reader.file_options.of(name)  # The graph takes numbers before their conversion.
                entry |= {"mean": (mean - own.offset) / own.factor, "deviation": deviation / abs(own.factor)}
            if name in recipe.formulas:
                entry["derived"] = recipe.formulas[name].text
    return {"inputs": inputs, "outputs": outputs, "classes": list(model.labels)}


def _type_of(argument: Any) -> str:
    name: str = argument.type.removeprefix("tensor(").removesuffix(")")
    return {"float": "float32", "double": "float64"}.get(name, name)
