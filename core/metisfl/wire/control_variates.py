"""The format of control variates in transfers.

A control variate is an estimate of a gradient. It has one element for each element of the trainable floating-point
tensors, in float64 if the tensor is float64, and in float32 otherwise, because sums of small changes need the
precision. Control variates are sent without loss, whatever codec the model has.

With each control variate, a *stamp* is sent, so that both sides notice if one of them has lost its state:

    down  [generation, 0, 0]               a new generation starts at zero, on all learners
    up    [generation, previous, number]   the change from the learner's variate with stamp `previous` (0: it had none)
                                           to the one with stamp `number`, which is the base version + 1
"""

from dataclasses import dataclass

import numpy as np

from metisfl.wire.layout import Buffer, Layout, TensorSpec, is_float, numpy_dtype

STAMP = "metisfl.stamp"
"""Name of the tensor with the stamp. No tensor of a model may have this name if control variates are used."""


@dataclass(frozen=True)
class Stamp:
    generation: int = 0
    previous: int = 0
    number: int = 0

    @classmethod
    def of(cls, layout: Layout, control: Buffer) -> Stamp:
        """The stamp in a control section."""
        return cls(*(int(value) for value in layout.views(control)[STAMP]))

    def write(self, layout: Layout, control: Buffer) -> None:
        layout.views(control)[STAMP][:] = np.array((self.generation, self.previous, self.number))


def control_layout(model: Layout) -> Layout:
    """The layout of a model's control variates. Raises LayoutError if the model cannot have any."""
    variates = []
    for tensor in model.tensors:
        if tensor.trainable and is_float(numpy_dtype(tensor.dtype)):
            dtype = "float64" if tensor.dtype == "float64" else "float32"
            variates.append(TensorSpec(tensor.name, dtype, tensor.shape))
    stamp = TensorSpec(STAMP, "int64", (3,), trainable=False)
    return Layout((*variates, stamp))
