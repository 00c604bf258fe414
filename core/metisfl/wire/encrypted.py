"""The form of encrypted models, as far as it is known without the key.

An encrypted update or version is a sequence of bytes whose length follows from the scheme and the model's layout. It is
transferred and stored as a model with one tensor of bytes. The metadata of its file says which model that stands for.
"""

import json
from collections.abc import Callable, Mapping
from dataclasses import astuple, dataclass, field

from metisfl.arithmetic import ceil_div
from metisfl.schemes import Scheme
from metisfl.wire.ckks import CHECKSUM_BYTES, ckks_bytes
from metisfl.wire.layout import Layout, TensorSpec

TENSOR = "metisfl.encrypted"
METADATA_KEY = "metisfl.encryption"

# Swarm: a salt, the label as one record, and the model in further records. Each record ends with a tag.
SALT_BYTES = 32
LABEL_BYTES = 1024
RECORD_BYTES = 1 << 20
TAG_BYTES = 16


def _swarm_bytes(model: Layout) -> int:
    records = 1 + ceil_div(model.nbytes, RECORD_BYTES)
    return SALT_BYTES + LABEL_BYTES + model.nbytes + records * TAG_BYTES


_SIZES: Mapping[Scheme, Callable[[Layout], int]] = {Scheme.SWARM: _swarm_bytes, Scheme.CKKS: ckks_bytes}


def encrypted_layout(scheme: Scheme, model: Layout) -> Layout:
    """The layout of an encrypted version of this model."""
    return _layout_of_bytes(_SIZES[scheme](model))


def update_layout(scheme: Scheme, model: Layout) -> Layout:
    """The layout of an encrypted update of this model."""
    checksum_bytes = CHECKSUM_BYTES if scheme is Scheme.CKKS else 0
    return _layout_of_bytes(_SIZES[scheme](model) + checksum_bytes)


def _layout_of_bytes(count: int) -> Layout:
    return Layout((TensorSpec(TENSOR, "uint8", (count,), trainable=False),))


@dataclass(frozen=True)
class EncryptedModel:
    """Describes the encrypted tensor of a file: its scheme, its key, and the layout of the model that it holds.

    `ties` maps additional names to tensors of `layout`.
    """

    scheme: Scheme
    key_fingerprint: str
    layout: Layout
    ties: Mapping[str, str] = field(default_factory=dict)

    @property
    def metadata(self) -> dict[str, str]:
        document = {
            "scheme": self.scheme,
            "keyFingerprint": self.key_fingerprint,
            "tensors": [astuple(tensor) for tensor in self.layout.tensors],
            "ties": dict(sorted(self.ties.items())),
        }
        return {METADATA_KEY: json.dumps(document, separators=(",", ":"))}


def encryption_in(metadata: Mapping[str, str]) -> EncryptedModel | None:
    """How the file with this metadata is encrypted; None if it is not. Raises ValueError for damaged metadata."""
    if METADATA_KEY not in metadata:
        return None
    try:
        document = json.loads(metadata[METADATA_KEY])
        tensors = (TensorSpec(name, dtype, tuple(shape), flag) for name, dtype, shape, flag in document["tensors"])
        layout = Layout(tuple(tensors))
        ties = dict(document["ties"])
        unknown = set(ties.values()) - {tensor.name for tensor in layout.tensors}
        if unknown:
            raise KeyError(min(unknown))
        return EncryptedModel(Scheme.of_encryption(document["scheme"]), str(document["keyFingerprint"]), layout, ties)
    except (KeyError, TypeError, ValueError) as error:
        raise ValueError(f"the description of its encryption is damaged, or of a newer release: {error}") from error


def require_clear(metadata: Mapping[str, str], what: str) -> None:
    """Raise ValueError if the file with this metadata is encrypted. `what`: names it in the message."""
    if METADATA_KEY in metadata:
        raise ValueError(f"{what} is encrypted: `metisfl model decrypt` opens it with the federation's model key")
