"""Finds the files of a model that is one safetensors file, or a folder as Hugging Face's `save_pretrained` writes it.

A large model's folder has several files, its *shards*, and an index that names them. Links are never resolved, because
in Hugging Face's cache they lead to files without these names.
"""

import hashlib
import json
from collections.abc import Iterable
from contextlib import ExitStack
from pathlib import Path
from typing import BinaryIO

SINGLE_FILE = "model.safetensors"
INDEX_SUFFIX = ".safetensors.index.json"
INDEX_FILE = "model" + INDEX_SUFFIX

_MAX_INDEX_BYTES = 64 << 20
_HASHED_BYTES = 1 << 20


def entry_file(path: Path) -> Path:
    """Return a folder's only model file or else its index, and any other path as it is. Raises ValueError."""
    if not path.is_dir():
        return path
    for name in (SINGLE_FILE, INDEX_FILE):  # Transformers looks in this order too.
        if (path / name).is_file():
            return path / name
    raise ValueError(
        f"the folder {path} has neither {SINGLE_FILE} nor {INDEX_FILE}; load the model, and write it with "
        "save_pretrained"
    )


def is_index(name: str) -> bool:
    return name.endswith(INDEX_SUFFIX)


def shard_files(entry: Path) -> list[Path]:
    """Return the files with the tensors of the model whose `entry_file` this is. Raises OSError and ValueError."""
    if not is_index(entry.name):
        return [entry]
    with entry.open("rb") as index:
        files = [entry.with_name(name) for name in shard_names(index)]
    for file in files:
        if not file.is_file():
            raise ValueError(f"{entry.name} names {file}, which does not exist; download or copy the whole model")
    return files


def shard_names(index: BinaryIO) -> list[str]:
    """Return the names of the files in an index, sorted. Raises ValueError."""
    index.seek(0)
    try:
        names = sorted(set(json.loads(index.read(_MAX_INDEX_BYTES))["weight_map"].values()))
        are_beside = all(Path(name).name == name and name.endswith(".safetensors") for name in names)
    except (ValueError, KeyError, TypeError, AttributeError, RecursionError) as error:
        raise ValueError("the index is no JSON object with a weight_map, as save_pretrained writes it") from error
    if not (names and are_beside):
        raise ValueError("the index's weight_map must name safetensors files in its own folder")
    return names


def joint_sha256(files: Iterable[BinaryIO]) -> str:
    """Return the SHA-256 of the files' contents, one after the other. Raises OSError."""
    digest = hashlib.sha256()
    for file in files:
        file.seek(0)
        while content := file.read(_HASHED_BYTES):
            digest.update(content)
    return digest.hexdigest()


def model_sha256(entry: Path) -> str:
    """Return the value of `initialModel.sha256` for a model's `entry_file`. Raises OSError and ValueError."""
    with ExitStack() as stack:
        return joint_sha256(stack.enter_context(file.open("rb")) for file in shard_files(entry))


def all_files(entry: Path) -> list[Path]:
    """Return the files that a copy of the model needs, with its `entry_file` last. Raises OSError and ValueError."""
    return [*shard_files(entry), entry] if is_index(entry.name) else [entry]
