"""What `metisfl.submit` returns."""

import os
import warnings
from collections.abc import Iterator, Mapping
from contextlib import closing, contextmanager
from dataclasses import dataclass, field
from datetime import datetime
from pathlib import Path
from typing import Any

from rich.console import Console

from metisfl.encryption.errors import EncryptionError
from metisfl.encryption.files import is_encrypted
from metisfl.encryption.keys import ModelKey, ModelKeyError
from metisfl.faults import next_step
from metisfl.host.downloads import DownloadError
from metisfl.host.files import make_private_folder, write_text
from metisfl.host.progress import Progress
from metisfl.spec import SpecError
from metisfl.wire.model_choice import ModelId, WantedModel
from metisfl_driver.cluster import federations, formatting
from metisfl_driver.cluster.access import Cluster, ClusterError, Json
from metisfl_driver.cluster.logs import read_log, readable
from metisfl_driver.cluster.watching import ClusterSource, Watch
from metisfl_driver.display.choice import display_for
from metisfl_driver.local.definition import RUNS
from metisfl_driver.local.folder.run_folder import RunFolder, RunFolderError, new_folder
from metisfl_driver.local.folder.saved_models import save_from_folder
from metisfl_driver.local.python_api import RunError, RunResult, result_of
from metisfl_driver.local.results.outcome import result_lines
from metisfl_driver.local.results.report import write_report
from metisfl_driver.local.run import conclude
from metisfl_driver.runs import RunAccessError
from metisfl_driver.runs.cluster import ClusterRun
from metisfl_driver.submission import SubmissionError


@contextmanager
def as_run_error() -> Iterator[None]:
    """Turn errors into RunError, so that callers of the Python API only have to know one exception."""
    try:
        yield
    except TimeoutError:
        raise
    except (ClusterError, RunAccessError, SubmissionError, SpecError, RunFolderError, DownloadError, OSError) as error:
        raise RunError(str(error)) from error
    except (EncryptionError, ModelKeyError) as error:
        raise RunError(str(error)) from None


@dataclass(frozen=True)
class Status:
    """The state of a federation, as the operator last reported it."""

    state: str
    """Complete, Failed, Suspended, Pending, or the reason of the condition Progressing, such as Training."""

    round: int
    metrics: dict[str, float]
    """The metrics of the newest evaluated version, or of the final one."""

    summary: str
    """What `metisfl status NAME` prints."""

    result_metrics: dict[str, float] = field(default_factory=dict)
    """The metrics of the run's result, which is the best version if one is kept. Empty if the status lacks them."""

    def __repr__(self) -> str:
        return self.summary


def _metric_values(status: Mapping[str, Any]) -> dict[str, float]:
    return {metric["name"]: float(metric["value"]) for metric in status.get("metrics", [])}


