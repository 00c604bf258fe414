"""Adds the noise of private statistics and metrics, after it has been paid for.

Each answer is stored before it is sent. The same question then gets the same answer, also after a restart, so the noise
cannot be averaged out. Any other question is charged again.

The histograms of metrics are not masked, so each has all the noise that its site needs. An evaluation that fails has
been paid for.
"""

import hashlib
import math
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING

import numpy as np

from metisfl.differential_privacy.accountant import as_divergences, divergences
from metisfl.differential_privacy.budget import BudgetSpentError
from metisfl.differential_privacy.integer_noise import SCALE, with_noise
from metisfl.differential_privacy.shares import metrics_noise, statistics_noise
from metisfl.faults import Warn
from metisfl.metrics.private import NOISY_COUNTS
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.sites.budget_file import largest, read_checked, write_checked
from metisfl.wire.layout import Buffer
from metisfl.wire.sums import SumError, Summands
from metisfl_learner.privacy.budgets import Budgets, ChargedSteps, NoisyAnswer
from metisfl_learner.privacy.ledger import Ledger
from metisfl_learner.privacy.record import fatal_if_unusable
from metisfl_learner.terms import Terms
from metisfl_learner.user_code.checks import OutOfBudgetError

if TYPE_CHECKING:
    from metisfl.tables.private_statistics import PrivateQuestion

FILE = "private-answers.json"
"""The file in the learner's state directory. It maps the digest of each question to its answer, or to null if the
answer is only paid for."""


@dataclass(frozen=True)
class NoisyAnswers:
    """Produces the noisy answers of a federation with differential privacy: statistics and metrics.

    The methods block. They raise FatalError if the site's budget is spent, or if a file cannot be used.
    """

    terms: Terms
    budgets: Budgets
    ledger: Ledger
    warn: Warn

    def statistics(self, question: PrivateQuestion, exact: Summands) -> Summands:
        """Return the exact summands with noise. Raises SumError if the federation's budget is spent."""
        # Imported only here, because learners without a table start faster without pydantic.
        from metisfl.tables.private_statistics import PrivateDeviations

        sensitivity = question.sensitivity(self.terms.table_spec)
        if not sensitivity:
            return exact

        # Describe the training that follows. `units` is the number of rows or persons, which is sent without noise.
        units, *values = exact.wide
        plan = question.plan
        steps = plan.steps or plan.epochs * math.ceil(max(units, 1) / plan.batch_size)
        rate = plan.batch_size / max(units, plan.batch_size)
        training = ChargedSteps(rate=rate, count=steps, rounds_left=plan.rounds, rounds=plan.rounds)

        try:
            noise = statistics_noise(self._privacy.epsilon, self._privacy.delta)
            known_divergences = plan.divergences
            if isinstance(question, PrivateDeviations):
                # The means came first, also if the record of them is lost.
                known_divergences = largest([as_divergences(known_divergences), divergences(1.0, noise, 1)]).tolist()
            noisy_values = self._answer_once(
                question.content.encode(),
                cost=NoisyAnswer(multiplier=noise, training=training),
                answer=lambda: [units, *with_noise(values, noise * sensitivity * SCALE)],
                known=known_divergences,
            )
        except BudgetSpentError, OutOfBudgetError:
            raise SumError("the privacy budget does not allow these statistics") from None
        return Summands(tuple(noisy_values), exact.counts)

    def metrics(self, model: Buffer, histogram: Callable[[], Sequence[int]]) -> pb.MetricSums | None:
        """Return a model's histogram with noise; None if the budget of the held-out rows is spent. `histogram`
        evaluates the model. Its errors depend on the rows, so it is only called when the answer has been paid for."""
        try:
            noise = metrics_noise(self._privacy.epsilon, self._privacy.delta, self._privacy.private_evaluations)
            cost = NoisyAnswer(multiplier=noise, held_out=True)
            counts = self._answer_once(model.data, cost, lambda: with_noise(histogram(), noise * SCALE))
        except BudgetSpentError, OutOfBudgetError:
            return None
        variances = [noise**2] * len(counts)
        return pb.MetricSums(name=NOISY_COUNTS, values=[*np.divide(counts, SCALE), *variances])

    @property
    def _privacy(self) -> pb.DifferentialPrivacy:
        assert self.terms.differential_privacy is not None
        return self.terms.differential_privacy

    def _answer_once(
        self,
        question: memoryview | bytes,
        cost: NoisyAnswer,
        answer: Callable[[], list[int]],
        known: Sequence[float] = (),
    ) -> list[int]:
        """Return the stored answer to a question. A new question is charged, and its answer is computed and stored."""
        terms = (cost.account(self.terms.federation_uid), self.terms.table, self._privacy.SerializeToString())
        question_digest = hashlib.sha256(question).digest()
        key = hashlib.sha256(repr(terms).encode() + question_digest).hexdigest()

        stored = self._read()
        if key not in stored:
            charge = self.budgets.charge(self.terms, cost, known, self.warn)
            self.ledger.write(
                "charge",
                purpose="metrics" if cost.held_out else "statistics",
                steps=cost.count,
                samplingRate=cost.rate,
                noiseMultiplier=charge.noise_multiplier,
                epsilon=charge.spent.epsilon,
            )
            # Mark the answer as paid for. A cancelled or killed evaluation has released nothing, and can be repeated.
            self._store(key, None)
        return stored.get(key) or self._store(key, answer())

    def _read(self) -> dict[str, list[int] | None]:
        with fatal_if_unusable():
            return read_checked(self.budgets.state_dir / FILE, "answers", dict) or {}

    def _store(self, key: str, answer: list[int] | None) -> list[int]:
        """Store an answer under `key`, and return it.

        If another process has stored one first, that one is kept and returned.
        """
        with self.budgets.locked():
            answers = self._read()
            answers[key] = answers.get(key) or answer
            write_checked(self.budgets.state_dir / FILE, "answers", answers)
        return answers[key] or []
