"""Error feedback for codec TopK: the changes that an upload omits are added to the next one.

With the residual e and the update Δ, the learner sends TopK(Δ + e) and keeps the rest:  e ← (Δ + e) − TopK(Δ + e)

(Stich et al. 2018, arXiv 1809.07599, algorithm 1; Karimireddy et al. 2019, arXiv 1901.09847). The residual only changes
after the controller has accepted the upload. If it is lost, training needs some more rounds to reach the same accuracy.
So errors are logged and otherwise ignored.
"""

import numpy as np
from numpy.typing import NDArray

from metisfl.wire import narrowing
from metisfl.wire.codecs import Encoding
from metisfl.wire.layout import Buffer, aligned_zeros
from metisfl.wire.narrowing import Floats
from metisfl.wire.segments import Form
from metisfl_learner.updates.upload_state import UploadState

type Residual = NDArray[np.float32]
"""One value for each element of the segments in form TOPK, one segment after the other."""


class ErrorFeedback(UploadState):
    """Encodes updates after adding the residual, which is float32. In addition to the store, it needs 4 bytes per
    element until the upload is accepted or abandoned."""

    def encode(self, task_id: str, encoding: Encoding, model: Buffer, base: Buffer) -> Buffer:
        """Return the section for the update model − base of a task. A pending residual of an earlier task is
        discarded."""
        self.forget()
        elements = sum(e.segment.elements for e in encoding.segments if e.form is Form.TOPK)
        total: Residual | None = self._load(elements)
        if total is None:
            total = np.zeros(elements, np.float32)
        content = aligned_zeros(encoding.nbytes)
        start = 0
        for encoded in encoding.segments:
            segment = encoded.segment
            if encoded.form is not Form.TOPK:
                encoded.raw(content)[...] = segment.of(model)
                continue
            part = total[start : start + segment.elements]
            start += segment.elements
            with np.errstate(over="ignore", invalid="ignore"):
                for tile, change in Floats(segment.of(model), segment.of(base)).tiles():
                    part[tile] += change
            indices = encoded.indices(content)
            narrowing.to_topk(Floats(part), indices, encoded.values(content))
            part[indices] = 0
        self._propose(task_id, total)
        return content
