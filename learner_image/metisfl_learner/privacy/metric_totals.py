"""A site's part in the masked totals of metrics (`metisfl.wire.masked_metrics`).

Two totals can be subtracted. So the site helps to open totals for only one set of sites in the whole federation. It
records this set itself, because the controller may have been modified, or restored from a backup. A federation that
starts from a model which an earlier one has trained keeps to the earlier one's set (`metisfl.sites.totalled_models`).

Votes (`metisfl.wire.votes`) can have any set of sites, but the site helps to open only one for each version. Totals of
losses alone can have any set too, like the masked sums of updates.
"""

import hashlib
import json
import math
import threading
from collections.abc import Sequence
from contextlib import suppress
from copy import copy
from dataclasses import dataclass, field
from pathlib import Path

import numpy as np
from numpy.typing import NDArray

from metisfl.host.files import write_private
from metisfl.metrics.pooled import sums_of
from metisfl.metrics.tokens import UNKNOWN
from metisfl.metrics.validation import parse_shapes, unpacked
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.secure_aggregation.roster import alias_of
from metisfl.sites.budget_file import RecordError
from metisfl.sites.record import Record
from metisfl.sites.totalled_models import TotalledModel, add_models, read_models
from metisfl.wire.limits import MAX_ERROR_CHARACTERS
from metisfl.wire.masked_metrics import KEEPS_TO_EARLIER_SITES, TOTALLED_BEFORE, LossQuestion, Measured, MetricsQuestion
from metisfl.wire.masked_validation import ValidationQuestion
from metisfl.wire.votes import VoteQuestion
from metisfl_learner.exits import ExitCode, FatalError
from metisfl_learner.privacy.ledger import Ledger
from metisfl_learner.privacy.masking import Masks
from metisfl_learner.privacy.metric_details import VALIDATIONS_FILE, StoredDetails
from metisfl_learner.privacy.own_scores import OwnScores
from metisfl_learner.privacy.protection import Protection
from metisfl_learner.privacy.record import fatal_if_unusable
from metisfl_learner.terms import Terms

FILE = "metric-totals.json"
_LOSSES = "losses"


@dataclass
class _Record:
    """The totals that the site has helped to open in one federation."""

    first_sites: list[str] = field(default_factory=list)
    opened: dict[str, str] = field(default_factory=dict)
    """The scope for which each of `_Sum.subjects` was opened."""

    @property
    def own_sites(self) -> list[str]:
        """The sites of this federation's totals. Until it has one, `first_sites` can be another federation's."""
        return self.first_sites if "metrics" in self.opened else []


@dataclass
class _Sum:
    """The total that is being added up. `words` is this site's part, and `statement` what all sites must agree on."""

    task_id: str
    question: MetricsQuestion | ValidationQuestion | VoteQuestion
    words: NDArray[np.uint32]
    statement: str
    examples: int
    model_digest: str
    sites_digest: str = ""

    def subjects(self, sites_digest: str) -> dict[str, str]:
        """Return what this total opens, each with the one scope for which it may be opened."""
        if isinstance(vote := self.question, VoteQuestion):
            return {f"votes on version {vote.version}": f"{vote.rival} {vote.metric} {sites_digest}"}
        if isinstance(self.question, LossQuestion):
            # Version 0 can have a total although no site has few events.
            return {_LOSSES: ""} if self.question.version else {}
        return {"metrics": sites_digest, f"version {self.question.version}": str(self.examples)}


def sizes_of(evaluation: pb.Evaluation) -> dict[str, int]:
    """Return the sizes of an evaluation's metrics in a total, by name."""
    return {name: measured.size for name, measured in sorted(_measured(evaluation).items())}


