"""The messages between a program and the child process that runs a model's code.

The program sends pickled requests. The child answers in JSON, because confined code is not trusted. It answers each
request with any number of messages, of which the last is "end" or "error". Both pipes are unbuffered, so that a fork of
the program inherits neither a half-written message nor the lock of a buffer.
"""

import base64
import copyreg
import io
import pickle
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import IO, Any

import numpy as np

from metisfl_driver.prediction.given_data import GivenData
from metisfl_driver.prediction.library_settings import LibrarySettings
from metisfl_driver.prediction.models import Batch, ModelRequest, Scoring

_LENGTH_BYTES = 8
_CHUNK_BYTES = 1 << 16


@dataclass(frozen=True)
class Load:
    """Asks the child to load a model. It answers with the message "model"."""

    request: ModelRequest
    folder: Path
    """The working folder of the program."""

    environment: Mapping[str, str] | None
    """The variables of the program. Confined code does not get them."""

    libraries: LibrarySettings | None = None
    """The program's settings of libraries. Neither confined code nor another environment's Python gets them."""


@dataclass(frozen=True)
class Predict:
    """Asks for the predictions of the loaded model. The child answers with messages "batch"."""

    data: GivenData
    labelled: bool
    scoring: Scoring | None = None


@dataclass(frozen=True)
class Unload:
    """Asks the child to forget the model and its code."""


def pickled(request: object) -> bytes:
    """Pickle a request so that the Python of a site's environment can read it, even if that has another version."""
    buffer = io.BytesIO()
    pickler = pickle.Pickler(buffer)
    # The class of paths is in another module in Python 3.13.
    pickler.dispatch_table = {**copyreg.dispatch_table, type(Path()): lambda path: (_path, (str(path),))}
    pickler.dump(request)
    return buffer.getvalue()


def _path(text: str) -> Path:
    return Path(text)


def send(pipe: IO[bytes], message: bytes) -> None:
    """Write a message to an unbuffered pipe. Raises OSError."""
    unsent = memoryview(len(message).to_bytes(_LENGTH_BYTES) + message)
    while unsent:
        unsent = unsent[pipe.write(unsent) :]


def receive(pipe: IO[bytes]) -> bytearray:
    """Read the next message from an unbuffered pipe. Raises EOFError."""
    return _read(pipe, int.from_bytes(_read(pipe, _LENGTH_BYTES)))


def _read(pipe: IO[bytes], size: int) -> bytearray:
    content = bytearray()
    while len(content) < size:
        if not (chunk := pipe.read(min(size - len(content), _CHUNK_BYTES))):
            raise EOFError
        content += chunk
    return content


def take_text(file: IO[bytes]) -> str:
    """Empty an unbuffered file to which an output stream appends, and return what it held."""
    file.seek(0)
    if text := file.read():
        file.truncate(0)
    return text.decode(errors="replace")


def encode_batch(batch: Batch) -> dict[str, Any]:
    if batch.outputs.dtype == object:
        return {"identifiers": batch.identifiers, "texts": batch.outputs.tolist()}
    return {
        "identifiers": batch.identifiers,
        "outputs": base64.b64encode(batch.outputs.tobytes()).decode(),
        "isFloat32": batch.outputs.dtype == np.float32,
        "shape": batch.outputs.shape,
        "targets": None if batch.targets is None else batch.targets.tolist(),
        "shuffled": batch.shuffled,
    }


def decode_batch(fields: Mapping[str, Any]) -> Batch:
    if "texts" in fields:
        return Batch(fields["identifiers"], np.array(list(map(str, fields["texts"])), object))
    outputs = np.frombuffer(base64.b64decode(fields["outputs"]), "float32" if fields["isFloat32"] else "float64")
    targets = None if fields["targets"] is None else np.array(fields["targets"])
    return Batch(fields["identifiers"], outputs.reshape(fields["shape"]), targets, shuffled=fields.get("shuffled", ""))
