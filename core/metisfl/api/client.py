"""The client of a controller's REST API, for local runs, cluster commands, the operator and aggregators."""

import json
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, replace
from http import HTTPStatus
from pathlib import Path
from typing import Literal

from pydantic import TypeAdapter, ValidationError

from metisfl.api import ActivityDocument, EvaluationDocument, FederationDocument, ModelDocument, RoundDocument
from metisfl.api.access import token_headers
from metisfl.api.analyses import AnalysesDocument
from metisfl.api.changes import EndingDocument
from metisfl.api.documents import MAX_ACTIVITIES
from metisfl.api.pods import PodsReport
from metisfl.api.requests import EndRequest, RequestedRoundDocument, RoundRequest, TensorsDocument
from metisfl.api.statistics import StatisticsDocument
from metisfl.api.transport import ControllerApiError, HttpRequest, Response, StatusError
from metisfl.host.downloads import SHA256_HEADER, save
from metisfl.host.progress import Progress, reported, unreported

type Version = int | Literal["best", "result"]

_JSON = {"Content-Type": "application/json"}


class DocumentError(ControllerApiError):
    """The response is not the expected document."""


def read_token(file: Path) -> str:
    """The API token in a file. Raises ControllerApiError."""
    try:
        return file.read_text(encoding="utf-8-sig").strip()
    except (OSError, ValueError) as error:
        raise ControllerApiError(f"the API token cannot be read from {file}: {error}") from error


