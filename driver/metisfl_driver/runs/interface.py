"""What can be asked of a run, wherever it lies."""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

from metisfl.faults import RunFaults
from metisfl_driver.runs import NoStatisticsError, RunAccessError

if TYPE_CHECKING:
    from metisfl.api import EvaluationDocument, FederationDocument
    from metisfl.api.analyses import AnalysesDocument
    from metisfl.api.statistics import StatisticsDocument
    from metisfl.archive import Manifest
    from metisfl.encryption.keys import ModelKey
    from metisfl.user_code.kept_code import CodeHistory
    from metisfl.wire.model_choice import WantedModel
    from metisfl_driver.cluster.access import Cluster
    from metisfl_reports.publication import Publication


class Run:
    """A run that is in progress, was interrupted or has ended. Its text is the argument that names it in a command.

    All members raise RunAccessError or ClusterError. A file does not have all of them.
    """

    def close(self) -> None:
        """Remove what was unpacked to read the run."""

    def _lacks(self, what: str) -> RunAccessError:
        return RunAccessError(f"{self} is a file, which has no {what}; name the folder of a run, or a Federation")

    @property
    def name(self) -> str:
        """The name of the federation."""
        raise self._lacks("running federation")

    @property
    def cluster(self) -> Cluster:
        """The cluster of a run that is not in a folder."""
        raise self._lacks("running federation")

    # ---- status

    def status_lines(self) -> list[str]:
        raise self._lacks("status")

    def status_json(self) -> object:
        raise self._lacks("status")

    def sites(self) -> tuple[FederationDocument, Sequence[EvaluationDocument], list[str]]:
        """Return the status, each learner's metrics of the version that it reports, and lines on their current work."""
        raise self._lacks("status")

    def diagnosis(self) -> list[str]:
        """Return lines with the run's details, why it makes no progress, and what to do about it."""
        raise self._lacks("status")

    def follow(self) -> tuple[list[str], bool]:
        """Show the progress until the run stops. Returns lines on its result, and whether it is complete."""
        raise self._lacks("status")

    def log(self, learner: str | None, *, follow: bool, tail: int, previous: bool, raw: bool) -> Iterator[str]:
        """Yield the last `tail` lines of a learner's or the controller's log, and with `follow` also new text."""
        raise self._lacks("logs")

    def faults(self) -> RunFaults:
        """Return the fault that has stopped the run, and the accepted ones, as far as they are stored."""
        return RunFaults()

    # ---- documents

    def report(self) -> str:
        """Return the report as HTML."""
        raise self._lacks("report")

    def statistics(self) -> StatisticsDocument:
        """Return the statistics of spec.table. Raises NoStatisticsError."""
        raise NoStatisticsError(f"{self} has no statistics")

    def analyses(self) -> tuple[AnalysesDocument, list[str]]:
        """Return the results so far, and the names of all analyses, including those without a result."""
        raise NotImplementedError

    def publication(self) -> Publication | None:
        """Return the rounded results and statistics, or None if the run has neither."""
        from metisfl_reports.publication import publication_of

        analyses, expected = self.analyses()
        statistics = None
        with suppress(NoStatisticsError):
            statistics = self.statistics()
        if not (analyses.root or statistics):
            return None
        return publication_of(analyses, statistics, expected, faults=self.faults())

    # ---- models and code

    @property
    def encrypts_models(self) -> bool:
        raise self._lacks("running federation")

    def save_model(self, wanted: WantedModel, target: Path, key: ModelKey | None) -> int | None:
        """Save a model with all of its tensors. Returns its version, if that is known.

        Also raises DownloadError, EncryptionError and OSError.
        """
        raise self._lacks("model")

    def save_archive(self, target: Path) -> tuple[Manifest, str]:
        """Save an archive, and return its manifest and its SHA-256. Also raises OSError."""
        raise self._lacks("running federation")

    def code(self) -> CodeHistory:
        """Return the copies of the learners' code and settings."""
        raise self._lacks("code")
