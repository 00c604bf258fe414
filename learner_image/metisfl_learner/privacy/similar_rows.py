"""Detects sums whose rows differ from those of other sums by only a few persons.

Subtracting the two results could reveal those persons' values. Each analysis is compared with all earlier ones on the
data set, and a site's whole file with all that have given exact sums before (docs/privacy/site-policy.md).
"""

import hashlib
import hmac
import os
import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import replace
from datetime import UTC, datetime
from itertools import chain, groupby
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from metisfl.logs import ContextLogger
from metisfl.sites.budget_file import RecordError
from metisfl.sites.record import Record
from metisfl.sites.row_history import FILE, Notice, Outcome, RecordedSet, RowHistory
from metisfl.sites.row_sets import TABLE, Difference, RowSet, RowSetComparison, Snapshot, UsedRows
from metisfl.spec.studies import read_analyses
from metisfl.text import plural
from metisfl_learner.exits import ExitCode, FatalError
from metisfl_learner.privacy.ledger import Ledger
from metisfl_learner.privacy.rules import PolicyError
from metisfl_learner.privacy.site_rules import SiteRules
from metisfl_learner.terms import Terms


class _Similar(NamedTuple):
    own: RecordedSet
    other: RecordedSet
    difference: Difference
    """How the two sets differ, or the size of `own` if `other` is the same set."""

    def __str__(self) -> str:
        persons = plural(self.difference.persons, "person")
        if self.other is self.own:
            return f"the rows {_in_words(self.own)} are those of only {persons}; results can show their values"
        how = f"differ by {persons}" if self.difference.is_certain else f"may differ by only {persons}"
        why = "" if self.difference.is_certain else ", as rows of the file have changed"
        return (
            f"the rows {_in_words(self.own)} {how} from those {_in_words(self.other)}{why}; together, the "
            "results can show their values"
        )


class Findings(NamedTuple):
    """What a learner would find if it compared a study's rows."""

    exception: str = ""
    """The study's name for `rowSetExceptions`."""

    refused: Sequence[str] = ()
    answered: Sequence[str] = ()
    """A message for each similarity for which the learner would refuse the study, and of which it would only warn."""


