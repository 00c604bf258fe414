"""Stores the last request of an aggregator in the state directory, so that a restarted controller can continue."""

from pathlib import Path

from pydantic import BaseModel, ConfigDict, ValidationError

from metisfl.api.requests import RoundRequest
from metisfl.host.files import write_text

_FILE = "request.json"


class StoredRequest(BaseModel):
    """An aggregator's request, which is written before its model is committed as `base_version`. `deadline_at` is in
    seconds since the epoch."""

    model_config = ConfigDict(frozen=True)

    request: RoundRequest
    deadline_at: float
    base_version: int


def write_request(directory: Path, request: StoredRequest) -> None:
    """Store the request in place of an earlier one. Raises OSError."""
    write_text(directory / _FILE, request.model_dump_json())


def read_request(directory: Path, newest: int | None) -> StoredRequest | None:
    """Return the stored request, or None if there is none or its model was not committed. `newest` is the newest
    version. Raises OSError."""
    try:
        request = StoredRequest.model_validate_json((directory / _FILE).read_bytes())
    except FileNotFoundError, ValidationError:
        # The aggregator will repeat the request.
        return None
    return request if newest is not None and request.base_version <= newest else None


def forget_request(directory: Path) -> None:
    """Remove the stored request, so that the group trains again if it is repeated. Raises OSError."""
    (directory / _FILE).unlink(missing_ok=True)
