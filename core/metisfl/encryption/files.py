"""Decrypts the file of a version. This needs the model key, and nothing from a controller."""

from contextlib import suppress
from pathlib import Path

from metisfl.encryption import swarm
from metisfl.encryption.ckks.models import decrypt_model
from metisfl.encryption.errors import EncryptionError
from metisfl.encryption.keys import ModelKey
from metisfl.host.files import replacing
from metisfl.schemes import Scheme
from metisfl.wire.encrypted import METADATA_KEY, TENSOR, EncryptedModel, encrypted_layout, encryption_in
from metisfl.wire.layout import Buffer, Layout
from metisfl.wire.tensor_files import content, mapped, read_header


def is_encrypted(path: Path) -> bool:
    """Whether this is a safetensors file that is encrypted. Raises OSError."""
    with path.open("rb") as file, suppress(ValueError, TypeError):
        return METADATA_KEY in (read_header(file).metadata or {})
    return False


def needed_key(path: Path) -> str | None:
    """The fingerprint of the key for this file; None if it is not encrypted, or damaged. Raises OSError."""
    with path.open("rb") as file, suppress(ValueError, TypeError):
        if encrypted := encryption_in(read_header(file).metadata or {}):
            return encrypted.key_fingerprint
    return None


def decrypt_file(source: Path, target: Path, key: ModelKey, version: int | None = None) -> None:
    """Write an encrypted version as an ordinary safetensors file with all its tensors. `target` may be `source`. It is
    replaced completely or not at all. `version`: the one that it must be; by default, any.

    Raises EncryptionError and OSError.
    """
    try:
        with source.open("rb") as file:
            metadata = dict(read_header(file).metadata or {})
            tensors = mapped(file)

        encrypted = encryption_in(metadata)
        if encrypted is None:
            raise EncryptionError("it is not encrypted")
        if encrypted.key_fingerprint != key.fingerprint:
            raise EncryptionError(f"it needs the model key {encrypted.key_fingerprint}, and this is {key.fingerprint}")
        expected_layout = encrypted_layout(encrypted.scheme, encrypted.layout)
        if TENSOR not in tensors or Layout.of({TENSOR: tensors[TENSOR]}, frozen={TENSOR}) != expected_layout:
            raise EncryptionError(f"it is damaged: it should have {expected_layout.nbytes} encrypted bytes")
        decrypted_tensors = encrypted.layout.views(_decrypt_by_scheme(key, tensors.pop(TENSOR), encrypted, version))
    except (ValueError, TypeError) as error:
        raise EncryptionError(f"cannot decrypt {source}: {error}") from error

    del metadata[METADATA_KEY]
    # The controller has written the ties, so they must not replace a decrypted tensor.
    tied_tensors = {
        name: decrypted_tensors[same_as] for name, same_as in encrypted.ties.items() if name not in decrypted_tensors
    }
    tensors |= decrypted_tensors | tied_tensors
    with replacing(target) as output:
        output.writelines(piece.data for piece in content(tensors, metadata))


def _decrypt_by_scheme(key: ModelKey, stored: Buffer, encrypted: EncryptedModel, version: int | None) -> Buffer:
    if encrypted.scheme is Scheme.CKKS:
        return decrypt_model(key, stored, encrypted.layout, version)
    _, model = swarm.decrypt_version(key, stored, encrypted.layout, version)
    return model
