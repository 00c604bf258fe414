"""A site's rules for the questions and answers behind the statistics of a table (`metisfl.tables.questions`)."""

import re
from collections import defaultdict
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field

from metisfl.logs import ContextLogger
from metisfl.spec.derived import recipe_of
from metisfl.spec.table import TableSpec, comparable
from metisfl.tables.batches import batches_of
from metisfl.tables.private_statistics import PrivateQuestion
from metisfl.tables.quantiles import MAX_STEPS
from metisfl.tables.questions import Moments, Presence, Ranges, ValuePresence, read_question
from metisfl.wire.releases import OLDEST_PEER
from metisfl.wire.sums import Summands
from metisfl_learner.exits import ExitCode, FatalError
from metisfl_learner.privacy import floors
from metisfl_learner.privacy.approval import Approval
from metisfl_learner.privacy.budgets import Budgets
from metisfl_learner.privacy.ledger import Ledger
from metisfl_learner.privacy.no_policy import Policy
from metisfl_learner.privacy.noisy_answers import NoisyAnswers
from metisfl_learner.privacy.record import SiteRecord
from metisfl_learner.privacy.rules import PolicyError
from metisfl_learner.privacy.site_rules import SiteRules
from metisfl_learner.terms import Terms
from metisfl_learner.warnings.pending_warnings import PendingWarnings

_SITE = re.compile(r"(study )?(site|cent(er|re)|hospital|clinic|institution|facility) ?(id|name|code|no|number)?")
"""The usual headings of a column that names the site."""


@dataclass(eq=False)
class Questions:
    """Checks each question about the statistics against the site's policy, and counts it towards `maxStatistics`.

    All questions of one collection of statistics count once together, and may be repeated. The controller chooses the
    federation's UID, so the UID cannot identify a collection. Instead, any question beyond those that one collection
    needs begins a new one.
    """

    policy: Policy
    record: SiteRecord
    _collection: tuple[Terms, int] | None = None
    """The terms and the number of rows of the current collection."""

    _asked: defaultdict[tuple[str, int], set[str]] = field(default_factory=lambda: defaultdict(set))
    """The questions of the current collection, by their kind and their batch of columns."""

    def admit(self, terms: Terms, text: str, rows: int) -> None:
        """Check and count a question. Raises PolicyError, FatalError if the record cannot be used, and ValueError if
        the text is no question."""
        question = read_question(text)
        if not isinstance(question, Presence | PrivateQuestion):
            self._check_contributors(question.contributors)

        max_of_kind = MAX_STEPS if isinstance(question, Ranges) else 1
        keys = [(question.kind, batch) for batch in batches_of(question, terms.table_spec)]
        is_beyond_collection = any(len(self._asked[key] | {text}) > max_of_kind for key in keys)
        if self._collection != (terms, rows) or is_beyond_collection:
            self.record.count("statistics", self.policy.max_statistics)
            self._collection = (terms, rows)
            self._asked.clear()
        for key in keys:
            self._asked[key].add(text)

    def _check_contributors(self, contributors: dict[str, int] | None) -> None:
        """Raise PolicyError if too few learners have a column. Masks do not hide a column to which the other learners
        add zeros."""
        if (masks := self.policy.secure_aggregation) is None:
            return
        if contributors is None:
            raise PolicyError(
                "secureAggregation.minContributors",
                "the controller has not counted the learners that have each column; upgrade it and all sites to "
                f"release {OLDEST_PEER} or later, or join when the statistics are known",
            )
        rare_columns = [name for name, count in contributors.items() if count < masks.min_contributors]
        if rare_columns:
            raise PolicyError(
                "secureAggregation.minContributors",
                f"the statistics of column {rare_columns[0]!r} need {masks.min_contributors} learners that have it",
            )


