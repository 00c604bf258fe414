"""Records in the site's ledger what a learner is asked for, and each message before it is sent."""

import asyncio
import hashlib
import json
import re
import shlex
import threading
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import pairwise
from pathlib import Path
from typing import Any

from google.protobuf.json_format import MessageToDict
from google.protobuf.message import Message

from metisfl import __version__, logs
from metisfl.metrics.validation import FINE, MOMENTS
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.sites.earlier_studies import CONSENT_FIELD, RELEASE_FIELD
from metisfl.sites.ledger import LedgerError, LedgerFile, open_ledger, read_ledger
from metisfl.wire.layout import Buffer
from metisfl.wire.masked_metrics import MetricsQuestion
from metisfl.wire.masked_validation import ValidationQuestion
from metisfl.wire.votes import VoteQuestion
from metisfl_learner.exits import ExitCode, FatalError
from metisfl_learner.updates.encoder import Content
from metisfl_learner.updates.results import Result

TRAINING = "training"
EVALUATING = "evaluating"
"""Kinds of entries for work that begins."""

_MAX_FIELD_CHARACTERS = 8192
"""The longest field that is recorded in full. A longer one, such as the layout of a large model, is replaced by its
digest."""

_SECRET_NAME = re.compile(r"passw|secret|credential|(token|api[-_.]?key|access[-_.]?key)$", re.IGNORECASE)
_SECRET_PART = re.compile(r"(?<=://)[^/\s]+(?=@)|(?<=password=)[^&;\s]+", re.IGNORECASE)
_HIDDEN = "***"


@dataclass(frozen=True)
class SiteChoices:
    """What a site has chosen itself, for the ledger: its learner class, command, confinement and own parameters."""

    entrypoint: str
    parameters: Mapping[str, str]
    command: Sequence[str] = ()
    confinement: str = ""
    allows_plain_updates: bool | None = None
    """See `SiteSettings.allows_plain_updates`. It is None unless `metisfl join` has started the learner."""

    def fields(self) -> dict[str, Any]:
        """Return the fields of a ledger entry, without what looks like a password: a ledger is shown to auditors."""
        fields: dict[str, Any] = {"entrypoint": self.entrypoint}
        if self.command:
            fields["command"] = shlex.join(self._arguments_without_secrets())
        if self.confinement:
            fields["confinement"] = self.confinement
        if self.allows_plain_updates is not None:
            fields[CONSENT_FIELD] = self.allows_plain_updates
            fields[RELEASE_FIELD] = __version__
        if self.parameters:
            fields["ownParameters"] = {
                name: _without_secrets(name, value) for name, value in sorted(self.parameters.items())
            }
        return fields

    def _arguments_without_secrets(self) -> Iterator[str]:
        """Yield the command's arguments, hiding secrets as in `--token VALUE`, `token=VALUE` and the login of a URL."""
        for previous, argument in pairwise(["", *self.command]):
            name, equals, _ = argument.partition("=")
            follows_option = previous.startswith("-") and "=" not in previous
            if follows_option and _SECRET_NAME.search(previous):
                yield _HIDDEN
            elif equals and _SECRET_NAME.search(name):
                yield f"{_SECRET_PART.sub(_HIDDEN, name)}={_HIDDEN}"
            else:
                yield _SECRET_PART.sub(_HIDDEN, argument)


def _without_secrets(name: str, value: str) -> str:
    """Return a parameter's value for the ledger: hidden if `name` suggests a secret, and else without logins."""
    return _HIDDEN if _SECRET_NAME.search(name) else _SECRET_PART.sub(_HIDDEN, value)


