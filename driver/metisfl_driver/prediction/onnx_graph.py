"""Builds the ONNX graph around a converted network: the preparation of a table's columns, and the predicted class.

PyTorch has no tensors of text, so its exporter cannot write these parts.
"""

from collections.abc import Collection, Mapping, Sequence
from typing import Any

import numpy as np
import onnx
from onnx import TensorProto, compose, helper, numpy_helper

from metisfl.spec.table import ColumnSpec
from metisfl.tables.preparation import NumberPreparation

BATCH_AXIS = "n"
_UNKNOWN = -2
_ML_DOMAIN = "ai.onnx.ml"


class Graph:
    """Add the inputs in the order of the network's features, and then call `around`."""

    def __init__(self) -> None:
        self._nodes: list[Any] = []
        self._inputs: list[Any] = []
        self._outputs: list[Any] = []
        self._features: list[str] = []
        self._unknown: list[str] = []

    def add_array(self, name: str, batch: Any) -> None:
        """Add the only input of a network that takes arrays like `batch` as they are."""
        self._features.append(self._input(name, helper.np_dtype_to_tensor_dtype(batch.dtype), batch.shape[1:]))

    def add_number(
        self,
        column: ColumnSpec,
        preparation: NumberPreparation,
        missing_codes: Collection[float],
        unit: tuple[float, float],
    ) -> None:
        """`unit` has the factor and the offset that convert the input to the declared unit."""
        x = self._input(column.name, TensorProto.DOUBLE)
        is_missing = self._node("IsNaN", x)
        for code in missing_codes:
            is_missing = self._node("Or", is_missing, self._node("Equal", x, code))
        if unit != (1, 0):
            x = self._node("Add", self._node("Mul", x, unit[0]), unit[1])
        if column.min is not None:
            x = self._node("Max", x, float(column.min))
        if column.max is not None:
            x = self._node("Min", x, float(column.max))
        x = self._node("Where", is_missing, np.nan if preparation.fill is None else preparation.fill, x)
        x = self._node("Div", self._node("Sub", x, preparation.offset), preparation.scale)
        for feature in (x, is_missing) if preparation.indicator else (x,):
            self._features.append(self._node("Cast", self._node("Unsqueeze", feature, [1]), to=TensorProto.FLOAT))

    def add_category(self, column: ColumnSpec, spellings: Mapping[str, int]) -> None:
        """`spellings` maps texts to indices into the column's values, or to -1 for a missing value."""
        indices = self._node(
            "LabelEncoder",
            self._input(column.name, TensorProto.STRING),
            domain=_ML_DOMAIN,
            keys_strings=list(spellings),
            values_int64s=list(spellings.values()),
            default_int64=_UNKNOWN,
        )
        indices = self._node("Unsqueeze", indices, [1])
        is_unknown = self._node("Equal", indices, _UNKNOWN)
        if column.other is not None:
            # These values still count as unknown, because the graph knows fewer spellings than `predict`.
            indices = self._node("Where", is_unknown, (column.values or []).index(column.other), indices)
        one_hot = self._node("Equal", indices, list(range(len(column.values or ()))))
        self._features.append(self._node("Cast", one_hot, to=TensorProto.FLOAT))
        self._unknown.append(self._node("Cast", is_unknown, to=TensorProto.INT64))

    def around(self, network: Any, labels: Sequence[Any]) -> Any:
        """Return the whole `onnx.ModelProto`. `labels` has a classifier's classes, and is empty for other models."""
        model = compose.add_prefix(network, "network/")
        graph = model.graph
        self._nodes += [helper.make_node("Concat", self._features, [graph.input[0].name], axis=-1), *graph.node]
        outputs = graph.output[0].name
        output_type = graph.output[0].type.tensor_type.elem_type
        if labels:
            table = np.array(labels, object if isinstance(labels[0], str) else None)
            chosen = self._node("Gather", table, self._node("ArgMax", outputs, axis=1, keepdims=0))
            self._output("prediction", chosen, helper.np_dtype_to_tensor_dtype(table.dtype))
            self._output("probabilities", outputs, output_type, [len(labels)])
        else:
            self._output("prediction", self._node("Reshape", outputs, [-1]), output_type)
        if self._unknown:
            counts = self._node("ReduceSum", self._node("Concat", *self._unknown, axis=1), [1], keepdims=0)
            self._output("unknown_categories", counts, TensorProto.INT64)
            model.opset_import.append(helper.make_opsetid(_ML_DOMAIN, 2))

        graph.CopyFrom(helper.make_graph(self._nodes, "predictor", self._inputs, self._outputs, graph.initializer))
        onnx.checker.check_model(model)
        return model

    def _input(self, name: str, element_type: int, shape: Sequence[int] = ()) -> str:
        self._inputs.append(helper.make_tensor_value_info(name, element_type, [BATCH_AXIS, *shape]))
        return name

    def _output(self, name: str, value: str, element_type: int, shape: Sequence[int] = ()) -> None:
        while any(column.name == name for column in self._inputs):
            name += "_"
        self._nodes.append(helper.make_node("Identity", [value], [name]))
        self._outputs.append(helper.make_tensor_value_info(name, element_type, [BATCH_AXIS, *shape]))

    def _node(self, operator: str, *arguments: Any, **attributes: Any) -> str:
        """Add a node, and return the name of its result. An argument is such a name, or else a constant."""
        names = [
            each if isinstance(each, str) else self._node("Constant", value=numpy_helper.from_array(np.asarray(each)))
            for each in arguments
        ]
        result = f"metisfl/{len(self._nodes)}"
        self._nodes.append(helper.make_node(operator, names, [result], **attributes))
        return result
