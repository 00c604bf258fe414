"""A run on an MLflow server as a `Tracker`, through the REST API. MLflow's client would add 18 packages."""

from __future__ import annotations

import re
import ssl
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from http import HTTPStatus
from typing import Any

import httpx

from metisfl.api import BestVersion, FederationState
from metisfl.federation.guarantee import guarantee_text
from metisfl.spec import FederationSpec
from metisfl.spec.flat import flat_fields, shown_value
from metisfl.spec.tracking import MlflowSpec
from metisfl_controller.state.records import Outcome
from metisfl_controller.tracking.mlflow_access import CREDENTIALS, client_for
from metisfl_controller.tracking.tracker import Point, TrackingError

UID_TAG = "metisfl.uid"
_BATCH_SIZES = {"metrics": 1000, "params": 100, "tags": 100}
"""The most entries of each kind that the server takes in one request."""
_HISTORY_PAGE = 10_000
_RUNS_PAGE = 100
_MAX_KEY = 200
_MAX_VALUE = 500

_HINTS: Mapping[int, str] = {
    HTTPStatus.UNAUTHORIZED: f"set {CREDENTIALS}",
    HTTPStatus.FORBIDDEN: "check the credentials, and that the server's --allowed-hosts has the host of the URL",
}


class _NotFoundError(TrackingError):
    """The server has no such object."""


