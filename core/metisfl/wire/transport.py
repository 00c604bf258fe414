"""The codec and compression that learner and controller agree on in Join."""

from dataclasses import dataclass, replace

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.proto.v1 import model_pb2
from metisfl.schemes import Scheme
from metisfl.wire.codecs import Codec, CodecError, Encoding
from metisfl.wire.compression import Compression, Zstd
from metisfl.wire.control_variates import control_layout
from metisfl.wire.encrypted import encrypted_layout, update_layout
from metisfl.wire.layout import Layout
from metisfl.wire.masked import is_quantised, masked_sections
from metisfl.wire.sections import Sections


@dataclass(frozen=True)
class Transport:
    """How models and updates are encoded between a learner and its controller."""

    codec: Codec = Codec.FLOAT32
    fraction: float = 0.1
    """The fraction of the values that codec TopK keeps."""
    compression: Compression = Compression.NONE
    level: int = 3
    """The level of Zstandard."""
    updates: bool = False
    """Whether learners send differences to the received model. They always do with codecs that are not lossless."""
    control: bool = False
    """Whether control variates are sent with models."""
    clip_norm: float = 0.0
    """The L2 norm to which learners limit masked updates, because the controller cannot; 0 for no limit."""
    scheme: Scheme = Scheme.CLEAR
    packs: bool = False
    """Whether masked updates are packed into 16 bits, so that the codec only applies to downloads. It follows from the
    scheme and the codec, except in simulations, which leave out the masks."""

    def __post_init__(self) -> None:
        if not self.codec.lossless or self.scheme.facts.masked:
            object.__setattr__(self, "updates", True)
        if not self.codec.lossless and self.scheme.facts.masked:
            object.__setattr__(self, "packs", True)

    @classmethod
    def of(cls, terms: pb.JoinResponse) -> Transport:
        """The transport that a controller's response to Join requires. Raises CodecError if this release does not
        support it."""
        known = {compression.number: compression for compression in Compression}
        if terms.compression not in known:
            raise CodecError(f"compression {terms.compression} is unknown; known: {', '.join(known.values())}")
        codec = Codec.of(terms.codec)
        fraction = terms.topk_fraction if codec is Codec.TOPK else cls.fraction
        if not 0 < fraction <= 1:
            raise CodecError(f"TopK keeps a fraction above 0 and up to 1, not {fraction}")
        return cls(
            codec=codec,
            fraction=fraction,
            compression=known[terms.compression],
            level=terms.compression_level,
            # Set this whenever the terms ask for masks. Terms that also ask for encryption are then refused, because
            # learners do not encrypt differences.
            updates=terms.updates or terms.HasField("secure_aggregation"),
            control=terms.control,
            clip_norm=terms.secure_aggregation.clip_norm,
            scheme=_scheme(terms),
        )

    def tell(self, terms: pb.JoinResponse) -> None:
        """Write this transport to the response to a Join."""
        terms.codec = self.codec.number
        terms.compression = self.compression.number
        terms.updates = self.updates
        terms.control = self.control
        if self.codec is Codec.TOPK:
            terms.topk_fraction = self.fraction
        if self.compression is Compression.ZSTD:
            terms.compression_level = self.level

    def of_version(self, version: int) -> Transport:
        """The transport for one version. Version 0 contains no training, and is never encrypted."""
        if self.scheme.facts.encrypted and not version:
            return replace(self, scheme=Scheme.CLEAR)
        return self

    def stored(self, layout: Layout) -> Layout:
        """The layout of a version as the controller has it."""
        return encrypted_layout(self.scheme, layout) if self.scheme.facts.encrypted else layout

    def download(self, layout: Layout) -> Encoding:
        """The encoding of global models in downloads."""
        return Encoding(self.stored(layout), self.codec.for_downloads)

    def upload(self, layout: Layout) -> Encoding:
        """The encoding of training results, before masking or encryption."""
        codec = Codec.FLOAT32 if self.packs else self.codec
        return Encoding(layout, codec, self.fraction, self.updates)

    def download_sections(self, layout: Layout) -> Sections:
        """The sections of a download. Raises LayoutError if the model cannot have control variates."""
        return Sections.of(self.download(layout), self._control(layout))

    @property
    def holds(self) -> bool:
        """Whether learners train on a held model (`metisfl.wire.held`) instead of the version."""
        return self.codec is Codec.INT4

    def upload_sections(self, layout: Layout) -> Sections:
        """The sections of an upload that is not packed. Raises LayoutError as `download_sections` does."""
        if self.scheme.facts.masked:
            return masked_sections(layout)
        sent = update_layout(self.scheme, layout) if self.scheme.facts.encrypted else layout
        return Sections.of(self.upload(sent), self._control(layout))

    def upload_bytes(self, layout: Layout) -> int:
        """The usual size of an upload, which is packed if it may be."""
        nbytes = sum(self.upload_sections(layout).sizes)
        if self.packs:
            # Each packed value takes two bytes instead of four.
            nbytes -= 2 * sum(segment.elements for segment in layout.segments if is_quantised(segment))
        return nbytes

    def _control(self, layout: Layout) -> Encoding | None:
        return Encoding(control_layout(layout), Codec.FLOAT32) if self.control else None

    @property
    def packer(self) -> Zstd | None:
        return Zstd(self.level) if self.compression is Compression.ZSTD else None


def _scheme(terms: pb.JoinResponse) -> Scheme:
    if not terms.HasField("encryption"):
        return Scheme.MASKS if terms.HasField("secure_aggregation") else Scheme.CLEAR
    try:
        return Scheme.of_encryption(terms.encryption.scheme)
    except ValueError as error:
        raise CodecError(str(error)) from None


LOSSLESS = Transport()
"""Float32 without compression, the default."""


def supported_codecs() -> list[model_pb2.Codec.ValueType]:
    """The codecs of this release, for a learner's Join."""
    return [codec.number for codec in Codec]


def supported_compressions() -> list[model_pb2.Compression.ValueType]:
    """The compressions of this release, for a learner's Join."""
    return [compression.number for compression in Compression if compression is not Compression.NONE]