class _Study:
    """The sets of rows that one study's analyses use. Rows are identified with the key of one `RowHistory`."""

    def __init__(self, terms: Terms, used: UsedRows, key: str) -> None:
        self.key = key
        self.snapshot, order = Snapshot.of(used, bytes.fromhex(key))
        self.rows: dict[RecordedSet, RowSet] = {}
        place = hmac.new(bytes.fromhex(key), os.fsencode(used.path), "sha256").hexdigest()[:16] if used.path else ""
        self.file = RecordedSet.of_file(terms.federation, place, self.snapshot.name, bitmap="")

        # The digest covers the study's declaration and all of its sets, with the rows in the snapshot's order.
        content = hmac.new(bytes.fromhex(key), f"{terms.table}{terms.analyses}{self.snapshot.name}".encode(), "sha256")
        sets = {}
        for name, variants in used.sets.items():
            sets[name] = [rows[order] for rows in variants]
        parts = {name: _reordered(by_column, order) for name, by_column in used.of_columns.items()}
        conditions = {name: _reordered(by_text, order) for name, by_text in used.conditions.items()}
        subsets = [by_name.values() for by_name in (*parts.values(), *conditions.values())]
        for rows in chain(*sets.values(), *subsets):
            content.update(np.packbits(rows).data)
        self.exception = f"{terms.federation}/{content.hexdigest()[:12]}"
        """Names the study for `rowSetExceptions`. It changes with the analyses and with the site's rows. It does not
        cover the UID, because a coordinator may have to create the federation again after a refusal."""

        run = _digest(terms.federation_uid + self.exception)
        definitions = {spec.name: spec.model_dump_json(exclude={"name"}) for spec in read_analyses(terms.analyses)}
        for analysis, definition in (definitions or {TABLE: terms.table}).items():
            # A column with missing values has a set of its own. The other columns share the analysis's sets.
            rows_by_column = parts.get(analysis, {})
            other_columns = [name for name in used.columns.get(analysis, ()) if name not in rows_by_column]
            columns = _with_sources(other_columns, used)
            whole = RecordedSet(
                study=terms.federation,
                run=run,
                analysis=analysis,
                definition=_digest(definition),
                variant=0,
                snapshot="",
                bitmap="",
                columns=columns,
            )

            for variant, rows in enumerate(sets[analysis]):
                self.rows[replace(whole, variant=variant)] = rows
            for condition, rows in conditions.get(analysis, {}).items():
                self.rows[replace(whole, condition=condition)] = rows
            for name, rows in rows_by_column.items():
                self.rows[replace(whole, columns=_with_sources([name], used), is_part=True)] = rows

        # Leave out empty sets, because a site without rows for an analysis only adds zeros.
        self.rows = {row_set: rows for row_set, rows in self.rows.items() if rows.any()}

    def unrecorded(self, history: RowHistory, analysis: str | None) -> list[RecordedSet]:
        """Return the row sets of `analysis`, or of all analyses for None, that the history does not have yet.

        A recorded set was already checked, before a restart or by another learner of the group.
        """
        recorded = {replace(row_set, snapshot="", bitmap="") for row_set in history.sets}
        return [row_set for row_set in self.rows if analysis in (None, row_set.analysis) and row_set not in recorded]

    def similar(self, sets: Sequence[RecordedSet], history: RowHistory, min_count: int) -> list[_Similar]:
        """Return for each analysis of these sets the first similar set among them or in the history, if there is
        one."""
        if not sets:
            return []
        by_analysis: dict[str, _Similar] = {}

        # A condition that selects only a few persons reveals them without any other set.
        for checked in sets:
            if not checked.condition:
                continue
            persons = self.snapshot.count(self.rows[checked], min_count)
            if persons < min_count:
                by_analysis.setdefault(checked.analysis, _Similar(checked, checked, Difference(persons)))

        # Compare each set with those before it, and with the recorded ones.
        sizes = {checked: np.count_nonzero(self.rows[checked]) for checked in sets}
        for comparison, other, other_rows, later_sets in self._sets_to_compare(sets, history):
            other_size = np.count_nonzero(other_rows)
            for checked in later_sets:
                if checked.analysis in by_analysis or not checked.is_compared_with(other):
                    continue
                if comparison.counts_rows and abs(sizes[checked] - other_size) >= min_count:
                    continue
                if difference := comparison.small_difference(other_rows, self.rows[checked], min_count):
                    by_analysis[checked.analysis] = _Similar(checked, other, difference)
        return list(by_analysis.values())

    def similar_file(self, history: RowHistory, min_count: int) -> _Similar | None:
        """Return the first file that has given exact sums and is similar to this study's, unless that has itself."""
        files = history.summed_files()
        findings = []
        for name, entries in files.items():
            comparison = RowSetComparison(history.snapshot(name), self.snapshot)
            if comparison.is_unchanged:
                return None
            # Unrelated files can have nearly the same size, and one record can serve several of them.
            is_in_same_place = any(entry.definition == self.file.definition for entry in entries)
            is_related = is_in_same_place or comparison.shares_most_rows
            if is_related and (difference := comparison.small_file_difference(min_count)):
                earlier = RecordedSet.of_file(entries[0].study, "", name, bitmap="")
                findings.append(_Similar(self.file, earlier, difference))
        return next(iter(findings), None)

    def _sets_to_compare(
        self, sets: Sequence[RecordedSet], history: RowHistory
    ) -> Iterator[tuple[RowSetComparison, RecordedSet, RowSet, Sequence[RecordedSet]]]:
        """Yield each of `sets`, and then each recorded set, with what is needed to compare other sets with it.

        Each item has the comparison of the set's snapshot with this study's, the set, its rows, and those of `sets`
        that are to be compared with it.
        """
        comparison = RowSetComparison(self.snapshot, self.snapshot)
        for index, other in enumerate(sets):
            yield comparison, other, self.rows[other], sets[index + 1 :]

        # Sets that several studies have used are compared once, and each snapshot is loaded once.
        earlier = (recorded for recorded in history.sets if recorded.analysis != FILE)
        distinct = {replace(recorded, study="", run="", analysis=""): recorded for recorded in earlier}
        for snapshot_name, others in groupby(sorted(distinct.values(), key=_snapshot_of), _snapshot_of):
            snapshot = history.snapshot(snapshot_name)
            comparison = RowSetComparison(snapshot, self.snapshot)
            for other in others:
                yield comparison, other, history.rows(other.bitmap, snapshot), sets


