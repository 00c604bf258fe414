"""Decrypts a model that is being saved."""

import secrets
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from metisfl.encryption.errors import EncryptionError
from metisfl.encryption.keys import ModelKey


@contextmanager
def decrypting(target: Path, key: ModelKey | None, version: int | None) -> Iterator[Path]:
    """Yield the path to which a downloaded version is saved, and decrypt it into `target` when the block ends.

    With a key, every version but the first must be encrypted with it, and `target` is replaced only by a readable
    model. `version`: None if it is not known.

    Raises EncryptionError and OSError.
    """
    if key is None or version == 0:
        yield target
        return
    from metisfl.encryption.files import decrypt_file  # It imports NumPy, which would delay the start of each run.

    encrypted_file = target.with_name(f".{target.name}.{secrets.token_hex(4)}")
    try:
        yield encrypted_file
        decrypt_file(encrypted_file, target, key, version)
    except EncryptionError as error:
        # The temporary file's name means nothing to users.
        what = "the model" if version is None else f"version {version}"
        raise EncryptionError(f"cannot decrypt {what}: {error.__cause__}") from error
    finally:
        encrypted_file.unlink(missing_ok=True)