@dataclass(frozen=True)
class ControllerClient[R: Response]:
    """A client of one controller. All methods raise the errors of `transport`, and those that return documents also
    raise DocumentError."""

    transport: Callable[[HttpRequest], R]
    token: Callable[[], str | None]
    """Returns the API token. It is called for each request, because the token can change while a controller runs."""

    # ---- status and history

    def federation(self) -> FederationDocument:
        return self._read(HttpRequest("GET", "/v1/federation"), FederationDocument)

    def rounds(self, after: int, limit: int) -> list[RoundDocument]:
        """Rounds with numbers above `after`, oldest first, at most `limit`."""
        return self._read(HttpRequest("GET", "/v1/rounds", {"after": after, "limit": limit}), list[RoundDocument])

    def evaluations(self, since: int, limit: int) -> list[EvaluationDocument]:
        """Metrics of each learner, for at most `limit` versions from `since` on."""
        return self._read(
            HttpRequest("GET", "/v1/evaluations", {"since": since, "limit": limit}), list[EvaluationDocument]
        )

    def activities(self) -> list[ActivityDocument]:
        """The learners' most recent activities, with each learner's oldest first."""
        return self._read(HttpRequest("GET", "/v1/activities", {"limit": MAX_ACTIVITIES}), list[ActivityDocument])

    def statistics(self) -> StatisticsDocument:
        """The statistics of `spec.table`. Raises StatusError if there are none."""
        return self._read(HttpRequest("GET", "/v1/statistics"), StatisticsDocument)

    def analyses(self) -> AnalysesDocument:
        """The results so far. Raises StatusError without `spec.analyses`."""
        return self._read(HttpRequest("GET", "/v1/analyses"), AnalysesDocument)

    def open_events(self, last_id: str) -> R:
        """Open the stream of server-sent events. It resumes after the event `last_id`, unless that is empty."""
        headers = {"Last-Event-ID": last_id} if last_id else {}
        return self._open(HttpRequest("GET", "/v1/events", headers=headers))

    # ---- models

    def models(self) -> list[ModelDocument]:
        return self._read(HttpRequest("GET", "/v1/models"), list[ModelDocument])

    def open_model(self, version: Version | None = None, *, sent_only: bool = False, model: str | None = None) -> R:
        """Request a model version as a safetensors file, and return the open response.

        The default is the final version, or the newest one if there is none yet. Set `sent_only` if only the tensors
        that are sent in every round are needed. `model` chooses among the version's named models.
        """
        name = "latest" if version is None else version
        query = {"sentOnly": "true"} if sent_only else {}
        if model is not None:
            query["model"] = model
        return self._open(HttpRequest("GET", f"/v1/models/{name}", query))

    def save_model(
        self, target: Path, version: Version | None = None, model: str | None = None, progress: Progress = unreported
    ) -> int:
        """Save a version as a file, and verify it. Returns its size in bytes. Also raises DownloadError and OSError."""
        with self.open_model(version, model=model) as response:
            total = int(response.headers.get("Content-Length") or 0)
            chunks = reported(response.chunks(), "saving the model", total, progress)
            return save(chunks, target, response.headers.get(SHA256_HEADER))

    def open_archive(self) -> R:
        return self._open(HttpRequest("GET", "/v1/archive"))

    # ---- for local runs

    def pause(self, paused: bool) -> None:
        """Pause the federation so that it begins no further round, or resume it if `paused` is false."""
        self._send(HttpRequest("POST", "/v1/pause" if paused else "/v1/resume"))

    def report_ending(self, ending: EndingDocument) -> None:
        """Tell the open web pages how the run ends. This is their last event."""
        self._send_json("PUT", "/v1/ending", ending.model_dump(by_alias=True))

    # ---- for the operator

    def announce(self, instances: Mapping[str, str]) -> None:
        """Tell the controller which learner pods exist: UID by learner."""
        self._send_json("PUT", "/v1/instances", dict(instances))

    def report_pods(self, report: PodsReport) -> None:
        """Tell the controller which learners fail, and why pods do not run."""
        self._send_json("PUT", "/v1/pods", report.model_dump(by_alias=True))

    # ---- for aggregators, see `metisfl.api.requests`

    def tensors(self) -> TensorsDocument:
        return self._read(HttpRequest("GET", "/v1/tensors"), TensorsDocument)

    def replace_frozen(self, tensors: Iterable[bytes]) -> None:
        """Replace the group's frozen tensors by those in a safetensors file."""
        self._send(HttpRequest("PUT", "/v1/tensors/frozen", body=tensors))

    def requested_round(self) -> RequestedRoundDocument | None:
        """The round that was requested last, if any."""
        try:
            return self._read(HttpRequest("GET", "/v1/rounds/requested"), RequestedRoundDocument)
        except StatusError as error:
            if error.status == HTTPStatus.NOT_FOUND:
                return None
            raise

    def request_round(self, request: RoundRequest, model: Iterable[bytes]) -> RequestedRoundDocument:
        """Start a round from `model`, a safetensors file."""
        query = request.model_dump(mode="json", by_alias=True, exclude_none=True)
        return self._read(HttpRequest("POST", "/v1/rounds", query, body=model), RequestedRoundDocument)

    def sum(self, question: str) -> bytes:
        """The group's sum for a question in JSON (`metisfl.wire.sums`); empty while it is being collected."""
        return self._send(HttpRequest("POST", "/v1/sums", headers=_JSON, body=question.encode()))

    def sum_of_analysis(self, question: str) -> bytes:
        """The group's sum for a question of `metisfl_analyses.sums`; empty while it is being collected."""
        return self._send(HttpRequest("POST", "/v1/analyses/sums", headers=_JSON, body=question.encode()))

    def replace_statistics(self, statistics: str) -> None:
        """Give the group the federation's statistics, in JSON."""
        self._send(HttpRequest("PUT", "/v1/statistics", headers=_JSON, body=statistics.encode()))

    def end(self, request: EndRequest) -> None:
        """End a group's federation, so that its learners exit."""
        self._send_json("POST", "/v1/federation/end", request.model_dump(by_alias=True))

    def _open(self, request: HttpRequest) -> R:
        """Send a request with the API token, and return the response without reading its body."""
        headers = {**request.headers, **token_headers(self.token())}
        return self.transport(replace(request, headers=headers))

    def _send(self, request: HttpRequest) -> bytes:
        """Send a request, and return the whole body of the response."""
        with self._open(request) as response:
            return b"".join(response.chunks())

    def _send_json(self, method: str, path: str, document: object) -> None:
        body = json.dumps(document).encode()
        self._send(HttpRequest(method, path, headers=_JSON, body=body))

    def _read[T](self, request: HttpRequest, kind: type[T]) -> T:
        """Send a request, and parse the JSON response as the type `kind`. Raises DocumentError if that fails."""
        try:
            return TypeAdapter(kind).validate_json(self._send(request))
        except ValidationError as error:
            first_error = error.errors()[0]
            problem = ": ".join([*map(str, first_error["loc"]), first_error["msg"]])
            raise DocumentError(f"{request.method} {request.path}: not the expected document: {problem}") from error
