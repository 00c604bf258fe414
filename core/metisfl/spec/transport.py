"""`spec.transport`: how models travel."""

from enum import StrEnum
from typing import Annotated

from pydantic import Field

from metisfl.spec.conditions import equals
from metisfl.spec.constraint import Constraint
from metisfl.spec.fields import PositiveFraction, SpecModel
from metisfl.spec.members import only_for


class CodecName(StrEnum):
    FLOAT32 = "Float32"
    BFLOAT16 = "BFloat16"
    FLOAT16 = "Float16"
    INT8 = "Int8"
    INT4 = "Int4"
    TOPK = "TopK"


class CompressionType(StrEnum):
    NONE = "None"
    ZSTD = "Zstd"


class TopKSpec(SpecModel):
    """What codec TopK keeps of an update."""

    fraction: PositiveFraction = "0.1"
    """Fraction of the values to send, above 0 and at most 1, as a decimal string. 0.01 is suitable for large models.
    The largest changes are chosen across all trainable tensors of one dtype, so layers with small updates may be left
    out for some rounds. A learner keeps the changes that it has not sent, which takes the memory of up to two more
    models, or four without a state directory. Losing these changes costs some accuracy for a few rounds."""


class CompressionSpec(SpecModel):
    """Lossless compression of the encoded tensors, in chunks."""

    type: CompressionType = CompressionType.NONE
    """None: no compression. Zstd: Zstandard, which is useful on slow links and for models with many equal values."""

    level: Annotated[int, Field(ge=1, le=19)] | None = None
    """For type Zstd: compression level. Higher levels are slower and compress better. Default: 3."""

    @property
    def level_or_default(self) -> int:
        return self.level or 3


class TransportSpec(SpecModel):
    """How models are encoded and compressed for transfer."""

    codec: CodecName = CodecName.FLOAT32
    """Float32: tensors in their own dtype, without loss. The other codecs reduce the size of trainable floating-point
    tensors, and learners then send the changes made by training instead of whole models. BFloat16, Float16: 16 bits per
    value. Int8: 8 bits per value, and a scale for every 64 values. Int4: the same with 4 bits; learners receive the
    difference to the model that they hold, and the controller carries the rounding over to the next round. TopK: only
    the largest changes; the rest is carried over to the next round, and learners receive models in Float32.
    With masks, the codec applies to downloads, TopK is refused, and updates take 16 bits per value unless the codec is
    Float32."""

    top_k: Annotated[TopKSpec | None, Field(alias="topK")] = None
    """For codec TopK: how much of each update is sent."""

    compression: CompressionSpec = CompressionSpec()

    @property
    def top_k_or_default(self) -> TopKSpec:
        return self.top_k or TopKSpec()


FLOAT32 = equals("transport.codec", CodecName.FLOAT32)

CONSTRAINTS: tuple[Constraint, ...] = (
    only_for(("spec", "transport"), {"topK": CodecName.TOPK}, "topK is for codec TopK only", selector="codec"),
    only_for(("spec", "transport", "compression"), {"level": CompressionType.ZSTD}, "level is for type Zstd only"),
)
