"""Rounds on request: the request of an aggregator, and its result."""

import re
from collections.abc import Collection, Mapping
from dataclasses import dataclass
from itertools import zip_longest

import numpy as np

from metisfl.api.documents import WorkDocument
from metisfl.api.requests import (
    EvaluationSummary,
    RequestedRoundDocument,
    RoundRequest,
    TrainingSummary,
)
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.spec.termination import MetricSource
from metisfl.wire.layout import Buffer
from metisfl.wire.training import TrainingSettings
from metisfl_controller.rounds import messages as m
from metisfl_controller.rounds.requests import Request
from metisfl_controller.rounds.training.interface import RoundStatus
from metisfl_controller.rounds.values.evaluation import Mean, Total
from metisfl_controller.state.parts.evaluations import Evaluations
from metisfl_controller.state.parts.store_thread import StoreThread
from metisfl_controller.state.privacy import Spent
from metisfl_controller.state.records import RoundRecord
from metisfl_controller.state.requests import StoredRequest, write_request
from metisfl_controller.state.warnings import WarningList


@dataclass(eq=False)
class RequestedRound:
    """One request and its progress."""

    asked: RoundRequest
    deadline_at: float
    model: Buffer | None = None
    """The model to train from, until it is committed."""

    base_version: int | None = None
    """The version number of the model in this controller."""

    ended: bool = False
    failure: str = ""
    budget_spent: bool = False
    spent: Spent | None = None
    """With differential privacy: what the group had spent when the round ended."""
    noise_range: tuple[float, ...] = ()
    record: RoundRecord | None = None
    """The round that was made from the model."""

    @classmethod
    def stored(cls, found: StoredRequest, now: float) -> RequestedRound:
        """Restore a request that an earlier controller has received. An expired deadline starts again from `now`."""
        deadline_at = found.deadline_at
        if deadline_at <= now:
            # A parent that still needs the round has a new deadline too, as after `--resume`.
            deadline_at = now + (found.request.deadline_seconds or 0.0)
        return cls(found.request, deadline_at, base_version=found.base_version)

    @property
    def request(self) -> Request:
        """The request for the state machine."""
        return Request(
            deadline_at=self.deadline_at,
            train=self.asked.train,
            evaluate=self.asked.evaluate,
            base_version=self.base_version,
            overtime=self.asked.overtime_seconds,
            parent_waits=self.asked.deadline_seconds is None,
        )

    def fill(self, task: pb.Task) -> None:
        """Add the parent's training settings to a learner's task."""
        task.round = self.asked.round
        task.training.CopyFrom(TrainingSettings.of(self.asked).message())
        task.max_rounds = self.asked.max_rounds
        task.explicit_settings[:] = self.asked.explicit_settings
        task.uncertain_settings[:] = self.asked.uncertain_settings
        if self.asked.planned_rounds is not None:
            task.privacy.rounds = self.asked.planned_rounds
            # The parent sends its divergences as hexadecimal float64 values. For each order, the larger one counts.
            parent_divergences = np.frombuffer(bytes.fromhex(self.asked.divergences or ""), "<f8")
            pairs = zip_longest(task.privacy.divergences, parent_divergences, fillvalue=0.0)
            task.privacy.divergences[:] = map(max, pairs)

    async def take_model(self, base_version: int, store_thread: StoreThread) -> Buffer:
        """Store the request with the version number that its model will get, and hand over the model.

        Raises StateError.
        """
        assert self.model is not None
        model = self.model
        self.model = None
        self.base_version = base_version
        stored = StoredRequest(request=self.asked, deadline_at=self.deadline_at, base_version=base_version)
        await store_thread.run(lambda store: write_request(store.directory, stored))
        return model

    async def end(self, ended: m.RequestEnded, store_thread: StoreThread) -> None:
        """Record the result or the failure of the request. Raises StateError."""
        base_version = ended.request.base_version
        if self.asked.train and not ended.failure and base_version is not None:
            records = await store_thread.read(lambda history: history.rounds(base_version, 1))
            self.record = records[0]
            if self.asked.planned_rounds is not None:
                self.spent = await store_thread.run(lambda store: store.privacy.newest())
                self.noise_range = await store_thread.run(lambda store: store.privacy.noise_range())

        # The parent shows the message, so it gets the parent's round number. Each of those rounds is two versions here.
        self.failure = re.sub(r"^round [0-9]+:", f"round {self.asked.round}:", ended.failure)
        self.ended = True

    def document(
        self,
        evaluations: Evaluations,
        warnings: WarningList,
        status: RoundStatus | None,
        works: Collection[WorkDocument],
    ) -> RequestedRoundDocument:
        """Describe the request's progress for the aggregator.

        `status` is that of the current round, and `works` is the long work of the group's learners.
        """
        metrics = {} if self.base_version is None else evaluations.version_metrics.get(self.base_version, {})
        version_of_totals, totals = evaluations.totals.get(MetricSource.LEARNERS, (None, {}))
        if version_of_totals != self.base_version:
            totals = {}

        estimates = [work.seconds_left for work in works if work.seconds_left is not None]
        return RequestedRoundDocument(
            id=self.asked.id,
            ended=self.ended,
            message=self.failure,
            participants=status.participants if status else 0,
            contributions=status.contributions if status else 0,
            working=any(not work.stalled for work in works),
            seconds_left=max(estimates) if works and len(estimates) == len(works) else None,
            evaluate=self.asked.evaluate,
            evaluation=_evaluation_summary(metrics, totals) if metrics or totals else None,
            warnings=list(warnings) if self.ended or works else [],
            result=_training_summary(self.record, self.spent, self.noise_range) if self.record else None,
            budget_spent=self.budget_spent and bool(self.failure),
        )


