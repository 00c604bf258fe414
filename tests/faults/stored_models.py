"""Reads the file of a version for an oracle. Only decryption is left to the product."""

import tempfile
from pathlib import Path
from typing import Any

from safetensors.numpy import load_file

from metisfl.encryption.files import decrypt_file
from metisfl.encryption.keys import ModelKey


def load_version(file: Path, version: int, key_file: Path | None) -> dict[str, Any]:
    """With a key, every version but the first must be encrypted."""
    if key_file is None or version == 0:
        return load_file(file)
    with tempfile.TemporaryDirectory() as folder:
        decrypt_file(file, Path(folder) / file.name, ModelKey.read(key_file))
        return load_file(Path(folder) / file.name)