@dataclass(frozen=True)
class StatisticsGate:
    """Applies the site's rules to each answer about the statistics. `Gate.begin_sums` creates it."""

    terms: Terms
    rules: SiteRules
    approval: Approval | None
    questions: Questions
    budgets: Budgets | None
    ledger: Ledger
    log: ContextLogger
    warnings: PendingWarnings
    is_aggregator: bool
    """Whether this is an aggregator, whose learners have added the noise in their own gates."""

    accept_rows: Callable[[], None]
    """Compares the site's file, and the rows that the federation chooses in it, with earlier ones. It does so once."""

    varies: Callable[[str], bool]
    """Says whether a column varies in the site's whole file, of which an answer covers only a part."""

    def begin(self, rows: int | None) -> None:
        """Check that the site may send statistics. `rows` is its number of rows, or None if that is not yet known."""
        self._require_noise(self.terms.private_statistics)
        if self.approval is not None:
            self.approval.check_statistics()
        self.rules.policy.check_statistics(rows)
        floors.check_statistics(self.rules, self.terms, rows)

    def begin_answer(self, question: str, rows: int) -> None:
        """Check and count a question, and record it in the ledger. Call this before its answer is computed."""
        self.begin(rows)
        self._require_noise(_is_private_question(question))
        self.rules.policy.check_table(self.terms.table, collects=True)
        if self.rules.counts_statistics:
            self.questions.admit(self.terms, question, rows)
        self.accept_rows()
        self.ledger.question(question, rows)

    def release_answer(self, question: str, answer: Summands) -> Summands:
        """Return the answer, with noise if the statistics are private. Also raises SumError."""
        asked = read_question(question)
        if isinstance(asked, PrivateQuestion) and not self.is_aggregator:
            assert self.budgets is not None
            return NoisyAnswers(self.terms, self.budgets, self.ledger, self._warn).statistics(asked, answer)
        if isinstance(asked, ValuePresence) and self.rules.policy.spec.show_own_sums:
            return asked.consenting(answer)
        if isinstance(asked, Moments):
            self._warn_of_constant_columns(asked, answer)
        return answer

    def _warn(self, reason: str, message: str, *, private: str = "") -> None:
        self.log.warning("%s", private or message)
        self.warnings.add(reason, message)

    def _require_noise(self, is_private: bool) -> None:
        """Raise FatalError if a request's noise does not match the federation's differential privacy.

        `is_private` says whether the request is for noisy statistics. Exact ones are refused with differential privacy.
        Noisy ones are refused without it, because they lack the limits that protect exact statistics.
        """
        if self.terms.differential_privacy is not None and not is_private:
            raise FatalError(ExitCode.REFUSED, "the federation has differential privacy, and asks for exact statistics")
        if self.terms.differential_privacy is None and is_private:
            raise FatalError(ExitCode.REFUSED, "the federation asks for private statistics, and has no privacy budget")

    def _warn_of_constant_columns(self, asked: Moments, answer: Summands) -> None:
        """Warn of numeric columns that have the same value in all rows, because it may stand for a missing one.

        A category's values are declared, and a site may well have only one, as a school may have one sex.
        """
        columns = asked.totals(self.terms.table_spec, answer).columns
        constant = [name for name, column in columns.items() if column.is_constant and not self.varies(name)]
        suspects = _possible_placeholders(constant, self.terms.table_spec)
        if categories := [repr(name) for name in suspects if columns[name].categories]:
            self.log.info("these categories have one value in all of the site's rows: %s", ", ".join(categories))
        if numbers := [repr(name) for name in suspects if not columns[name].categories]:
            self._warn(
                "ColumnConstant",
                f"these columns have one value in all of the site's rows: {', '.join(numbers)}; check whether it "
                "stands for missing",
            )


def _possible_placeholders(constant: Sequence[str], table: TableSpec) -> list[str]:
    """Return those of a site's constant columns that are not expected to be constant.

    The site's own name is. So is the year or the month of a short period, whereas a placeholder makes all parts of a
    date constant.
    """
    expected = {name for name in constant if _SITE.fullmatch(comparable(name))}
    for date in recipe_of(table).table.columns:
        if date.parts and not date.named_parts.keys() <= set(constant):
            expected.update(date.named_parts)
    return [name for name in constant if name not in expected]


def _is_private_question(question: str) -> bool:
    """Return whether the text is a question for private statistics."""
    with suppress(ValueError):
        return isinstance(read_question(question), PrivateQuestion)
    return False
