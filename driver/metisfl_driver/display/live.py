"""Progress on a terminal, redrawn in place."""

from collections import Counter
from collections.abc import Mapping, Sequence
from itertools import islice

from rich.console import Console, Group, RenderableType
from rich.live import Live
from rich.progress_bar import ProgressBar
from rich.spinner import Spinner
from rich.table import Table
from rich.text import Text

from metisfl.api import EvaluatorDocument, FederationDocument, FederationState, LearnerDocument
from metisfl.display.estimate import time_left
from metisfl.display.formatting import compiling, duration, goal, has_problem, shape, size, state_name, training_time
from metisfl.display.progress_lines import ProgressLines
from metisfl.display.rows import partial_coverage
from metisfl.display.training import training_line
from metisfl.display.work import first_advice, timing
from metisfl.spec import Federation
from metisfl.text import number, plural, with_reason
from metisfl_driver.display.interface import Snapshot
from metisfl_driver.display.trends import sparkline, trends

_MOST_ROWS = 16
_MOST_ERRORS = 3
_BAR_WIDTH = 12
_TREND_WIDTH = 24
_LEAST_TREND_WIDTH = 4
_METRIC_TEXT_COLUMNS = 3
_METRIC_PADDING = 2
_FIXED_LINES = 8
"""The number of lines that a frame needs for everything whose height does not vary."""

# The terminal widths below which a column is left out.
_WIDTH_FOR_ROUNDS = 50
_WIDTH_FOR_BARS = 70
_WIDTH_FOR_EXAMPLES = 90
_WIDTH_OF_TIMING = 20
_STATES = {
    FederationState.WAITING_FOR_LEARNERS: "waiting for learners",
    FederationState.INITIALISING: "initial model",
    FederationState.TRAINING: "training",
    FederationState.EVALUATING: "evaluating",
    FederationState.DELIVERING: "delivering the model",
    FederationState.COMPLETE: "complete",
    FederationState.FAILED: "failed",
}
_ACTIVITY_STYLES = {
    "Training": "cyan",
    "Evaluating": "magenta",
    "Unresponsive": "red",
    "Lost": "red",
    "Idle": "dim",
    "Left": "dim",
}


class LiveDisplay:
    """Redraws the progress of a run on a terminal: its rounds, learners, metrics and traffic. Notes scroll above."""

    def __init__(self, console: Console) -> None:
        self._console = console
        self._live: Live | None = None
        self._federation: Federation | None = None
        self._progress_lines = ProgressLines(lambda line: console.print(Text(line, style="dim"), soft_wrap=True))

    def open(self, federation: Federation, output: str) -> None:
        self._federation = federation
        if training := training_line(federation.spec):
            self._console.print(Text(training, style="dim"), soft_wrap=True)
        self._live = Live(opening(federation), console=self._console, refresh_per_second=8)
        self._live.start()

    def show_address(self, address: str) -> None:
        self._console.print(Text.assemble(("web page: ", "dim"), address), soft_wrap=True)

    def update(self, snapshot: Snapshot) -> None:
        if self._live and self._federation:
            self._live.update(frame(self._federation, snapshot, self._console.width, self._console.height))

    def note(self, text: str) -> None:
        self._console.print(Text(text, style="yellow"), soft_wrap=True)

    def progress(self, step: str, done: int, total: int) -> None:
        self._progress_lines(step, done, total)

    def close(self) -> None:
        if self._live:
            self._live.stop()


def opening(federation: Federation) -> RenderableType:
    """What is shown until the controller responds."""
    return Group(_header(federation), Spinner("dots", "starting controller and learners"))


