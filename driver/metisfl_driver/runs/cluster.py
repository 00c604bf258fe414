"""A Federation in a cluster."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import TYPE_CHECKING

from rich.console import Console

from metisfl.api import EvaluationDocument, FederationDocument
from metisfl.api.analyses import AnalysesDocument
from metisfl.api.changes import evaluated_version
from metisfl.api.statistics import StatisticsDocument
from metisfl.archive import ArchiveError, Manifest
from metisfl.display.work import work_lines
from metisfl.encryption.keys import ModelKey
from metisfl.faults import RunFaults
from metisfl.federation.default_masks import as_running
from metisfl.host.progress import Progress
from metisfl.spec import SpecError, parse_federation
from metisfl.spec.reading.documents import yaml_text
from metisfl.user_code.kept_code import CodeHistory
from metisfl.wire.model_choice import WantedModel
from metisfl_driver.cluster import controller, federations, formatting
from metisfl_driver.cluster.access import Cluster, ClusterError, Json, RefusedError
from metisfl_driver.cluster.diagnosis import ClusterFindings, diagnosis
from metisfl_driver.cluster.logs import located, read_log, readable
from metisfl_driver.cluster.sites import absences, site_states
from metisfl_driver.cluster.waking import with_controller
from metisfl_driver.cluster.watching import ClusterSource, Watch
from metisfl_driver.display.choice import display_for
from metisfl_driver.local.results.record import RunRecord, collect_record
from metisfl_driver.runs import NoStatisticsError, RunAccessError
from metisfl_driver.runs.interface import Run

if TYPE_CHECKING:
    from metisfl_reports.publication import Publication


class ClusterRun(Run):
    """Reads the Federation object, and asks its controller, which is started again if it was removed after the end."""

    def __init__(self, cluster: Cluster, name: str, progress: Progress = lambda *_: None) -> None:
        self._cluster = cluster
        self._progress = progress
        self._name = name

    def __str__(self) -> str:
        return self._name

    @property
    def name(self) -> str:
        return self._name

    @property
    def cluster(self) -> Cluster:
        return self._cluster

    def _invalid(self, error: SpecError) -> RunAccessError:
        return RunAccessError(f"Federation '{self}' is not valid: {error}")

    # ---- status

    def status_json(self) -> Json:
        return federations.federation(self.cluster, self.name)

    def status_lines(self) -> list[str]:
        resource = self.status_json()
        return formatting.details(resource, self._absent_sites(resource))

    def faults(self) -> RunFaults:
        return formatting.faults(self.status_json())

    def _absent_sites(self, resource: Json) -> str:
        """Name the sites that are away, and since when. Only the controller knows that."""
        has_sites = any(group.get("external") for group in resource["spec"].get("learnerGroups", ()))
        if not has_sites or formatting.has_ended(resource) or not formatting.holds(resource, "ControllerAvailable"):
            return ""
        try:
            return absences(controller.progress(self.cluster, self.name))
        except ClusterError as error:
            return f"not known: {error}"

    def sites(self) -> tuple[FederationDocument, Sequence[EvaluationDocument], list[str]]:
        with_controller(self.cluster, self.name)
        with controller.client(self.cluster, self.name) as client:
            document = client.federation()
            evaluations = client.evaluations(evaluated_version(document), 1)
        return document, evaluations, [*site_states(document), *work_lines(document)]

    def diagnosis(self) -> list[str]:
        cluster, name = self.cluster, self.name
        unread: list[str] = []

        def read_or_default[T](what: str, read: Callable[[], T], otherwise: T) -> T:
            try:
                return read()
            except ClusterError as error:
                unread.append(f"{what}: {error}")
                return otherwise

        resource = self.status_json()
        no_objects: list[Json] = []
        document = None
        if formatting.holds(resource, "ControllerAvailable"):
            document = read_or_default("controller", lambda: controller.progress(cluster, name), None)
        findings = ClusterFindings(
            federation=resource,
            pods=read_or_default("pods", lambda: federations.pods(cluster, name), no_objects),
            events=read_or_default("events", lambda: federations.events(cluster, name), no_objects),
            document=document,
            unread=unread,
            groups=read_or_default("groups", lambda: federations.groups(cluster, resource), no_objects),
            operators=None if formatting.other_manager(resource) else federations.operators(cluster),
        )
        return diagnosis(findings, datetime.now(UTC))

    def follow(self) -> tuple[list[str], bool]:
        with closing(display_for(Console())) as display:
            watch = Watch(ClusterSource(self.cluster, self.name), display)
            try:
                resource = watch.run()
            except SpecError as error:
                raise self._invalid(error) from error
        lines = [*formatting.result_lines(resource), formatting.main_condition(resource)]
        return [*lines, *watch.remaining_warnings(resource)], not formatting.holds(resource, "Failed")

    def log(self, learner: str | None, *, follow: bool, tail: int, previous: bool, raw: bool) -> Iterator[str]:
        name, learner = located(self.status_json(), learner)
        for line in read_log(self.cluster, name, learner, follow, tail, previous):
            yield f"{line if raw else readable(line)}\n"

    # ---- documents

    def record(self) -> RunRecord:
        """Return the record of the federation as it is now, whether or not it has ended."""
        resource = with_controller(self.cluster, self.name)
        metadata = {key: resource["metadata"][key] for key in ("name", "namespace")}  # Kubernetes has added the rest.
        try:
            federation = as_running({**resource, "metadata": metadata})
        except SpecError as error:
            raise self._invalid(error) from error
        text = yaml_text(federation.model_dump(mode="json", by_alias=True, exclude_unset=True))
        with controller.client(self.cluster, self.name) as client:
            return collect_record(client, federation, text, lambda: controller.statistics(self.cluster, self.name))

    def report(self) -> str:
        from metisfl_driver.local.results.report import render

        return render(self.record())

    def statistics(self) -> StatisticsDocument:
        with_controller(self.cluster, self.name)
        with controller.client(self.cluster, self.name) as client:
            try:
                return client.statistics()
            except RefusedError as error:
                if error.code == 404 and not error.by_api_server:
                    raise NoStatisticsError(f"the controller of '{self}' has no statistics: {error}") from error
                raise

    def analyses(self) -> tuple[AnalysesDocument, list[str]]:
        expected = [entry["name"] for entry in with_controller(self.cluster, self.name)["spec"].get("analyses", ())]
        with controller.client(self.cluster, self.name) as client:
            return client.analyses() if expected else AnalysesDocument({}), expected

    def publication(self) -> Publication | None:
        from metisfl_driver.local.results.publication import publication_of_run

        has_model = "result" in self.status_json().get("status", {})
        if has_model and (record := self.record()).validations:
            return publication_of_run(record)
        return super().publication()

    # ---- models and code

    @property
    def encrypts_models(self) -> bool:
        with suppress(SpecError):  # This release may be unable to read the spec of a newer one.
            return parse_federation(self.status_json()).spec.scheme.facts.encrypted
        return False

    def save_model(self, wanted: WantedModel, target: Path, key: ModelKey | None) -> int | None:
        version = None if wanted.version == "final" else wanted.version
        return controller.fetch_model(self.cluster, self.name, version, target, key, wanted.name, self._progress)

    def save_archive(self, target: Path) -> tuple[Manifest, str]:
        try:
            return controller.fetch_archive(self.cluster, self.name, target, self._progress)
        except ArchiveError as error:
            raise RunAccessError(f"the archive arrived damaged: {error}; try again") from error

    def code(self) -> CodeHistory:
        return controller.kept_code(self.cluster, self.name)