def _evaluation_summary(metrics: Mapping[str, Mean], totals: Mapping[str, Total]) -> EvaluationSummary:
    """Summarise a version's metrics. Pooled metrics are given as sums, and the others as means."""
    means = {name: mean for name, mean in metrics.items() if not mean.pooled}
    example_counts = [mean.examples for mean in metrics.values()]
    example_counts += [total.examples for total in totals.values()]
    examples = max(example_counts)
    return EvaluationSummary(
        examples=examples,
        metrics=_values(means),
        sums={name: total.sums.tolist() for name, total in totals.items()},
        metric_examples=_partial_example_counts(means, examples) | _partial_example_counts(totals, examples),
        metric_tokens={name: mean.tokens for name, mean in means.items() if mean.tokens is not None},
    )


def _training_summary(record: RoundRecord, spent: Spent | None, noise_range: tuple[float, ...]) -> TrainingSummary:
    """Summarise a committed round of the group, and the privacy that it has spent, for the aggregator."""
    reports = record.contributed.values()
    means = record.training_means
    examples = sum(report.examples for report in reports)
    used_counts = [report.used_examples for report in reports]
    return TrainingSummary(
        version=record.version,
        contributors=len(reports),
        examples=examples,
        batches=sum(report.batches for report in reports),
        metrics=_values(means),
        metric_examples=_partial_example_counts(means, examples),
        used_examples=sum(used_counts) if all(used_counts) else 0,
        epsilon=spent.epsilon if spent is not None and spent.divergences.any() else None,
        divergences=[] if spent is None else spent.divergences.tolist(),
        noise_multipliers=list(noise_range) if all(noise_range) else [],
    )


def _values(means: Mapping[str, Mean]) -> dict[str, float]:
    return {name: mean.value for name, mean in means.items()}


def _partial_example_counts(means: Mapping[str, Mean | Total], examples: int) -> dict[str, int]:
    """Return the number of examples of each metric that covers fewer than all `examples`."""
    return {name: mean.examples for name, mean in means.items() if mean.examples < examples}
