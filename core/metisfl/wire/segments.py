"""The encoded form of a layout's segment, and views of its bytes."""

from dataclasses import dataclass
from enum import StrEnum

import numpy as np
from numpy.typing import NDArray

from metisfl.arithmetic import ceil_div
from metisfl.wire.layout import Buffer, Segment, aligned, is_float
from metisfl.wire.narrowing import BLOCK


class Form(StrEnum):
    """The form of a segment in an encoded section."""

    RAW = "Raw"
    BFLOAT16 = "BFloat16"
    FLOAT16 = "Float16"
    INT8 = "Int8"
    INT4 = "Int4"
    TOPK = "TopK"


@dataclass(frozen=True)
class EncodedSegment:
    """Where one segment of a layout lies in an encoded section, and in which form.

    `offset` (64-byte aligned) and `nbytes` count in bytes of the section. These methods return views of a section:

        form               method   dtype          length
        RAW                raw      the segment's  elements
        BFLOAT16, FLOAT16  halves   uint16         elements
        INT8               codes    int8           elements
        INT4               pairs    uint8          ceil(elements / 2)
        INT8, INT4         scales   float32        ceil(elements / 64)
        TOPK               indices  uint32         kept, strictly increasing
        TOPK               values   float32        kept
    """

    segment: Segment
    form: Form
    offset: int
    nbytes: int
    kept: int = 0
    """The number of values that form TOPK keeps."""

    @property
    def differs(self) -> bool:
        """Whether an update contains differences here instead of whole values."""
        return self.segment.trainable and is_float(self.segment.dtype)

    @property
    def blocks(self) -> int:
        """The number of scales in forms INT8 and INT4."""
        return ceil_div(self.segment.elements, BLOCK)

    @property
    def second_offset(self) -> int:
        """Offset of the second plane of INT8, INT4 or TOPK in the section. It ends the segment."""
        count = self.kept if self.form is Form.TOPK else self.blocks
        return self.offset + self.nbytes - 4 * count

    def raw(self, content: Buffer) -> NDArray[np.generic]:
        return content[self.offset : self.offset + self.nbytes].view(self.segment.dtype)

    def halves(self, content: Buffer) -> NDArray[np.uint16]:
        return content[self.offset : self.offset + self.nbytes].view(np.uint16)

    def codes(self, content: Buffer) -> NDArray[np.int8]:
        return content[self.offset : self.offset + self.segment.elements].view(np.int8)

    def pairs(self, content: Buffer) -> NDArray[np.uint8]:
        return content[self.offset : self.offset + ceil_div(self.segment.elements, 2)]

    def scales(self, content: Buffer) -> NDArray[np.float32]:
        return content[self.second_offset : self.second_offset + 4 * self.blocks].view(np.float32)

    def indices(self, content: Buffer) -> NDArray[np.uint32]:
        return content[self.offset : self.offset + 4 * self.kept].view(np.uint32)

    def values(self, content: Buffer) -> NDArray[np.float32]:
        return content[self.second_offset : self.second_offset + 4 * self.kept].view(np.float32)


def encoded_nbytes(form: Form, segment: Segment, kept: int) -> int:
    """The size of a segment in this form. `kept`: the number of values, for TOPK."""
    match form:
        case Form.RAW:
            return segment.nbytes
        case Form.BFLOAT16 | Form.FLOAT16:
            return 2 * segment.elements
        case Form.INT8:
            return aligned(segment.elements) + 4 * ceil_div(segment.elements, BLOCK)
        case Form.INT4:
            return aligned(ceil_div(segment.elements, 2)) + 4 * ceil_div(segment.elements, BLOCK)
        case Form.TOPK:
            return aligned(4 * kept) + 4 * kept
