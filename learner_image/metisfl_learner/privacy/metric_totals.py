"""A site's part in the masked totals of metrics (`metisfl.wire.masked_metrics`).

Two totals can be subtracted. So the site helps to open totals for only one set of sites in the whole federation. It
records this set itself, because the controller may have been modified, or restored from a backup.
"""

from __future__ import annotations

import hashlib
import json
import math
import threading
from dataclasses import dataclass, field
from pathlib import Path

import numpy as np
from numpy.typing import NDArray

from metisfl.host.files import write_private
from metisfl.metrics.pooled import sums_of
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.secure_aggregation.roster import alias_of
from metisfl.wire.limits import MAX_ERROR_CHARACTERS
from metisfl.wire.masked_metrics import Measured, MetricsQuestion
from metisfl_learner.exits import ExitCode, FatalError
from metisfl_learner.privacy.ledger import Ledger
from metisfl_learner.privacy.masking import Masks
from metisfl_learner.privacy.protection import Protection
from metisfl_learner.terms import Terms

FILE = "metric-totals.json"


@dataclass
class _Record:
    """The totals that the site has helped to open in one federation."""

    first_sites: list[str] = field(default_factory=list)
    opened: dict[str, str] = field(default_factory=dict)
    """The scope for which each of `_Sum.subjects` was opened."""


@dataclass
class _Sum:
    """The total that is being added up. `words` is this site's part, and `statement` what all sites must agree on."""

    task_id: str
    question: MetricsQuestion
    words: NDArray[np.uint32]
    statement: str
    examples: int
    sites_digest: str = ""

    def subjects(self, sites_digest: str) -> dict[str, str]:
        """Return what this total opens, each with the one scope for which it may be opened."""
        return {"metrics": sites_digest, f"version {self.question.version}": str(self.examples)}