class SimilarRows:
    """Checks whether analyses use nearly the same rows, and then warns the site's steward or refuses them.

    Without a `record`, only the analyses of this study are compared. `file_record` keeps the files that have given
    exact sums, which a site does also without a policy. The methods block, and raise PolicyError and FatalError.
    """

    def __init__(
        self,
        terms: Terms,
        rules: SiteRules,
        record: Record | None,
        ledger: Ledger,
        log: ContextLogger,
        file_record: Record | None = None,
    ) -> None:
        self._terms = terms
        self._record = record
        has_noise = terms.private_statistics and rules.trusts_noise(terms.differential_privacy)
        self._file_record = None if has_noise else file_record
        self._refuses_files = rules.refuses_similar_files
        self._ledger = ledger
        self._log = log
        self._refuses = rules.policy.spec.refuses_similar_rows
        self._exceptions = rules.policy.spec.row_set_exceptions or ()
        self._min_count = max(terms.table_spec.min_count, rules.min_row_difference)
        self._in_memory = RowHistory()
        self._study: _Study | None = None
        self._judged: set[str | None] = set()
        self._known_notices: int | None = None

    def begin(self) -> None:
        """Open the history of row sets.

        Call this before a question is counted, so that the sums in a record without row sets are known to come from
        earlier releases.
        """
        if self._known_notices is None:
            self._with_history(self._begin)

    def admit(self, used: UsedRows, analysis: str | None) -> None:
        """Check the rows of an analysis against earlier ones, and record them. Call this before its answer is sent.

        `analysis` is None for the census, the first question, which counts the rows. All analyses are then checked, so
        that a refusal comes before any result. But only the rows of the criteria that the census counts are recorded,
        because rows that are never summed must not block a corrected study.
        """
        counts_criteria = any(used.criteria.values())
        needs_check = analysis is not None or self._refuses or counts_criteria
        if needs_check and analysis not in self._judged:
            self._with_history(lambda history: self._admit(history, used, analysis))
            self._judged.add(analysis)

    def admit_file(self, used: UsedRows, *, is_census: bool = False) -> None:
        """Check the site's whole file against those that have given exact sums, and record it.

        Call this before `admit`, and before an answer about statistics or analyses is sent. The census does not record
        the file, so that the site can still correct it if the study ends there.
        """
        if self._file_record is None or FILE in self._judged:
            return
        try:
            with RowHistory.locked(self._file_record) as history:
                self._admit_file(history, used, is_census=is_census)
        except RecordError as error:
            if self._refuses_files:
                raise FatalError(
                    ExitCode.SETTINGS,
                    f"the site's file cannot be compared with earlier ones: {error}. METISFL_BUDGET_DIR sets the "
                    "folder of the data set's record",
                ) from error
            self._log.warning("%s. The file of this study is not recorded, nor compared with earlier ones", error)
            self._file_record = None
        if not is_census:
            self._judged.add(FILE)

    def preview(self, used: UsedRows) -> Findings:
        """Return what `admit_file` and `admit` would find.

        This method needs a record, but stores no rows in it. Raises RecordError.
        """
        assert self._record is not None
        with RowHistory.locked(self._record) as history:
            study = self._study_in(history, used)
            file = study.similar_file(history, self._min_count) if self._file_record else None
            sets = study.similar(study.unrecorded(history, None), history, self._min_count)

        refused: list[str] = []
        answered: list[str] = []
        for similar, refuses in (([file] if file else [], self._refuses_files), (sets, self._refuses)):
            if not refuses:
                answered += map(str, similar)
            elif study.exception not in self._exceptions:
                refused += map(str, similar)
        return Findings(study.exception, refused, answered)

    def repeat_notices(self, analysis: str | None) -> None:
        """Repeat the notices of an aggregator's learners. The aggregator has no rows to judge, but the steward reads
        its log and its ledger."""
        if analysis not in self._judged:
            self._with_history(self._repeat_notices)
            self._judged.add(analysis)

    def _begin(self, history: RowHistory) -> None:
        """Note how many notices the history has, and warn if it counts earlier sums whose rows it does not know."""
        self._known_notices = len(history.notices)
        if history.earlier_sums and self._refuses:
            self._log.warning(
                "the data set's record counts %s to queries whose rows it lacks; rowSets cannot compare with those",
                plural(history.earlier_sums, "answer"),
            )

    def _study_in(self, history: RowHistory, used: UsedRows) -> _Study:
        if self._study is None or self._study.key != history.key:
            self._study = _Study(self._terms, used, history.key)
        return self._study

    def _admit_file(self, history: RowHistory, used: UsedRows, *, is_census: bool) -> None:
        """Raise PolicyError for a similar file that the site refuses. Otherwise, report it and record the file."""
        study = self._study_in(history, used)
        similar = study.similar_file(history, self._min_count)
        if similar and self._refuses_files and study.exception not in self._exceptions:
            remedy = f"add {study.exception} to the policy's rowSetExceptions"
            if not self._refuses:
                remedy = f"use `metisfl join --allow-similar-rows`, or {remedy}"
            self._report_similar(history, [similar], "refused", f". To allow it, {remedy}")
            history.save()
            # The controller reads this, so it names neither the difference nor the other study.
            raise PolicyError(
                "rowSets",
                f"the site's rows are similar to those of an earlier study: they differ by fewer than "
                f"{self._min_count} persons, whose values the two results would show. Use the earlier file, or wait "
                f"until more have changed. To allow it, the site's steward can {remedy}",
            )
        if is_census:
            return

        if similar:
            self._report_similar(history, [similar], "allowed" if self._refuses_files else "answered", "")
        _, bitmap = history.store(study.snapshot, np.ones(len(study.snapshot.ids), np.bool_))
        if (entry := replace(study.file, bitmap=bitmap)) not in history.sets:
            history.sets.append(entry)
            history.save()

    def _admit(self, history: RowHistory, used: UsedRows, analysis: str | None) -> None:
        """Raise PolicyError for similar rows that the policy refuses. Otherwise, report them and record the sets."""
        study = self._study_in(history, used)
        sets = study.unrecorded(history, analysis)
        similar = study.similar(sets, history, self._min_count)
        if similar and self._refuses and study.exception not in self._exceptions:
            self._report_similar(
                history, similar, "refused", f". To allow it, add {study.exception} to rowSetExceptions"
            )
            history.save()
            raise self._refusal(similar[0], study.exception)

        # The census only sums over the rows of its criteria.
        if analysis is None:
            sets = [row_set for row_set in sets if row_set.condition in used.criteria.get(row_set.analysis, ())]
            similar = study.similar(sets, history, self._min_count) if similar else []
        if sets:
            advice = f". The policy's rowSetExceptions allow {study.exception}" if self._refuses else ""
            self._report_similar(history, similar, "allowed" if self._refuses else "answered", advice)
            for row_set in sets:
                snapshot, bitmap = history.store(study.snapshot, study.rows[row_set])
                history.sets.append(replace(row_set, snapshot=snapshot, bitmap=bitmap))
            history.save()

    def _repeat_notices(self, history: RowHistory) -> None:
        new_notices = history.notices[self._known_notices :]
        self._known_notices = len(history.notices)
        for notice in new_notices:
            if notice.study == self._terms.federation:
                self._write_notice(notice)

    def _report_similar(self, history: RowHistory, similar: Sequence[_Similar], outcome: Outcome, advice: str) -> None:
        """Write a notice of each similar set to the log, the ledger and the history, which keeps a refusal once."""
        now = datetime.now(UTC).isoformat(timespec="seconds")
        for finding in similar:
            notice = Notice(now, self._terms.federation, outcome, f"{finding}{advice}")
            self._write_notice(notice)
            is_known_refusal = outcome == "refused" and any(old.message == notice.message for old in history.notices)
            if not is_known_refusal:
                history.notices.append(notice)

    def _write_notice(self, notice: Notice) -> None:
        self._ledger.write("similarRows", outcome=notice.outcome, message=notice.message)
        self._log.warning("%s: %s", notice.outcome, notice.message)

    def _refusal(self, similar: _Similar, exception: str) -> PolicyError:
        """Return the error for similar rows. The controller reads it, so it names neither the difference, nor the
        condition, nor the other study."""
        analysis = similar.own.analysis
        if self._terms.splits_by_time:
            return PolicyError(
                "rowSets",
                f"the date in table.time, or an expression, singles out fewer than {self._min_count} persons, alone or "
                f"with an earlier study; move the date further, or ask the site's steward to add {exception} to the "
                "policy's rowSetExceptions",
            )
        if analysis == TABLE or similar.own.condition or similar.other.condition:
            return PolicyError(
                "rowSets",
                f"the expressions of {_subject(analysis)} single out fewer than {self._min_count} persons, "
                f"alone or with earlier ones; change them, or ask the site's steward to add {exception} to the "
                "policy's rowSetExceptions",
            )

        advice = ""
        if not self._terms.table_spec.has_complete_rows:
            advice = "set table.analysedRows to Complete, so that all analyses use the same rows, or "
        return PolicyError(
            "rowSets",
            f"the rows of analysis {analysis} differ from those of another analysis by fewer than {self._min_count} "
            f"persons; {advice}ask the site's steward to add {exception} to the policy's rowSetExceptions",
        )

    def _with_history(self, action: Callable[[RowHistory], None]) -> None:
        """Call `action` with the locked history of the record, or with one in memory if there is no usable record."""
        if self._record is not None:
            try:
                with RowHistory.locked(self._record) as history:
                    return action(history)
            except RecordError as error:
                if self._refuses:
                    raise FatalError(ExitCode.SETTINGS, str(error)) from error
                self._log.warning("%s. The rows of this study are not recorded, nor compared with earlier ones", error)
                self._record = None
        return action(self._in_memory)


