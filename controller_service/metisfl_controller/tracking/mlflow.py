"""A run on an MLflow server as a `Tracker`. Only this module imports MLflow."""

import re
import textwrap
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from http import HTTPStatus

from mlflow import MlflowClient, MlflowException
from mlflow.entities import Metric, Param, Run, RunTag, ViewType

from metisfl.api import BestVersion, FederationState
from metisfl.federation.guarantee import guarantee_text
from metisfl.spec import FederationSpec
from metisfl.spec.flat import flat_fields, shown_value
from metisfl.spec.tracking import MlflowSpec
from metisfl_controller.state.records import Outcome
from metisfl_controller.tracking.tracker import Point, TrackingError

UID_TAG = "metisfl.uid"
_RUNS_PAGE = 100
_MAX_KEY = 200
_MAX_VALUE = 500
_MAX_MESSAGE = 300

_HINTS: Mapping[int, str] = {
    HTTPStatus.UNAUTHORIZED: "set MLFLOW_TRACKING_TOKEN, or MLFLOW_TRACKING_USERNAME and MLFLOW_TRACKING_PASSWORD",
    HTTPStatus.FORBIDDEN: "check the credentials, and that the server's --allowed-hosts has the host of the URL",
    HTTPStatus.NOT_FOUND: "check that this is the URL of an MLflow server",
}


class Mlflow:
    """Sends a federation's history to the MLflow run that is tagged with its `uid`."""

    def __init__(self, spec: MlflowSpec, name: str, uid: str) -> None:
        self._url = spec.url.rstrip("/")
        self._experiment = spec.experiment or name
        self._name = name
        self._uid = uid
        self._run_id = ""
        self._client = MlflowClient(self._url)

    def open(self, spec: FederationSpec, started_at: float | None) -> set[tuple[str, int]]:
        """Find or create the run, log the spec, and return the name and step of each point that the run has."""
        with self._errors():
            experiment = self._experiment_id()
            start_time = int(1000 * (started_at or time.time()))
            run = self._find_run(experiment) or self._client.create_run(
                experiment, start_time, tags={UID_TAG: self._uid}, run_name=self._name
            )
            self._run_id = run.info.run_id
            if run.info.lifecycle_stage == "deleted":
                raise TrackingError(
                    f"the run {self._run_id} at {self._url} was deleted: restore it, or remove spec.tracking"
                )

            self._log_spec(spec, run.data.params)
            histories = (self._client.get_metric_history(self._run_id, key) for key in run.data.metrics)
            return {(metric.key, metric.step) for history in histories for metric in history}

    def write(self, points: Sequence[Point]) -> None:
        # The server stores equal points once, so a request that was under way during a restart does no harm.
        metrics = [Metric(point.key, point.value, int(1000 * point.time), point.step) for point in points]
        with self._errors():
            self._client.log_batch(self._run_id, metrics, synchronous=True)

    def end(self, outcome: Outcome, best: BestVersion | None) -> None:
        facts = {
            "metisfl.reason": outcome.reason,
            "metisfl.publishedVersion": outcome.published_version,
            "metisfl.bestVersion": best and best.version,
        }
        tags = [RunTag(key, str(value)) for key, value in facts.items() if value is not None]
        status = "FINISHED" if outcome.state == FederationState.COMPLETE else "FAILED"
        with self._errors():
            self._client.log_batch(self._run_id, tags=tags, synchronous=True)
            self._client.set_terminated(self._run_id, status, int(1000 * outcome.completed_at))

    def _experiment_id(self) -> str:
        """Return the id of the experiment, which is created if necessary. Raises TrackingError if it was deleted."""
        experiment = self._client.get_experiment_by_name(self._experiment)
        if experiment is None:
            return str(self._client.create_experiment(self._experiment))
        if experiment.lifecycle_stage == "deleted":
            raise TrackingError(f"the experiment '{self._experiment}' was deleted: restore it, or choose another one")
        return str(experiment.experiment_id)

    def _find_run(self, experiment: str) -> Run | None:
        """Return the federation's run, if a request has created it, even one whose answer was lost."""
        tagged = f"tags.`{UID_TAG}` = '{self._uid}'"
        token = None
        while True:
            page = self._client.search_runs(
                [experiment], tagged, ViewType.ALL, _RUNS_PAGE, order_by=["attributes.start_time ASC"], page_token=token
            )
            # Some servers, such as GitLab, ignore the filter and return all runs of the experiment.
            for run in page:
                if run.data.tags.get(UID_TAG) == self._uid:
                    return run
            if not page.token:
                return None
            token = page.token

    def _log_spec(self, spec: FederationSpec, logged: Mapping[str, str]) -> None:
        """Log the spec's fields as parameters of the run. `logged` are the parameters that the run already has.

        MLflow cannot change a parameter, so a field that has another value by now is logged as a tag.
        """
        fields = {
            _parameter_key(path): shown_value(path, value)[:_MAX_VALUE] for path, value in flat_fields(spec).items()
        }
        parameters = [Param(key, value) for key, value in fields.items() if key not in logged]
        changed_fields = {key: value for key, value in fields.items() if key in logged and logged[key] != value}
        tags = [RunTag(f"metisfl.changed.{key}", value) for key, value in changed_fields.items()]
        if guarantee := guarantee_text(spec):
            tags.append(RunTag("metisfl.privacy", guarantee))
        self._client.log_batch(self._run_id, params=parameters, tags=tags, synchronous=True)

    @contextmanager
    def _errors(self) -> Iterator[None]:
        """Turn the client's errors into a TrackingError of one line. They may contain a whole web page."""
        try:
            yield
        except MlflowException as error:
            raise TrackingError(textwrap.shorten(f"{self._url} {_problem(error)}", _MAX_MESSAGE)) from error
        except (ImportError, ValueError) as error:  # A login lacks its package, or a variable is invalid.
            raise TrackingError(f"MLflow's client has failed: {error}") from error


def _problem(error: MlflowException) -> str:
    """Return what went wrong, as the end of a sentence about the server."""
    cause = error.__context__
    if not isinstance(cause, OSError):
        status = error.get_http_status_code()
        return f"answered {status}: {_HINTS[status]}" if status in _HINTS else f"failed: {error.message}"
    while cause.__context__ is not None:
        cause = cause.__context__
    return f"cannot be reached: {cause}"


def _parameter_key(path: str) -> str:
    """Return the path of a field as a key. The server only accepts names that could be file names."""
    return re.sub(r"[^\w.-]|\.(?=\.)", "_", path)[:_MAX_KEY]
