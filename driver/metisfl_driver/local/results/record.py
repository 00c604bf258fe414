"""The record of a run, which is stored as summary.json and from which the report is made."""

import platform
from codecs import BOM_UTF8
from collections.abc import Callable, Sequence
from datetime import UTC, datetime
from importlib.metadata import PackageNotFoundError, version
from pathlib import Path
from typing import Any

import yaml
from pydantic import BaseModel, ConfigDict, Field, ValidationError
from pydantic.alias_generators import to_camel

import metisfl
from metisfl.api import (
    ActivityDocument,
    Caveat,
    EvaluationDocument,
    FederationDocument,
    FederationState,
    ModelDocument,
    RoundDocument,
    WarningDocument,
)
from metisfl.api.analyses import AnalysesDocument
from metisfl.api.changes import evaluated_version
from metisfl.api.client import ControllerClient
from metisfl.api.documents import ValidationDocument
from metisfl.api.rounds import read_rounds
from metisfl.api.statistics import StatisticsDocument
from metisfl.display.caveats import caveats_of
from metisfl.display.formatting import training_time
from metisfl.faults import RunFaults
from metisfl.spec import Federation, SpecError, parse_federation
from metisfl_driver.local.results.upgrading import upgraded_document, upgraded_statistics

_REPORTED_PACKAGES = ("numpy", "numba", "grpcio", "torch", "scikit-learn")


class RunRecord(BaseModel):
    """The controller's final documents about a run. Keys are camelCase in JSON."""

    model_config = ConfigDict(alias_generator=to_camel, populate_by_name=True, frozen=True)

    final: bool
    """Whether the federation itself has ended. Otherwise, the run can be resumed."""

    ending: str
    """Why the run ended, as text."""

    is_running: bool = Field(default=False, exclude=True)
    """Whether this is the record of a federation that goes on. A summary never is."""

    failed_log: str | None = None
    """The log of the process that has failed, relative to the run's folder."""

    warnings: Sequence[WarningDocument] = []
    federation_yaml: str
    document: FederationDocument
    rounds: Sequence[RoundDocument]
    models: Sequence[ModelDocument]
    activities: Sequence[ActivityDocument] = []
    """What learners did when; only for the report."""

    evaluations: Sequence[EvaluationDocument] = []
    """Each learner's own metrics of the result, or else of the newest version that learners have evaluated."""

    statistics: StatisticsDocument | None = None
    analyses: AnalysesDocument | None = None
    simulated_clients: int | None = None
    """Set for a simulation, whose rounds have simulated times."""

    population: dict[str, Any] | None = None
    """The content of a simulation's population file, with its defaults. Releases up to 0.6.0 did not record it."""

    restarts: dict[str, int]
    seconds: float
    created_at: datetime
    versions: dict[str, str]
    initial_sha256: str | None = None
    """The digest of version 0. Releases up to 0.9.0 did not record it."""

    has_final_file: bool = False
    """Whether the final version has a file of its own, as it has beside a best version after release 0.10.0."""

    @classmethod
    def of(cls, federation_yaml: str, document: FederationDocument, **documents: Any) -> RunRecord:
        """Return the record of a federation as it is now, without what only the command that runs it knows."""
        now = datetime.now(UTC)
        return cls(
            final=document.state.final,
            is_running=not document.state.final,
            ending=document.message or document.reason,
            warnings=document.warnings,
            federation_yaml=federation_yaml,
            document=document,
            restarts={},
            seconds=training_time(document, now).total_seconds(),
            created_at=now,
            versions={},
            has_final_file=document.best is not None,
            **documents,
        )

    @property
    def has_failed(self) -> bool:
        """Whether the federation has failed, or the run has ended before it. An interrupted run leaves no record."""
        return self.document.state is FederationState.FAILED or not (self.final or self.is_running)

    @property
    def best_model(self) -> ModelDocument | None:
        """The best version with its metrics, if one is kept."""
        best = self.document.best
        if best is None:
            return None
        return next((model for model in self.models if model.version == best.version), None)

    @property
    def result(self) -> FederationDocument:
        """The document with the metrics, matrices and curves of the run's result."""
        return self.document.of_result()

    @property
    def validations(self) -> list[ValidationDocument]:
        return self.document.result.validations if self.document.result else []

    @property
    def has_earlier_result(self) -> bool:
        """Whether the run's result is another version than the last one."""
        last = self.document.global_model
        return last is not None and self.document.result_version != last.version

    @property
    def caveats(self) -> list[Caveat]:
        return caveats_of(self.document, has_stopped=True)

    @property
    def faults(self) -> RunFaults:
        """The fault that has stopped the run, and the accepted ones. Raises SpecError."""
        warned = (warning.reason for warning in self.warnings)
        return RunFaults.of(self.document.fault, self.federation.spec.accept, warned)

    @property
    def is_untrained(self) -> bool:
        return self.document.result is not None and self.document.result.untrained

    @property
    def federation(self) -> Federation:
        """The Federation that was run. Raises SpecError."""
        return parse_federation(yaml.safe_load(self.federation_yaml))


def collect_record(
    client: ControllerClient[Any],
    federation: Federation,
    federation_yaml: str,
    statistics: Callable[[], StatisticsDocument | None],
) -> RunRecord:
    """Read all documents of a controller. Raises the client's errors.

    The caller reads the `statistics`, because the error that says that there are none depends on its transport.
    """
    document = client.federation()
    # A federation that has not ended can commit further rounds between these requests.
    last = document.committed_rounds
    return RunRecord.of(
        federation_yaml,
        document,
        rounds=[entry for entry in read_rounds(client.rounds) if entry.number <= last],
        models=[model for model in client.models() if model.version <= last],
        activities=client.activities(),
        evaluations=client.evaluations(evaluated_version(document), 1),
        statistics=statistics() if federation.spec.table else None,
        analyses=client.analyses() if federation.spec.analyses else None,
    )


class SummaryError(Exception):
    """A folder does not have the summary of a run. The message says why."""


def read_record(summary: Path) -> RunRecord:
    """Read the summary of a run in today's form, and check that its Federation is valid. Raises SummaryError."""
    try:
        record = RunRecord.model_validate_json(summary.read_bytes().removeprefix(BOM_UTF8))
        _ = record.federation
    except FileNotFoundError, NotADirectoryError:
        raise SummaryError(
            f"{summary.parent} has no {summary.name}: give the output folder of a run that has ended or failed"
        ) from None
    except OSError as error:
        raise SummaryError(f"{summary} cannot be read: {error.strerror or error}") from error
    except (ValidationError, SpecError, yaml.YAMLError) as error:
        raise SummaryError(
            f"{summary} is damaged, or not the summary of a run of this or an earlier release"
        ) from error
    return upgraded(record)


def upgraded(record: RunRecord) -> RunRecord:
    """Return a stored summary in today's form."""
    statistics = record.statistics and upgraded_statistics(record.statistics, record.document)
    document = upgraded_document(record.document, record.models)
    return record.model_copy(update={"document": document, "statistics": statistics})


def installed_versions() -> dict[str, str]:
    """Versions of the packages that affect results and speed."""
    versions = {"metisfl": metisfl.__version__, "Python": platform.python_version()}
    for package in _REPORTED_PACKAGES:
        try:
            versions[package] = version(package)
        except PackageNotFoundError:
            continue
    return versions