class Ledger:
    """Writes the site's ledger, the record of what a learner is asked for and what it sends.

    Without a `state_dir`, nothing is recorded. If the ledger is `required`, the methods raise FatalError when it is
    damaged or cannot be written. Otherwise, the learner logs a warning and continues.
    """

    def __init__(
        self, state_dir: Path | None = None, *, required: bool = False, site: SiteChoices | None = None
    ) -> None:
        self._site = {} if site is None else site.fields()
        self._file = None if state_dir is None else open_ledger(state_dir)
        self._required = required
        self._lock = threading.Lock()
        self._warned = False
        self._answer_kind = "statistics"
        """The kind of entry for the answer to the last question."""
        self.counts: Counter[str] = Counter()
        """Number of entries by kind. Those of earlier processes are included if the ledger is required."""
        if self._file is not None and required:
            try:
                self.counts.update(entry["kind"] for entry in read_ledger(self._file.path))
            except FileNotFoundError:
                pass
            except (OSError, LedgerError) as error:
                advice = "restore it from a backup, or move it away to start a new one"
                raise FatalError(ExitCode.SETTINGS, f"the site's ledger cannot be read: {error}; {advice}") from error

    def write(self, kind: str, **fields: Any) -> None:
        """Add an entry, and block until it is on disk."""
        with self._lock:
            self.counts[kind] += 1
            if self._file is not None:
                self._append(self._file, kind, fields)

    async def record(self, kind: str, **fields: Any) -> None:
        """Add an entry without blocking the event loop."""
        if self._file is not None:
            await asyncio.to_thread(self.write, kind, **fields)

    async def joined(self, response: pb.JoinResponse) -> None:
        """Record the terms of all later entries, and what the site has chosen itself."""
        terms = {name: value for name, value in fields_of(response).items() if name != "lease"}
        await self.record("terms", **terms, **self._site)

    def question(self, question: str, rows: int) -> None:
        """Record a question for the statistics, in full. Blocks until the entry is on disk."""
        self._answer_kind = "statistics"
        self.write("question", question=question, examples=rows)

    def analysis(self, question: str, rows: int, **step: Any) -> None:
        """Record a question of an analysis, or only its digest if it is long. Blocks until the entry is on disk."""
        self._answer_kind = "sums"
        self.write("analysis", **step, question=_digest_if_long(question), examples=rows)

    def total(self, question: MetricsQuestion | ValidationQuestion) -> None:
        """Record a question for a total of metrics. Blocks until the entry is on disk."""
        self._answer_kind = "maskedMetrics"
        if isinstance(question, ValidationQuestion):
            names = ["intervals" if question.shapes.keys() & {MOMENTS, FINE} else "subgroups"]
        else:
            names = [*question.sizes, *(f"tokens of {name}" for name in question.by_tokens)]
        self.write("total", modelVersion=question.version, names=names, sites=len(question.sites))

    def vote(self, question: VoteQuestion) -> None:
        """Record a question for a vote. Blocks until the entry is on disk."""
        self._answer_kind = "maskedVote"
        self.write(
            "vote",
            modelVersion=question.version,
            rival=question.rival,
            metric=question.metric,
            sites=len(question.sites),
        )

    async def message(self, message: pb.LearnerMessage) -> None:
        """Record a message of the Tasks stream. Heartbeats are left out, and so are the keys and shares of secure
        aggregation, which are secret."""
        if self._file is None:
            return
        for warning in message.warnings:
            await self.record("warning", **fields_of(warning))
        kind = message.WhichOneof("message")
        if kind == "masking":
            await self.record(kind, taskId=message.masking.task_id, step=message.masking.WhichOneof("reply"))
        elif kind == "sum":
            await self.sum(message.sum)
        elif kind not in (None, "heartbeat"):
            part = getattr(message, str(kind))
            await self.record(str(kind), **fields_of(part), bytes=part.ByteSize())

    async def sum(self, message: pb.SumMessage) -> None:
        """Record a step of a sum. Size and digest are those of the masked values."""
        if self._file is None:
            return
        for warning in message.warnings:
            await self.record("warning", **fields_of(warning))
        if message.values:
            digest = hashlib.sha256(message.values).hexdigest()
            await self.record(self._answer_kind, taskId=message.task_id, bytes=len(message.values), sha256=digest)
        elif message.failure:
            await self.record("failure", taskId=message.task_id, message=message.failure)
        elif message.HasField("masking"):
            await self.message(pb.LearnerMessage(masking=message.masking))
        if message.HasField("following"):
            await self.message(pb.LearnerMessage(masking=message.following))

    async def upload(self, result: Result, content: Content) -> None:
        """Record an upload. Size and digest are those of the values after encoding, masks and encryption, before
        compression."""
        if self._file is not None:
            await self.record(
                pb.UploadKind.Name(content.kind).removeprefix("UPLOAD_KIND_").lower(),
                taskId=result.task_id,
                initial=result.initial,
                **{name: True for name in ("merged", "encrypted") if getattr(result, name)},
                **fields_of(result.report),
                bytes=sum(buffer.nbytes for buffer in content.buffers),
                sha256=await asyncio.to_thread(_sha256, content.buffers),
            )

    async def leaving(self, error: str, reason: pb.LeaveReason.ValueType = pb.LEAVE_REASON_UNSPECIFIED) -> None:
        reason_field = {"reason": pb.LeaveReason.Name(reason).removeprefix("LEAVE_REASON_").title()} if reason else {}
        await self.record("leave", message=error, **reason_field)

    def _append(self, file: LedgerFile, kind: str, fields: dict[str, Any]) -> None:
        try:
            file.append(kind, fields)
        except OSError as error:
            problem = f"the site's ledger cannot be written: {error.strerror or error}"
            if self._required:
                raise FatalError(ExitCode.SETTINGS, f"{problem}; nothing is sent without an entry") from error
            if not self._warned:
                self._warned = True
                logs.logger(__name__).warning("%s; %s will be incomplete", problem, file.path)


def fields_of(message: Message) -> dict[str, Any]:
    """Return a message in protobuf's JSON form, without the lease, which is a credential."""
    fields = MessageToDict(message)
    fields.pop("leaseId", None)
    if "privacy" in fields:
        fields["epsilon"] = fields.pop("privacy").get("epsilon", 0.0)
    if isinstance(message, pb.TrainingReport | pb.Instruction):
        for value, entry in zip(message.values, fields.get("values", []), strict=True):
            if "array" in entry:  # Its name, dtype and shape stay readable.
                entry["array"]["data"] = f"sha256:{hashlib.sha256(value.array.data).hexdigest()}"
        if isinstance(digest := _digest_if_long(fields.get("values")), str):
            fields |= {"values": [{"name": value.name} for value in message.values], "valuesDigest": digest}
    if isinstance(message, pb.Evaluation) and message.validation.sums:
        fields["validation"]["sums"] = f"sha256:{hashlib.sha256(message.validation.sums).hexdigest()}"
    for sums in fields.get("sums", []):
        sums["values"] = _digest_if_long(sums.get("values", []))  # so that the name stays readable
    return {name: _digest_if_long(value) for name, value in fields.items()}


def instruction_fields(task: pb.Task) -> dict[str, Any]:
    """Return the field with a task's instruction for its entry, or no field if the instruction says nothing."""
    return {"instruction": fields_of(task.instruction)} if task.instruction.ByteSize() else {}


def _digest_if_long(value: Any) -> Any:
    """Return `value`, or the SHA-256 digest of its JSON if that is too long for a field of the ledger."""
    text = json.dumps(value, sort_keys=True)
    return value if len(text) <= _MAX_FIELD_CHARACTERS else f"sha256:{hashlib.sha256(text.encode()).hexdigest()}"


def _sha256(buffers: Iterable[Buffer]) -> str:
    digest = hashlib.sha256()
    for buffer in buffers:
        digest.update(buffer.data)
    return digest.hexdigest()