class MetricTotals:
    """Keeps the metrics of the latest evaluation, and answers the steps of their total.

    Without a `state_dir`, earlier totals are remembered only until the process ends.
    """

    def __init__(self, ledger: Ledger, state_dir: Path | None) -> None:
        self._ledger = ledger
        self._file = None if state_dir is None else state_dir / FILE
        self._records: dict[str, _Record] = {}
        self._record = _Record()
        self._terms: Terms | None = None
        self._held: tuple[pb.Evaluation, dict[str, Measured], str] | None = None
        """The latest evaluation as it was sent, its metrics, and the digest of its model."""
        self._sum: _Sum | None = None
        self._replying = threading.Lock()
        """A reply to a broken stream may still be running in its thread when the next step arrives."""

    def accept(self, terms: Terms) -> None:
        """Load the record of the federation, or of one that it continues. Raises FatalError."""
        if terms == self._terms:
            return
        try:
            if self._file is not None and self._file.exists():
                self._records = {uid: _Record(**fields) for uid, fields in json.loads(self._file.read_bytes()).items()}
        except (OSError, ValueError, TypeError, AttributeError) as error:
            problem = f"{self._file} records which totals of metrics were opened, and cannot be read: {error}"
            raise FatalError(ExitCode.SETTINGS, f"{problem}. Restore it from a backup, or delete it") from error
        known_uids = (uid for uid in (terms.federation_uid, *terms.earlier_uids) if uid in self._records)
        self._record = self._records.setdefault(next(known_uids, terms.federation_uid), _Record())
        self._terms = terms
        self._held = self._sum = None

    def hold(self, evaluation: pb.Evaluation, min_count: int, model_digest: str) -> pb.Evaluation:
        """Keep an evaluation's metrics, and return the message that names them without any value."""
        examples = evaluation.examples
        metrics = dict.fromkeys(evaluation.undefined_metrics, Measured(math.nan, examples))
        for metric in evaluation.metrics:
            metrics[metric.name] = Measured(metric.value, min(metric.examples or examples, examples))
        for sums in evaluation.sums:
            metrics[sums.name] = Measured(sums_of(sums.name, sums.values), min(sums.examples or examples, examples))

        sizes = {name: metrics[name].size for name in sorted(metrics)}
        message = pb.Evaluation(
            task_id=evaluation.task_id,
            model_version=evaluation.model_version,
            examples=examples,
            held=pb.HeldMetrics(sizes=sizes, first_sites=self._record.first_sites, min_count=min_count),
        )
        self._held = message, metrics, model_digest
        return message

    def reply(self, task: pb.SumTask, masks: Protection) -> pb.SumMessage:
        """Return the reply to a step of a total, which is a failure if the site refuses. This writes to disk."""
        try:
            with self._replying:
                return self._take_step(task, masks)
        except ValueError as error:
            return pb.SumMessage(task_id=task.task_id, failure=str(error)[:MAX_ERROR_CHARACTERS])

    def _take_step(self, task: pb.SumTask, masks: Protection) -> pb.SumMessage:
        if not isinstance(masks, Masks):
            raise ValueError("this learner has no masks")
        if task.HasField("question"):
            self._sum = current = self._begin(task)
            step: pb.LearnerMessage | None = masks.begin(task.task_id)
        else:
            current = self._check_step(task)
            step = masks.respond(pb.Task(task_id=task.task_id, masking=task.masking))
        if step is not None:
            return pb.SumMessage(task_id=task.task_id, masking=step.masking)
        words = masks.protect_sum(task.task_id, current.statement, current.words)
        return pb.SumMessage(task_id=task.task_id, values=words.tobytes(), attestation=masks.attest_sum(task.task_id))

    def _begin(self, task: pb.SumTask) -> _Sum:
        """Check a question, record it in the ledger, and compute the answer. Raises ValueError."""
        question = MetricsQuestion.from_json(task.question)
        if self._sum is not None and self._sum.task_id == task.task_id:
            raise ValueError("each query needs new keys")
        if self._held is None or self._terms is None:
            raise ValueError("this learner has restarted since it evaluated the version")
        evaluation, metrics, model_digest = self._held
        if evaluation.model_version != question.version or alias_of(self._terms.learner_id) not in question.sites:
            raise ValueError("the query is about another version, or about other learners")
        words = question.answer(metrics).words()
        self._ledger.total(question)
        return _Sum(
            task.task_id, question, words, statement=f"{model_digest} {task.question}", examples=evaluation.examples
        )

    def _check_step(self, task: pb.SumTask) -> _Sum:
        """Check that a step leads to a total over exactly the question's sites, and return it. Raises ValueError."""
        current = self._sum
        if current is None or current.task_id != task.task_id:
            raise ValueError("this learner has not answered the query")
        sites = current.question.sites
        step = task.masking

        if step.HasField("roster"):
            if current.sites_digest or len(step.roster.members) != len(sites):
                raise ValueError("the roster does not have the sites of the query")
            # The controller chooses the names, but cannot choose identity keys.
            identities = sorted(member.identity.hex() for member in step.roster.members)
            digest = hashlib.sha256(json.dumps([sites, identities]).encode()).hexdigest()[:32]
            for subject, scope in current.subjects(digest).items():
                if self._record.opened.get(subject, scope) != scope:
                    raise ValueError(f"a total of {subject} was already opened for other sites or examples")
            current.sites_digest = digest
        elif step.HasField("contributors"):
            if not current.sites_digest or len(set(step.contributors.positions)) != len(sites):
                raise ValueError("not all sites of the query have contributed")
            self._record_opening(current)
        return current

    def _record_opening(self, current: _Sum) -> None:
        self._record.first_sites = list(current.question.sites)
        self._record.opened |= current.subjects(current.sites_digest)
        if self._file is None:
            return
        try:
            self._file.parent.mkdir(parents=True, exist_ok=True)
            write_private(self._file, json.dumps({uid: vars(kept) for uid, kept in self._records.items()}).encode())
        except OSError as error:
            raise ValueError(f"{FILE} cannot be written: {error.strerror}") from error