class Mlflow:
    """Sends a federation's history to the MLflow run that is tagged with its `uid`.

    `environment` has MLflow's variables and the proxy variables.
    """

    def __init__(self, spec: MlflowSpec, name: str, uid: str, environment: Mapping[str, str]) -> None:
        self._url = spec.url.rstrip("/")
        self._experiment = spec.experiment or name
        self._name = name
        self._uid = uid
        self._run_id = ""
        self._environment = environment
        self._client: httpx.AsyncClient | None = None

    async def open(self, spec: FederationSpec, started_at: float | None) -> set[tuple[str, int]]:
        """Find or create the run, log the spec, and return the name and step of each point that the run has."""
        run = await self._find_or_create_run(await self._experiment_id(), started_at or time.time())
        self._run_id = run["info"]["run_id"]
        data = run.get("data", {})
        if run["info"].get("lifecycle_stage") == "deleted":
            raise TrackingError(
                f"the run {self._run_id} at {self._url} was deleted: restore it, or remove spec.tracking"
            )

        logged_parameters = {entry["key"]: entry.get("value", "") for entry in data.get("params", [])}
        await self._log_spec(spec, logged_parameters)

        return {
            (entry["key"], step) for entry in data.get("metrics", []) async for step in self._logged_steps(entry["key"])
        }

    async def write(self, points: Sequence[Point]) -> None:
        # The server stores equal points once, so a request that was under way during a restart does no harm.
        metrics = [
            {"key": point.key, "value": point.value, "step": point.step, "timestamp": int(1000 * point.time)}
            for point in points
        ]
        await self._log_in_batches("metrics", metrics)

    async def end(self, outcome: Outcome, best: BestVersion | None) -> None:
        tags = {
            "metisfl.reason": outcome.reason,
            "metisfl.publishedVersion": outcome.published_version,
            "metisfl.bestVersion": best and best.version,
        }
        await self._log_in_batches(
            "tags", _key_value_list({key: str(value) for key, value in tags.items() if value is not None})
        )
        status = "FINISHED" if outcome.state == FederationState.COMPLETE else "FAILED"
        await self._post("runs/update", run_id=self._run_id, status=status, end_time=int(1000 * outcome.completed_at))

    async def close(self) -> None:
        if self._client is not None:
            await self._client.aclose()

    async def _experiment_id(self) -> str:
        """Return the id of the experiment, which is created if necessary. Raises TrackingError if it was deleted."""
        try:
            experiment = (await self._get("experiments/get-by-name", experiment_name=self._experiment))["experiment"]
        except _NotFoundError:
            experiment = await self._post("experiments/create", name=self._experiment)
        if experiment.get("lifecycle_stage") == "deleted":
            raise TrackingError(f"the experiment '{self._experiment}' was deleted: restore it, or choose another one")
        return str(experiment["experiment_id"])

    async def _find_or_create_run(self, experiment: str, started_at: float) -> Any:
        """Return the federation's run. It is searched first, because the server creates a run for every request, also
        if its answer is lost."""
        search = {
            "experiment_ids": [experiment],
            "filter": f"tags.`{UID_TAG}` = '{self._uid}'",
            "run_view_type": "ALL",
            "order_by": ["attributes.start_time ASC"],
            "max_results": _RUNS_PAGE,
        }
        # Some servers, such as GitLab, ignore the filter and return all runs of the experiment.
        async for page in self._pages(self._post, "runs/search", search):
            for candidate in page.get("runs", []):
                tags = {tag.get("key"): tag.get("value") for tag in candidate.get("data", {}).get("tags", [])}
                if tags.get(UID_TAG) == self._uid:
                    return candidate

        new_run = {
            "run_name": self._name,
            "start_time": int(1000 * started_at),
            "tags": _key_value_list({UID_TAG: self._uid}),
        }
        return (await self._post("runs/create", experiment_id=experiment, **new_run))["run"]

    async def _log_spec(self, spec: FederationSpec, logged: Mapping[str, str]) -> None:
        """Log the spec's fields as parameters of the run. `logged` are the parameters that the run already has.

        MLflow cannot change a parameter, so a field that has another value by now is logged as a tag.
        """
        fields = {
            _parameter_key(path): shown_value(path, value)[:_MAX_VALUE] for path, value in flat_fields(spec).items()
        }
        new_fields = {key: value for key, value in fields.items() if key not in logged}
        await self._log_in_batches("params", _key_value_list(new_fields))

        changed_fields = {key: value for key, value in fields.items() if key in logged and logged[key] != value}
        tags = {f"metisfl.changed.{key}": value for key, value in changed_fields.items()}
        if guarantee := guarantee_text(spec):
            tags["metisfl.privacy"] = guarantee
        await self._log_in_batches("tags", _key_value_list(tags))

    async def _logged_steps(self, key: str) -> AsyncIterator[int]:
        query = {"run_id": self._run_id, "metric_key": key, "max_results": _HISTORY_PAGE}
        async for page in self._pages(self._get, "metrics/get-history", query):
            for metric in page.get("metrics", []):
                yield int(metric.get("step", 0))

    async def _pages(
        self, request: Callable[..., Awaitable[Any]], path: str, query: Mapping[str, Any]
    ) -> AsyncIterator[Any]:
        """Yield all pages of a response. Raises TrackingError if the server repeats a page token."""
        page = await request(path, **query)
        seen_tokens = set()
        yield page
        while token := page.get("next_page_token"):
            if token in seen_tokens:
                raise TrackingError(f"{self._url} returns the same page of {path} again and again")
            seen_tokens.add(token)
            page = await request(path, **query, page_token=token)
            yield page

    async def _log_in_batches(self, kind: str, entries: Sequence[Mapping[str, Any]]) -> None:
        size = _BATCH_SIZES[kind]
        for start in range(0, len(entries), size):
            await self._post("runs/log-batch", run_id=self._run_id, **{kind: entries[start : start + size]})

    async def _get(self, path: str, **query: Any) -> Any:
        return await self._request("GET", path, params=query)

    async def _post(self, path: str, **body: Any) -> Any:
        return await self._request("POST", path, json=body)

    async def _request(self, method: str, path: str, **content: Any) -> Any:
        """Send a request to the REST API, and return the JSON object of its response. Raises TrackingError."""
        # The client is created here, so that a wrong variable becomes a warning and does not end the federation.
        self._client = self._client or client_for(self._environment)
        try:
            response = await self._client.request(method, f"{self._url}/api/2.0/mlflow/{path}", **content)
        except (httpx.HTTPError, httpx.InvalidURL, ssl.SSLError) as error:
            raise TrackingError(f"{self._url} cannot be reached: {str(error) or type(error).__name__}") from error
        return self._document(response)

    def _document(self, response: httpx.Response) -> Any:
        """Return the JSON object of a successful response. Raises TrackingError for any other response."""
        try:
            document = response.json()
        except ValueError:
            document = None
        if response.is_success and isinstance(document, dict):
            return document

        error = document if isinstance(document, dict) else {}
        explanation = (
            _HINTS.get(response.status_code) or error.get("message") or "check that this is the URL of an MLflow server"
        )
        error_type = _NotFoundError if error.get("error_code") == "RESOURCE_DOES_NOT_EXIST" else TrackingError
        raise error_type(f"{self._url} answered {response.status_code} {response.reason_phrase}: {explanation}")


def _parameter_key(path: str) -> str:
    """Return the path of a field as a key. The server only accepts names that could be file names."""
    return re.sub(r"[^\w.-]|\.(?=\.)", "_", path)[:_MAX_KEY]


def _key_value_list(values: Mapping[str, str]) -> list[dict[str, str]]:
    return [{"key": key, "value": value} for key, value in values.items()]