@dataclass(frozen=True)
class SubmittedFederation:
    """Represents a federation in a cluster. The federation keeps running if your program ends. Every method raises
    RunError if the cluster refuses the request or cannot be reached."""

    _cluster: Cluster = field(repr=False)
    name: str
    uid: str = field(repr=False)
    """The UID of the Federation object."""

    _earlier_end: str | None = field(default=None, repr=False)
    """status.completionTime when the project was submitted."""

    @property
    def namespace(self) -> str:
        return self._cluster.namespace

    def status(self) -> Status:
        with as_run_error():
            resource = federations.federation(self._cluster, self.name)
        status = resource.get("status", {})
        metrics = _metric_values(status)
        summary = "\n".join(formatting.details(resource))

        state = formatting.state(resource)
        if state in ("Complete", "Failed") and not formatting.has_ended(resource):
            state = "Pending"  # the operator has not yet seen an edit, which may continue the run
        result = formatting.result_of(resource)
        return Status(state, status.get("currentRound", 0), metrics, summary, _metric_values(result))

    def wait(
        self,
        timeout: float | None = None,
        *,
        output: str | os.PathLike[str] | None = None,
        key: str | os.PathLike[str] | None = None,
        progress: bool = True,
    ) -> RunResult:
        """Wait until the federation ends, and download the model, its code and the report to the folder `output`, by
        default metisfl-runs/NAME-TIME. `key` is the file with the key that decrypts the model. Without that file, an
        encrypted model stays encrypted.

        Raises RunError if the federation fails, and TimeoutError after `timeout` seconds. Neither a timeout nor Ctrl-C
        stops the federation. If you submitted a federation that was already complete, and it has not run again since,
        `wait` returns the result of the earlier run with a warning.
        """
        with as_run_error():
            model_key = None if key is None else ModelKey.read(Path(key))
            with closing(display_for(Console(), quiet=not progress)) as display:
                resource = Watch(ClusterSource(self._cluster, self.name), display).run(timeout)
            if formatting.holds(resource, "Failed"):
                advice = next_step(formatting.faults(resource).stopped_by, "retry()")
                raise RunError(f"{formatting.main_condition(resource)}\n{advice}")
            if self._earlier_end is not None and resource["status"].get("completionTime") == self._earlier_end:
                self._warn_of_earlier_result(resource)

            root = Path(output) if output else new_folder(RUNS, f"{self.name}-{datetime.now():%Y%m%d-%H%M%S}")
            return self._download(root.absolute(), model_key, display.progress)

    def logs(self, learner: str | None = None, *, tail: int = 200, previous: bool = False) -> str:
        """Return the last `tail` lines of the controller's log. To read a learner's log instead, pass its name as
        `learner`, such as "hospital-a-0". With `previous=True`, you get the log from before the last restart."""
        with as_run_error():
            lines = read_log(self._cluster, self.name, learner, follow=False, tail=tail, previous=previous)
            return "\n".join(map(readable, lines))

    def suspend(self) -> None:
        """Stop all pods of the federation. The controller's volume, with its checkpoints, is kept."""
        with as_run_error():
            federations.suspend(self._cluster, self.name, True)

    def resume(self) -> None:
        """Continue a suspended federation from the round at which `suspend` stopped it."""
        with as_run_error():
            federations.suspend(self._cluster, self.name, False)

    def retry(self) -> None:
        """Continue a failed federation from its last model version."""
        with as_run_error():
            federations.retry(self._cluster, self.name)

    def delete(self) -> None:
        """Delete the federation with its pods and its code. The volume with its models stays, unless `spec.output` has
        received the result, or the spec sets `controller.storage.retain: false`."""
        with as_run_error():
            federations.delete(self._cluster, self.name, self.uid)

    def _warn_of_earlier_result(self, found: Json) -> None:
        advice = "Raise termination.maxRounds to continue it, or" if formatting.has_rounds(found) else "To repeat it,"
        warnings.warn(
            f"'{self.name}' was complete before this submission and has not run since, so this is the "
            f"earlier result. {advice} submit it under another name",
            stacklevel=3,
        )

    def _download(self, root: Path, key: ModelKey | None, progress: Progress) -> RunResult:
        """Download the models and documents of a complete federation into `root`, and write its report."""
        make_private_folder(root)
        # An existing federation.yaml may be the user's own, so it is not replaced.
        users_file = root / "federation.yaml"
        folder = RunFolder(root, given=users_file if users_file.exists() else None)

        run = ClusterRun(self._cluster, self.name, progress)
        record = run.record()
        versions = folder.models_to_save(record.document, record.models)
        saved: dict[Path, ModelId] = {}
        for file, model in versions.items():
            if not save_from_folder(folder, file, model, saved):
                run.save_model(WantedModel(*model), file, key)
            saved[file] = model
        if folder.model in versions:
            if is_encrypted(folder.model):
                warnings.warn(f"{folder.model} is encrypted; to read it, call wait(key='model.key')", stacklevel=3)
            write_text(folder.kept_code, run.code().model_dump_json(by_alias=True))
        write_text(folder.federation, record.federation_yaml)

        outcome = conclude(folder, record, versions, None, {}, record.seconds, write_report)
        summary = "\n".join(result_lines(outcome, folder, "retry()"))
        has_result = (outcome.model or outcome.results) is not None
        if not outcome.complete or not has_result:
            raise RunError(summary)
        return result_of(outcome, folder, summary)
