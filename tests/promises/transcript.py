"""What happened in one start of a site, as plain data for the oracle."""

import json
from dataclasses import dataclass

from tests.promises.draws import Request, Start


@dataclass(frozen=True)
class Sent:
    """A message, as it arrived at the controller."""

    kind: str
    fields: dict
    """In protobuf's JSON form, in which 64-bit integers are text and default values are left out."""
    content: bytes
    """The values of an upload or a sum."""
    terms: dict
    request: Request | None
    """What it answers."""

    @property
    def is_update(self):
        return self.kind == "upload" and self.request.message["kind"] != "TASK_KIND_INITIALISE"

    @property
    def question(self):
        message = self.request.message
        return json.loads(message.get("sum", message)["question"])

    @property
    def text(self):
        """Of a failure, or of the reason to leave."""
        return self.fields.get({"failure": "message", "leave": "error"}.get(self.kind), "")


@dataclass(frozen=True)
class Transcript:
    start: Start
    sent: list[Sent]
    journal: list[dict]
    """What the site's code has noted in this start."""
    ledger: list[dict]
    """The entries that this start has added."""
    exit_status: int | None
    """None if the site was killed."""

    def of_kind(self, *kinds):
        return [sent for sent in self.sent if sent.kind in kinds]

    def noted(self, kind, about=None):
        """Entries of the journal; with `about`, only those of the task that this message answers."""
        entries = [entry for entry in self.journal if entry["kind"] == kind]
        return (
            entries if about is None else [entry for entry in entries if str(entry["task"]) == about.fields["taskId"]]
        )

    def trainings(self, update):
        """The training of each learner behind an update. A local baseline is trained before it."""
        trainings = list({entry["learner"]: entry for entry in self.noted("trained", update)}.values())
        assert trainings, f"the site's code has not made the update of task {update.fields['taskId']}"
        return trainings

    @property
    def updates(self):
        return [sent for sent in self.sent if sent.is_update]

    @property
    def results(self):
        """Whatever is computed from the site's rows."""
        return self.of_kind("ready", "upload", "evaluation", "statistics", "sums", "maskedMetrics", "maskedVote")

    def refused(self, field):
        return any(f"policy, spec.{field}:" in sent.text for sent in self.sent)