def _measured(evaluation: pb.Evaluation) -> dict[str, Measured]:
    examples = evaluation.examples
    tokens = evaluation.tokens
    metrics = {name: Measured(math.nan, examples, tokens.get(name)) for name in evaluation.undefined_metrics}
    for metric in evaluation.metrics:
        metrics[metric.name] = Measured(
            metric.value, min(metric.examples or examples, examples), tokens.get(metric.name)
        )
    for sums in evaluation.sums:
        metrics[sums.name] = Measured(sums_of(sums.name, sums.values), min(sums.examples or examples, examples))
    return metrics


class MetricTotals:
    """Keeps the metrics of the latest evaluation or the details of all, and answers the steps of their total.

    Without a `state_dir`, earlier totals are remembered only until the process ends. Without the record of a `dataset`,
    those of other federations are not known.
    """

    def __init__(
        self, ledger: Ledger, state_dir: Path | None, dataset: Record | None = None, *, may_vote: bool = True
    ) -> None:
        self._ledger = ledger
        self._state_dir = state_dir
        self._dataset = dataset
        self._may_vote = may_vote
        self._scores = OwnScores(None)
        self._details = self._validations = StoredDetails(None)
        self._file = None if state_dir is None else state_dir / FILE
        self._records: dict[str, _Record] = {}
        self._record = _Record()
        self._terms: Terms | None = None
        self._offered: tuple[pb.Evaluation, str] | None = None
        """With masked metrics: the latest evaluation, and the digest of its model."""
        self._losses: tuple[pb.Evaluation, str] | None = None
        """The same for the latest losses that were kept back."""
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
        uids = (terms.federation_uid, *terms.earlier_uids)
        self._scores = OwnScores(self._state_dir, uids)
        self._details = StoredDetails(self._state_dir, uids)
        self._validations = StoredDetails(self._state_dir, uids, VALIDATIONS_FILE)
        known_uids = (uid for uid in uids if uid in self._records)
        self._record = self._records.setdefault(next(known_uids, terms.federation_uid), _Record())
        self._terms = terms
        self._offered = self._losses = self._sum = None

    def hold(self, evaluation: pb.Evaluation, min_count: int, model_digest: str) -> pb.Evaluation:
        """Keep an evaluation's metrics, and return the message that names them without any value. This writes to disk,
        and raises FatalError."""
        sizes = sizes_of(evaluation)
        version = evaluation.model_version
        with fatal_if_unusable():
            self._remember_model(model_digest, version)
        held = pb.HeldMetrics(sizes=sizes, first_sites=self._record.own_sites, min_count=min_count)
        held.has_tokens.update({name: tokens != UNKNOWN for name, tokens in evaluation.tokens.items()})
        if self._may_vote and sizes:
            self._scores.add(evaluation)
            held.scored_versions.extend(self._scores.comparable(version))

        message = pb.Evaluation(
            task_id=evaluation.task_id, model_version=version, examples=evaluation.examples, held=held
        )
        offered = copy(evaluation)
        offered.held.CopyFrom(held)
        self._offered = offered, model_digest
        return message

    @property
    def has_masked_losses(self) -> bool:
        """Whether losses of this federation were added up because a site has few events."""
        return _LOSSES in self._record.opened

    def keep_losses(self, losses: pb.Evaluation, model_digest: str) -> None:
        """Keep a version's losses until the next evaluation."""
        self._losses = losses, model_digest

    def keep_details(self, details: pb.Evaluation, model_digest: str) -> None:
        """Store a version's details, in case it becomes the result. This writes to disk."""
        with suppress(RecordError):  # The site then refuses the total.
            self._remember_model(model_digest, details.model_version)
        self._details.add(details, model_digest)

    def keep_validation(self, evaluation: pb.Evaluation, validation: pb.Validation, model_digest: str) -> None:
        """Store the sums of a version's validation, as `keep_details` does."""
        kept = pb.Evaluation(
            model_version=evaluation.model_version, examples=evaluation.examples, validation=validation
        )
        self._validations.add(kept, model_digest)

    def _remember_model(self, digest: str, version: int) -> list[str]:
        """Return the only sites with which a model's metrics may be added up, or nothing if it has none yet.

        A version without a total is recorded too, because it is similar to those that have one. Raises RecordError.
        """
        if self._dataset is None:
            return []
        file = self._dataset.totals_file
        with self._dataset.budget.locked():
            if (known := read_models(file).get(digest)) is None:
                if self._record.first_sites:
                    add_models(file, {digest: TotalledModel(self._record.first_sites, is_trained=version > 0)})
                return self._record.first_sites
        if known.is_trained and not self._record.first_sites:
            self._record.first_sites = known.sites
            try:
                self._save()
            except ValueError as error:
                raise RecordError(str(error)) from error
        return known.sites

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
        text = task.question
        question = (
            LossQuestion.parse(text)
            or VoteQuestion.from_json(text)
            or ValidationQuestion.from_json(text)
            or MetricsQuestion.from_json(text)
        )
        if self._sum is not None and self._sum.task_id == task.task_id:
            raise ValueError("each query needs new keys")
        if isinstance(question, ValidationQuestion):
            offered = self._validations.of(question.version)
        elif isinstance(question, LossQuestion):
            offered = self._losses
        else:
            offered = self._offered or self._details.of(question.version)
        if offered is None or self._terms is None:
            raise ValueError("this learner has restarted since it evaluated the version")
        evaluation, model_digest = offered
        metrics = _measured(evaluation)
        if evaluation.model_version != question.version or alias_of(self._terms.learner_id) not in question.sites:
            raise ValueError("the query is about another version, or about other learners")
        if isinstance(question, VoteQuestion):
            if question.rival not in evaluation.held.scored_versions or question.metric not in metrics:
                raise ValueError("this learner has not offered this vote")
            words = question.answer(self._scores.of(question.version), self._scores.of(question.rival)).words()
            self._ledger.vote(question)
        elif isinstance(question, ValidationQuestion):
            self._check_earlier_federations(question, model_digest)
            validation = evaluation.validation
            words = question.answer(unpacked(validation.sums, parse_shapes(validation.shapes))).words()
            self._ledger.total(question)
        else:
            if not isinstance(question, LossQuestion):
                self._check_earlier_federations(question, model_digest)
            words = question.answer(metrics).words()
            self._ledger.total(question)
        statement = f"{model_digest} {task.question}"
        return _Sum(task.task_id, question, words, statement, evaluation.examples, model_digest)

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

    def _check_earlier_federations(self, question: MetricsQuestion | ValidationQuestion, model_digest: str) -> None:
        """Raise ValueError if another federation's total of this model, or of one that it descends from, has other
        sites. That federation may be running at the same time."""
        try:
            model_sites = self._remember_model(model_digest, question.version)
        except RecordError as error:
            raise ValueError("the record of the data set cannot be used") from error
        # `_check_step` compares the sites with those of this federation's own totals.
        permitted: tuple[Sequence[str], ...] = ([], question.sites, self._record.own_sites)
        if self._record.first_sites not in permitted:
            raise ValueError(KEEPS_TO_EARLIER_SITES)
        if model_sites not in permitted:
            raise ValueError(TOTALLED_BEFORE)

    def _record_opening(self, current: _Sum) -> None:
        if not isinstance(current.question, VoteQuestion | LossQuestion):
            self._record.first_sites = self._record.first_sites or list(current.question.sites)
            self._check_earlier_federations(current.question, current.model_digest)
        self._record.opened |= current.subjects(current.sites_digest)
        self._save()

    def _save(self) -> None:
        if self._file is None:
            return
        try:
            self._file.parent.mkdir(parents=True, exist_ok=True)
            write_private(self._file, json.dumps({uid: vars(kept) for uid, kept in self._records.items()}).encode())
        except OSError as error:
            raise ValueError(f"{FILE} cannot be written: {error.strerror}") from error
