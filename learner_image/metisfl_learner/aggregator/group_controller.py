"""The REST side of an aggregator's own controller, as the aggregator uses it."""

from __future__ import annotations

import json
import tempfile
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import httpx

from metisfl.api import FederationDocument
from metisfl.api.client import http_client
from metisfl.api.requests import EndRequest, RequestedRoundDocument, RoundRequest, TensorsDocument
from metisfl.wire import tensor_files
from metisfl_learner.learner import Array, Weights

TIMEOUT_SECONDS = 60.0
"""For an answer, and for each part of it."""


class GroupController:
    """All methods raise httpx.HTTPError when the controller does not answer or refuses, and OSError or ValueError while
    it has not said where it listens."""

    def __init__(self, endpoints: Path, token: Path) -> None:
        """Files with the controller's addresses, as it writes them, and with the token of its REST side."""
        self._endpoints = endpoints
        self._token = token
        self._address = ""
        self._client = httpx.Client()

    def federation(self) -> FederationDocument:
        return FederationDocument.model_validate_json(self._call("GET", "/v1/federation").content)

    def tensors(self) -> TensorsDocument:
        return TensorsDocument.model_validate_json(self._call("GET", "/v1/tensors").content)

    def requested(self) -> RequestedRoundDocument | None:
        """The round that was requested last, if any."""
        response = self._http().get("/v1/rounds/requested")
        if response.status_code == httpx.codes.NOT_FOUND:
            return None
        return RequestedRoundDocument.model_validate_json(response.raise_for_status().content)

    def request(self, asked: RoundRequest, weights: Weights) -> RequestedRoundDocument:
        """Have a round made from these weights."""
        query = asked.model_dump(mode="json", by_alias=True, exclude_none=True)
        content = (piece.tobytes() for piece in tensor_files.content(weights, {}))
        response = self._call("POST", "/v1/rounds", params=query, content=content)
        return RequestedRoundDocument.model_validate_json(response.content)

    def model(self, version: int | str, folder: Path | None) -> Mapping[str, Array]:
        """All tensors of a version, read-only, in a mapped file in `folder` that is gone with them."""
        with tempfile.TemporaryFile(dir=folder) as file:
            with self._http().stream("GET", f"/v1/models/{version}") as response:
                response.raise_for_status()
                for piece in response.iter_raw():
                    file.write(piece)
            file.flush()
            return tensor_files.mapped(file)

    def end(self, asked: EndRequest) -> None:
        """There will be no more rounds: the group's learners may end."""
        self._call("POST", "/v1/federation/end", json=asked.model_dump(by_alias=True))

    def _call(self, method: str, path: str, **request: Any) -> httpx.Response:
        response = self._http().request(method, path, **request)
        if response.is_error:
            # With the controller's own words.
            raise httpx.HTTPStatusError(
                f"{method} {path}: {_detail(response)}", request=response.request, response=response
            )
        return response

    def _http(self) -> httpx.Client:
        """For where the controller listens now."""
        address = json.loads(self._endpoints.read_text(encoding="utf-8"))["http"]
        if address != self._address:
            self._client.close()
            self._address = address
            self._client = http_client(address, self._token.read_text(), TIMEOUT_SECONDS)
        return self._client


def _detail(response: httpx.Response) -> str:
    try:
        return str(response.json()["detail"])
    except (ValueError, KeyError, TypeError):
        return f"status {response.status_code}"
