"""Summarises how many rows the learners hold, how many they use, and how many a metric covers. Pure."""

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence, Set
from itertools import zip_longest

from metisfl.api.documents import FederationDocument, LearnerDocument, MetricValue
from metisfl.api.warnings import WarningReason
from metisfl.display.formatting import evaluators_name
from metisfl.spec.status import MAX_SOURCES, RowsStatus, SourceStatus
from metisfl.text import listed

_NAMED_LEARNERS = 3
_NAME_LENGTH = 90
"""A site's label can be of any length, and three of them must fit into `SourceStatus.learners`."""

_Readers = list[LearnerDocument]
"""Learners that are shown as one entry."""


def rows_status(document: FederationDocument, *, has_stopped: bool = False) -> RowsStatus | None:
    """Return the sources with the most unused rows, or None if no learner has reported the size of its data.

    Once the run has ended or `has_stopped`, learners that have no part in its result are left out.
    """
    trainers = _by_source(document.learners)
    if (has_stopped or document.state.final) and document.trained_on is not None:
        trainers = [list(filter(_is_in_result, readers)) for readers in trainers]
    dropping = {warning.learner for warning in document.warnings if warning.reason == WarningReason.ROWS_DROPPED}
    sources = [_source(readers, dropping) for readers in (*trainers, *_by_source(document.evaluators)) if readers]
    if not sources:
        return None
    sources.sort(key=_unused_rows, reverse=True)
    return RowsStatus(sources=sources[:MAX_SOURCES], omitted=len(sources[MAX_SOURCES:]))


def examples_today(document: FederationDocument) -> int:
    """Return how many training examples the result's learners hold now, of those that report the size of their data."""
    reporting = (learner for learner in document.learners if learner.usable_rows or learner.partitions)
    return sum(learner.train_examples for learner in reporting if _is_in_result(learner))


def total_usable_rows(learners: Sequence[LearnerDocument]) -> int | None:
    """Return the usable rows of all these learners, with each source counted once; None if that is not known."""
    if any(learner.usable_rows is None for learner in learners):
        return None
    sources = [_source(readers) for readers in _by_source(learners)]
    partly_used_sizes = [source.usable_rows for source in sources if _unused_rows(source)]
    if len(set(partly_used_sizes)) < len(partly_used_sizes):
        return None  # These learners may or may not read the same source.
    return sum(source.usable_rows or 0 for source in sources)


def rows_facts(rows: RowsStatus | None) -> list[tuple[str, str]]:
    """Return a label and a text for each source. Only the first label is not empty."""
    if rows is None:
        return []
    lines = [_line(source) for source in rows.sources]
    if rows.omitted:
        lines.append(f"and {rows.omitted:,} more")
    return list(zip_longest(["rows"], lines, fillvalue=""))


def partial_coverage(document: FederationDocument, metrics: Iterable[MetricValue] | None = None) -> dict[str, str]:
    """Describe the metrics that lack held-out examples of the learners that have contributed, by name.

    The metric of a version that an absent site has not evaluated can be much better than that of all sites.
    `metrics` are by default those of the document.
    """
    held_out = sum(learner.test_examples for learner in document.learners if learner.contributions)
    examples = {metric.name: metric.examples for metric in (document.metrics if metrics is None else metrics)}
    return coverage_of(examples, held_out)


def evaluators_coverage(document: FederationDocument) -> dict[str, str]:
    """Describe the metrics that lack examples of the evaluators of their version, by their names in a summary."""
    coverage: dict[str, str] = {}
    for metric in document.evaluator_metrics:
        held_out = sum(each.test_examples for each in document.evaluators if each.version == metric.version)
        coverage |= coverage_of({evaluators_name(metric.name): metric.examples}, held_out)
    return coverage


def coverage_of(examples: Mapping[str, int], held_out: int) -> dict[str, str]:
    """Describe the metrics that cover fewer than `held_out` examples. `examples` has those of each metric."""
    incomplete = {name: count for name, count in examples.items() if 0 < count < held_out}
    return {name: f"on {count:,} of {held_out:,} held-out examples" for name, count in incomplete.items()}


def _is_in_result(learner: LearnerDocument) -> bool:
    rounds = learner.contributions if learner.result_rounds is None else learner.result_rounds
    return rounds > 0


def _by_source(learners: Iterable[LearnerDocument]) -> list[_Readers]:
    """Group the learners that have reported the size of their data.

    Learners count as readers of one source only if their examples add up to its rows, so that a group never hides a
    loss. Those that have reported only their number of partitions are grouped by that number.
    """
    alike: defaultdict[tuple[int | None, int | None], _Readers] = defaultdict(list)
    for learner in learners:
        if learner.usable_rows or learner.partitions:
            alike[learner.usable_rows, learner.partitions].append(learner)

    groups = []
    for (usable_rows, _), readers in alike.items():
        examples = sum(reader.train_examples + reader.test_examples for reader in readers)
        if usable_rows in (None, examples):
            groups.append(readers)
        else:
            groups += [[reader] for reader in readers]
    return groups


def _source(readers: _Readers, dropping: Set[str] = frozenset()) -> SourceStatus:
    """`dropping` are the learners that have warned of dropped rows."""
    return SourceStatus(
        learners=listed(((reader.site or reader.id)[:_NAME_LENGTH] for reader in readers), _NAMED_LEARNERS),
        usable_rows=readers[0].usable_rows,
        rows_without_target=readers[0].rows_without_target,
        has_dropped_rows=any(reader.id in dropping for reader in readers) or None,
        partitions=readers[0].partitions,
        train_examples=sum(reader.train_examples for reader in readers),
        test_examples=sum(reader.test_examples for reader in readers),
    )


def _unused_rows(source: SourceStatus) -> int:
    """Return the number of rows that are known to be unused."""
    if source.usable_rows is None:
        return 0
    return source.usable_rows - source.train_examples - source.test_examples


def _line(source: SourceStatus) -> str:
    train, test = source.train_examples, source.test_examples
    if source.usable_rows is None:
        counts = f"{train:,} training and {test:,} held-out examples"
    else:
        dropped = source.rows_without_target or 0
        counts = f"{train + test:,} of {source.usable_rows + dropped:,} used ({train:,} training, {test:,} held out)"
        if dropped:
            counts += f", {dropped:,} without a target"
        elif source.has_dropped_rows:
            counts += ", not counting the dropped rows in the learner's log"
    division = f", divided into {source.partitions:,} partitions" if source.partitions else ""
    return f"{source.learners}: {counts}{division}"