def _reordered(sets: Mapping[str, RowSet], order: NDArray[np.intp]) -> dict[str, RowSet]:
    return {name: rows[order] for name, rows in sets.items()}


def _with_sources(columns: Sequence[str], used: UsedRows) -> tuple[str, ...]:
    """Return the columns with those that they are derived from. A derived column can be another one under a new
    name."""
    return tuple(dict.fromkeys(chain(columns, *(used.sources.get(name, ()) for name in columns))))


def _in_words(recorded: RecordedSet) -> str:
    """Return the words that follow "the rows" in messages, such as "of column age in analysis one of study trial"."""
    place = f"{_subject(recorded.analysis)} of study {recorded.study}"
    if truth := re.fullmatch(r"('.*') \((true|false|negative|positive)\)( again)*", recorded.condition, re.DOTALL):
        return f"for which {truth[1]} is {truth[2]} in {place}"
    column = f"column {recorded.columns[0]} in " if recorded.is_part and recorded.columns else ""
    condition = f"the condition {recorded.condition} in " if recorded.condition else ""
    return f"of {column}{condition}{place}"


def _subject(analysis: str) -> str:
    return analysis if analysis in (TABLE, FILE) else f"analysis {analysis}"


def _snapshot_of(recorded: RecordedSet) -> str:
    return recorded.snapshot


def _digest(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()[:16]
