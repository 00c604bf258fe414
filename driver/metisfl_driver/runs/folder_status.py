"""The state of a run in a folder, as `metisfl status` shows it. Pure."""

from typing import NamedTuple

from metisfl.api import FederationDocument
from metisfl.display.caveats import caveats_of, result_facts
from metisfl.display.rows import rows_facts, rows_status
from metisfl.display.warnings import warning_lines
from metisfl.display.work import work_status
from metisfl.spec import Federation
from metisfl_driver.cluster.sites import absences
from metisfl_driver.display.columns import in_columns
from metisfl_driver.local.results.metrics import metric_texts, validation_texts

INTERRUPTED = "Interrupted"


class FolderStatus(NamedTuple):
    """The fields of `metisfl status --json`."""

    state: str
    """A FederationState, or Interrupted."""

    message: str
    rounds: int
    document: FederationDocument | None = None
    """The controller's last document. A run that was killed has none."""

    def as_json(self) -> dict[str, object]:
        return {**self._asdict(), "document": self.document and self.document.model_dump(mode="json", by_alias=True)}

    def lines(self, name: str, federation: Federation, folder: str, *, is_running: bool) -> list[str]:
        facts = []
        warnings = []
        if federation.spec.kind.facts.has_rounds:
            facts.append(("round", f"{self.rounds}/{federation.spec.termination.max_rounds}"))
        if (document := self.document) is not None:
            if is_running and (work := work_status(document)):
                facts.append(("now", work))
            if is_running and (absent := absences(document)):
                facts.append(("absent", absent))
            facts += metric_texts(document.of_result(), says_if_pooled=False).items()
            facts += validation_texts(document)
            result, last = document.result, document.global_model
            if_earlier = ", the best one" if result and last and result.version != last.version else None
            named_models = document.named_models or ()
            caveats = caveats_of(document, has_stopped=not is_running)
            facts += result_facts(document.result_version, caveats, named_models, if_earlier=if_earlier)
            if document.trained_on:
                facts.append(("data", str(document.trained_on)))
            facts += rows_facts(rows_status(document, has_stopped=not is_running))
            if document.privacy:
                facts.append(("privacy", "; ".join(filter(None, [str(document.privacy), document.privacy.scope]))))
            warnings = [f"warning: {line}" for line in warning_lines(document.warnings)]
        if federation.is_mock:
            facts.append(("data", "invented rows, because this is a mock run"))
        facts.append(("folder", folder))

        heading = ": ".join(filter(None, [name, self.state, self.message]))
        return [heading, *(f"  {line}" for line in in_columns(facts)), *warnings]
