"""Converts a predictor to ONNX with PyTorch's exporter."""

import io
import logging
import warnings
from contextlib import redirect_stderr
from typing import Any

import torch

from metisfl_learner.adapters.torch.prediction import TorchPredict, batch_of

_OPSET = 18
"""The oldest one that the exporter writes without a conversion."""


def to_onnx(predict: TorchPredict, inputs: Any, batch_axis: str) -> tuple[Any, Any]:
    """Return the function as an `onnx.ModelProto` for batches of any size, and `inputs` as the array that it takes.

    `inputs` has at least two examples. Raises ValueError if the model cannot be converted.
    """
    batch = (predict.collate or batch_of)(inputs)
    if not isinstance(batch, torch.Tensor):
        raise ValueError("the input of each example must be one array")
    predict(batch.clone())  # The first call decides what the outputs are.

    # The exporter reports on its own internals, and prints whole graphs if it fails.
    disabled = logging.root.manager.disable
    logging.disable(logging.ERROR)
    try:
        with warnings.catch_warnings(action="ignore"), redirect_stderr(io.StringIO()):
            shapes = ({0: torch.export.Dim(batch_axis)},)
            program = torch.onnx.export(
                predict.network, (batch,), dynamo=True, dynamic_shapes=shapes, opset_version=_OPSET, verbose=False
            )
    except torch.onnx.OnnxExporterError as error:
        cause = str(error.__cause__ or error).strip().partition("\n")[0]
        raise ValueError(
            f"PyTorch cannot convert the model: {cause}. Its forward() must use only operations of PyTorch, and must "
            "not branch on the values of tensors"
        ) from error
    finally:
        logging.disable(disabled)

    model = program.model_proto
    for node in model.graph.node:
        node.ClearField("metadata_props")  # They have the paths and lines of the code.
    return model, batch.numpy()
