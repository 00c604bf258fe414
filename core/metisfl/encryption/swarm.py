"""Authenticated encryption of a swarm's updates and versions.

    salt | label | record | record | …

Each object has its own AES-256-GCM key, derived from the model key and the random salt. The label and each MiB of the
model's flat buffer are encrypted as one record, with the record's number as nonce and the digest of the model's layout
as associated data. The layout determines the length. So records cannot be changed, reordered, dropped or taken from
another object, and the label, which says what the object is, cannot be separated from the values.

An object is bound to its federation and round. An update also names its task, its weight, and the digest of the model
that it was trained from.
"""

import json
import secrets
from collections.abc import Iterator
from dataclasses import asdict, dataclass

import numpy as np
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from metisfl.encryption.errors import EncryptionError
from metisfl.encryption.keys import ModelKey
from metisfl.schemes import Scheme
from metisfl.wire.encrypted import LABEL_BYTES, RECORD_BYTES, SALT_BYTES, TAG_BYTES, encrypted_layout
from metisfl.wire.layout import Buffer, Layout


@dataclass(frozen=True)
class Label:
    """What an encrypted object is. The last three fields are only set for updates."""

    federation_uid: str
    version: int
    """The number of the version that this object is or, for an update, that it is meant for."""
    task_id: str = ""
    weight: float = 0.0
    base: str = ""
    """Digest of the model that it was trained from."""

    @property
    def is_update(self) -> bool:
        return bool(self.task_id)


def encrypt(key: ModelKey, label: Label, model: Buffer, layout: Layout) -> Buffer:
    """Encrypt a flat buffer with this layout. The result differs in each call. Raises EncryptionError."""
    label_bytes = json.dumps(asdict(label)).encode().ljust(LABEL_BYTES)
    if len(label_bytes) > LABEL_BYTES:
        raise EncryptionError(f"the ids of the federation and the task take more than {LABEL_BYTES} bytes")

    content = encrypted_layout(Scheme.SWARM, layout).allocate()
    content.data[:SALT_BYTES] = secrets.token_bytes(SALT_BYTES)
    cipher = _cipher(key, content)
    associated_data = layout.digest.encode()
    for nonce, clear, encrypted in _records(np.frombuffer(label_bytes, np.uint8), model[: layout.nbytes], content):
        encrypted.data[:] = cipher.encrypt(nonce, clear.data, associated_data)
    return content


def decrypt(key: ModelKey, content: Buffer, layout: Layout) -> tuple[Label, Buffer]:
    """Decrypt an object to its label, and its model as a flat buffer. Raises EncryptionError."""
    expected_bytes = encrypted_layout(Scheme.SWARM, layout).nbytes
    if content.size != expected_bytes:
        raise EncryptionError(f"it has {content.size} bytes instead of {expected_bytes}")

    label_bytes = np.zeros(LABEL_BYTES, np.uint8)
    model = layout.allocate()
    cipher = _cipher(key, content)
    associated_data = layout.digest.encode()
    for nonce, clear, encrypted in _records(label_bytes, model, content):
        try:
            clear.data[:] = cipher.decrypt(nonce, encrypted.data, associated_data)
        except InvalidTag:
            if clear is label_bytes:
                raise EncryptionError("it is damaged, or was encrypted with another key or for another model") from None
            raise EncryptionError(f"its block {int.from_bytes(nonce)} is damaged") from None
    return Label(**json.loads(label_bytes.tobytes())), model


def decrypt_version(key: ModelKey, content: Buffer, layout: Layout, version: int | None) -> tuple[Label, Buffer]:
    """Decrypt a version to its label and its model.

    Raises EncryptionError if the content is damaged, is an update, or has another number than `version`. With None, any
    number is accepted.
    """
    label, model = decrypt(key, content, layout)
    if label.is_update:
        raise EncryptionError("it is one learner's update, and not a version")
    if version not in (None, label.version):
        raise EncryptionError(f"it was merged as version {label.version}")
    return label, model


def _cipher(key: ModelKey, content: Buffer) -> AESGCM:
    """Return the cipher of an encrypted object, whose key depends on the salt at the start of `content`."""
    return AESGCM(key.derive("swarm", salt=content[:SALT_BYTES].tobytes()))


def _records(label: Buffer, model: Buffer, content: Buffer) -> Iterator[tuple[bytes, Buffer, Buffer]]:
    """The nonce of each record, with views of its clear and its encrypted bytes."""
    parts = [label, *(model[offset : offset + RECORD_BYTES] for offset in range(0, model.size, RECORD_BYTES))]
    start = SALT_BYTES
    for number, part in enumerate(parts):
        stop = start + part.size + TAG_BYTES
        yield number.to_bytes(12), part, content[start:stop]
        start = stop
