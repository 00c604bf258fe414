"""How the run in a folder has ended, and whether `--resume` continues it."""

import json
from dataclasses import dataclass
from pathlib import Path

from metisfl.api import FederationDocument, FederationState
from metisfl.api.reasons import RunReason
from metisfl.federation.continuation import continues, how_to_continue
from metisfl.spec import Federation, FederationFile
from metisfl.spec.termination import TerminationSpec


@dataclass(frozen=True)
class RunEnding:
    """Says how a run has ended: the controller's last status, and the termination criteria at that time."""

    document: FederationDocument
    termination: TerminationSpec

    @classmethod
    def read(cls, summary: Path) -> RunEnding:
        """Read the summary of a run that has ended. Raises OSError, ValueError and KeyError."""
        record = json.loads(summary.read_text(encoding="utf-8"))
        federation = FederationFile(record["federationYaml"]).federation()
        return cls(FederationDocument.model_validate(record["document"]), federation.spec.termination)

    def obstacle(self, federation: Federation) -> str | None:
        """Return what the user has to edit so that the run can continue, or None if `federation` continues it."""
        # The parent decides when a group ends.
        if self.document.state is FederationState.FAILED or federation.spec.parent is not None:
            return None
        reason = self.document.reason
        rounds = self.document.committed_rounds
        new_termination = federation.spec.termination
        if reason == RunReason.STATISTICS_COLLECTED and federation.spec.kind.facts.has_rounds:
            reason = ""  # The table of a run without a model may change, so the run can go on to train.
        if continues(reason, rounds, self.termination, new_termination):
            return None
        return how_to_continue(reason, rounds, new_termination)
