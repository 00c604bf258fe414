"""The learner's part of SCAFFOLD: its control variate c_i, an estimate of its own gradient.

    every local step      y ← y − η · g_i(y) − η · (c − c_i)
    after K steps         c_i⁺ = c_i − c + (x − y) / (K · η),   Δc_i = c_i⁺ − c_i

                                         (Karimireddy et al. 2020, arXiv 1910.06378, algorithm 1, option II)

x is the model as received, y the trained model, and c the global control variate. Δc_i is uploaded with the model, and
c_i only changes after the controller has accepted it. With plain SGD, c_i⁺ is the mean gradient of the K steps. With
other optimisers, their step takes the place of η · g_i(y), and c_i⁺ is their mean step divided by η. So η need not be
their own rate. The correction must bypass the optimiser: the second line removes it from x − y only once, and if
momentum had multiplied it, the variates would grow in every round.

A learner without a variate, or with one of another generation, starts with c_i = 0, so Δc_i = c_i⁺. The stamp contains
this information.

If a PyTorch scheduler or a Keras callback lowers the learning rate, the correction is lowered by the same factor. With
`ReduceLROnPlateau` in PyTorch, or a schedule inside an Optax or Keras optimiser, it adapts only in the next round.
"""

from dataclasses import replace

import numpy as np

from metisfl.wire.codecs import Codec, Encoding
from metisfl.wire.control_variates import STAMP, Stamp
from metisfl.wire.layout import Buffer, Layout
from metisfl_learner.learner import Array
from metisfl_learner.state.array_stores import ArrayStore
from metisfl_learner.updates.upload_state import UploadState
from metisfl_learner.user_code.checks import LearnerError


class ControlVariate(UploadState):
    """A learner's control variate for SCAFFOLD.

    A new variate stays in memory until its upload is accepted or abandoned.
    """

    def __init__(self, encoding: Encoding, model: Layout, store: ArrayStore) -> None:
        """Keep the variate in `store`.

        `encoding` is that of control sections, and `model` is the layout of their model.
        """
        super().__init__(store)
        assert encoding.codec is Codec.FLOAT32
        self._encoding = encoding
        self._layout = encoding.layout
        self._model = model

    def correction(self, received: Buffer) -> dict[str, Array]:
        """Return c − c_i for each trainable floating-point tensor, in its shape, as float32 or float64. `received` is
        c."""
        own = self._variate(self._own(received))
        c = self._variate(received)
        return {name: c[name] - own[name] for name in c}

    def change(
        self, task_id: str, model: Buffer, base: Buffer, received: Buffer, *, version: int, steps: int, rate: float
    ) -> Buffer:
        """Return Δc_i after `steps` steps with learning rate `rate`, from `base`, which is model version `version`, to
        `model`. A pending variate of an earlier task is discarded. Raises LearnerError if the result is not finite."""
        self.forget()
        own = self._own(received)
        after = self._layout.allocate()
        difference = self._layout.allocate()
        c, c_i, c_plus, change = map(self._variate, (received, own, after, difference))
        x = self._model.views(base)
        y = self._model.views(model)
        with np.errstate(over="ignore", invalid="ignore"):
            for name in c:
                dtype = c[name].dtype
                gradient = (x[name].astype(dtype) - y[name].astype(dtype)) / dtype.type(steps * rate)
                c_plus[name][...] = c_i[name] - c[name] + gradient
                change[name][...] = c_plus[name] - c_i[name]
        stamp = replace(Stamp.of(self._layout, own), number=version + 1)
        stamp.write(self._layout, difference)
        replace(stamp, previous=stamp.number).write(self._layout, after)
        for each in (difference, after):
            if flaw := self._encoding.flaw(each):
                raise LearnerError(
                    f"the control variate after train() is beyond its range: {flaw}; a larger "
                    "training.learningRate may help"
                )
        self._propose(task_id, after)
        return difference

    def _variate(self, control: Buffer) -> dict[str, Array]:
        """Return the tensors in a control section as views, without the stamp."""
        return {name: view for name, view in self._layout.views(control).items() if name != STAMP}

    def _own(self, received: Buffer) -> Buffer:
        """Return c_i with its stamp; zero if there is none of the received generation."""
        generation = Stamp.of(self._layout, received).generation
        kept = self._load(self._layout.nbytes)
        if kept is not None and self._encoding.flaw(kept) is None:
            own: Buffer = kept
            if Stamp.of(self._layout, own).generation == generation:
                return own
        nothing = self._layout.allocate()
        Stamp(generation).write(self._layout, nothing)
        return nothing
