"""How an aggregator reaches the controller of its group, and exchanges models with it."""

import json
import tempfile
from collections.abc import Iterator
from pathlib import Path

import httpx

from metisfl.api.client import ControllerClient, read_token
from metisfl.api.transport import ControllerApiError, HttpTransport, Response
from metisfl.wire import tensor_files
from metisfl_learner.learner import Weights

TIMEOUT_SECONDS = 600.0
"""The time limit for each part of a response. The controller may first have to write a large pretrained model to its
disk."""


def group_client(connections: httpx.Client, endpoints: Path, token: Path) -> ControllerClient[Response]:
    """Return a client for the group's controller. `endpoints` and `token` are files with its addresses and its API
    token. They are read for each request, because a restarted controller may have another port, and the token may be
    replaced."""

    def address() -> str:
        try:
            return str(json.loads(endpoints.read_bytes())["http"])
        except (OSError, ValueError) as error:
            raise ControllerApiError(f"the controller has not written its address to {endpoints}") from error

    return ControllerClient(HttpTransport(connections, address), lambda: read_token(token))


def as_file(weights: Weights) -> Iterator[bytes]:
    """Return the content of a safetensors file with these tensors."""
    return (piece.tobytes() for piece in tensor_files.content(weights, {}))


def read_model(response: Response, folder: Path | None) -> Weights:
    """Return the tensors in a response, read-only. They are mapped from a temporary file in `folder`."""
    if folder is not None:
        folder.mkdir(parents=True, exist_ok=True)
    with response, tempfile.TemporaryFile(dir=folder) as file:
        file.writelines(response.chunks())
        file.flush()
        return tensor_files.mapped(file)