def frame(federation: Federation, snapshot: Snapshot, width: int, height: int) -> RenderableType:
    """Everything on the screen at one moment, for a terminal with `width` columns and `height` lines."""
    header = _header(federation)
    errors = _error_lines(snapshot.document)
    metrics = _metrics_table(snapshot, width, most=max(4, height // 3))
    waiting_for = []
    if absent := ", ".join(snapshot.document.not_joined):
        waiting_for.append(Text(f"not yet joined: {absent}", style="dim", no_wrap=True, overflow="ellipsis"))
    if advice := first_advice(snapshot.document):
        waiting_for.append(Text(advice, style="dim", no_wrap=True, overflow="ellipsis"))

    wrapped_lines = len(header) // width
    if width < _WIDTH_FOR_BARS:
        wrapped_lines += 1  # The times are below the bar.
    other_lines = _FIXED_LINES + wrapped_lines + len(waiting_for) + len(errors) + len(metrics.rows)
    learner_rows = max(3, min(_MOST_ROWS, height - other_lines))
    return Group(
        header,
        _rounds_bar(snapshot, federation, width),
        "",
        _learners_section(snapshot, width, most=learner_rows),
        *waiting_for,
        *errors,
        "",
        metrics,
        _traffic(snapshot.document),
    )


def _header(federation: Federation) -> Text:
    return Text.assemble(
        (federation.metadata.name, "bold"), "  ", (shape(federation), "dim"), "  ", (goal(federation), "dim")
    )


def _rounds_bar(snapshot: Snapshot, federation: Federation, width: int) -> RenderableType:
    """Return the progress bar of the rounds, with the times beside it, or below it on a narrow terminal."""
    document = snapshot.document
    termination = federation.spec.termination
    if not federation.spec.kind.facts.has_rounds:
        return Text(document.message, style="red" if document.state is FederationState.FAILED else "cyan")

    remaining = time_left(document, snapshot.rounds, termination.max_duration_seconds, snapshot.now)
    style = {FederationState.COMPLETE: "green", FederationState.FAILED: "red"}.get(document.state, "cyan")
    times = duration(training_time(document, snapshot.now))
    if remaining is not None and not document.state.final:
        times += f"  about {duration(remaining)} left"

    bar = Table.grid(padding=(0, 2))
    cells: list[RenderableType] = [
        Text(_STATES[document.state], style=style, no_wrap=True),
        ProgressBar(
            total=document.max_rounds or None,
            completed=document.committed_rounds,
            width=min(32, width // 4),
            complete_style=style,
        ),
        Text(_rounds_text(document, federation.spec.protocol.type.unit)),
    ]
    lines_below = []
    if width < _WIDTH_FOR_BARS:
        lines_below.append(times)
    else:
        cells.append(Text(times, style="dim", no_wrap=True))
    bar.add_row(*cells)

    lines_below.append(with_reason(document.reason, document.message))
    if document.compiling:
        lines_below.append(compiling(document.compiling))
    return Group(bar, *(Text(text, style="dim") for text in lines_below if text))


def _rounds_text(document: FederationDocument, unit: str) -> str:
    done = document.committed_rounds
    total = document.max_rounds
    return f"{done}/{plural(total, unit)}" if total else plural(done, unit)


def _learners_section(snapshot: Snapshot, width: int, most: int) -> RenderableType:
    """Return a table of up to `most` learners, and a line that counts the others by their state."""
    document = snapshot.document
    # If not all learners fit, those with problems or long work are shown.
    ordered = sorted(
        [*document.learners, *document.evaluators],
        key=lambda learner: (not has_problem(learner), learner.connected, not learner.work, learner.id),
    )
    shown = ordered[:most] if len(ordered) > most else sorted(ordered, key=lambda learner: learner.id)
    table = _learner_table(shown, snapshot.restarts, width)
    if not_shown := ordered[len(shown) :]:
        counts = Counter(state_name(learner) for learner in not_shown)
        summary = ", ".join(f"{count} {activity}" for activity, count in counts.most_common())
        return Group(table, Text(f"and {len(not_shown)} more: {summary}", style="dim"))
    return table


def _learner_table(learners: Sequence[LearnerDocument], restarts: Mapping[str, int], width: int) -> Table:
    """Return a table with the columns that fit into `width`."""
    if any(learner.work for learner in learners):
        width -= _WIDTH_OF_TIMING
    has_bars = width >= _WIDTH_FOR_BARS
    has_rounds = width >= _WIDTH_FOR_ROUNDS
    has_examples = width >= _WIDTH_FOR_EXAMPLES
    has_restarts = has_bars and any(restarts.get(learner.id) for learner in learners)

    table = Table(box=None, padding=(0, 2, 0, 0), header_style="dim")
    table.add_column("learner", no_wrap=True)
    table.add_column("activity", no_wrap=True)
    if has_bars:
        table.add_column("progress", width=_BAR_WIDTH)
    if has_rounds:
        table.add_column("rounds", justify="right")
    if has_examples:
        table.add_column("examples", justify="right", no_wrap=True)
    if has_restarts:
        table.add_column("restarts", justify="right")

    for learner in learners:
        cells: list[RenderableType] = [Text(learner.id), _activity(learner, with_progress=not has_bars)]
        if has_bars:
            cells.append(_progress(learner))
        if has_rounds:
            cells.append(str(learner.evaluations if isinstance(learner, EvaluatorDocument) else learner.contributions))
        if has_examples:
            cells.append(_examples(learner))
        if has_restarts:
            cells.append(str(restarts.get(learner.id) or ""))
        table.add_row(*cells)
    return table


def _is_busy(learner: LearnerDocument) -> bool:
    return 0 < learner.progress <= 1 and learner.activity not in ("Idle", "Lost", "Left")


def _activity(learner: LearnerDocument, with_progress: bool) -> Text:
    """Return a learner's state as coloured text. `with_progress` adds the percentage of its task that is done."""
    name = state_name(learner)
    if (with_progress or learner.work) and _is_busy(learner):
        name += f" {int(100 * learner.progress)} %"
    style = _ACTIVITY_STYLES.get(learner.activity, "")
    if learner.work:
        name += f", {timing(learner.work)}"
        style = "red" if learner.work.stalled else style
    return Text(name, style=style)


def _progress(learner: LearnerDocument) -> RenderableType:
    return ProgressBar(1.0, learner.progress, width=_BAR_WIDTH) if _is_busy(learner) else ""


def _examples(learner: LearnerDocument) -> str:
    if learner.train_examples:
        return f"{learner.train_examples} + {learner.test_examples} held out"
    return f"{learner.test_examples} held out" if learner.test_examples else ""


def _error_lines(document: FederationDocument) -> list[Text]:
    """The last error of the first learners that have one, each on a line."""
    failed = [learner for learner in (*document.learners, *document.evaluators) if learner.message]
    lines = [
        Text(f"{learner.id}: {' '.join(learner.message.split())}", style="red", no_wrap=True, overflow="ellipsis")
        for learner in failed[:_MOST_ERRORS]
    ]
    if len(failed) > _MOST_ERRORS:
        lines.append(Text(f"and {plural(len(failed) - _MOST_ERRORS, 'more error')}", style="red"))
    return lines


def _metrics_table(snapshot: Snapshot, width: int, most: int) -> Table:
    """Return a table of up to `most` metrics, each with its newest value and a sparkline of its history."""
    table = Table.grid(padding=(0, _METRIC_PADDING))
    document = snapshot.document
    coverage = partial_coverage(document)
    incomplete = {(metric.name, metric.version) for metric in document.metrics if metric.name in coverage}
    rows = []
    for name, trend in islice(trends(document, snapshot.rounds).items(), most):
        remark = ", incomplete" if (name, trend.version) in incomplete else ""
        rows.append((name, number(trend.values[-1]), f"version {trend.version}{remark}", trend.values))

    # The sparklines get the width that the columns of text leave.
    free_width = width
    for column in range(_METRIC_TEXT_COLUMNS):
        free_width -= max((len(row[column]) for row in rows), default=0) + _METRIC_PADDING

    for name, value, version, values in rows:
        bars = sparkline(values, min(_TREND_WIDTH, free_width)) if free_width >= _LEAST_TREND_WIDTH else ""
        table.add_row(
            Text(name, no_wrap=True),
            Text(value, style="bold", no_wrap=True),
            Text(version, style="dim", no_wrap=True),
            Text(bars, style="cyan", no_wrap=True),
        )
    return table


def _traffic(document: FederationDocument) -> RenderableType:
    return Text(f"sent {size(document.bytes_sent)}, received {size(document.bytes_received)}", style="dim")
