"""Progress as lines of text, for pipes and log files."""

import re
from datetime import datetime, timedelta
from functools import partial

from rich.console import Console

from metisfl.api import FederationDocument, FederationState, LearnerDocument, MetricValue, RoundDocument
from metisfl.api.documents import LearnerState
from metisfl.api.reasons import RunReason
from metisfl.display.estimate import time_left
from metisfl.display.formatting import compiling, duration, evaluators_name, goal, shape, state_name, training_name
from metisfl.display.progress_lines import ProgressLines
from metisfl.display.rows import partial_coverage
from metisfl.display.training import training_line
from metisfl.display.work import first_advice, work_summary
from metisfl.spec import Federation
from metisfl.text import number, plural, with_reason
from metisfl_driver.display.interface import Snapshot

_TRAINING = "training"
_WORK_INTERVAL = timedelta(minutes=2)
_BEFORE_ROUNDS = (None, FederationState.WAITING_FOR_LEARNERS, FederationState.INITIALISING)


class QuietDisplay:
    """A display that only shows notes, and the problems of external learners.

    The logs of these learners are at their sites, so the user has no other place to look.
    """

    def __init__(self, console: Console) -> None:
        self._console = console
        self._external_groups: set[str] = set()
        self._site_problems: dict[str, str] = {}

    def open(self, federation: Federation, output: str) -> None:
        self._external_groups = {group.name for group in federation.spec.learner_groups if group.external}

    def show_address(self, address: str) -> None:
        """Nothing to show."""

    def update(self, snapshot: Snapshot) -> None:
        for learner in self._external_learners(snapshot.document):
            has_new_problem = learner.message not in ("", self._site_problems.get(learner.id))
            if has_new_problem:
                _print(self._console, f"{learner.id}: {' '.join(learner.message.split())}")
            self._site_problems[learner.id] = learner.message

    def note(self, text: str) -> None:
        _print(self._console, text)

    def progress(self, step: str, done: int, total: int) -> None:
        """Nothing to show."""

    def close(self) -> None:
        """Nothing to close."""

    def _external_learners(self, document: FederationDocument) -> list[LearnerDocument]:
        return [
            learner for learner in (*document.learners, *document.evaluators) if learner.group in self._external_groups
        ]


class PlainDisplay(QuietDisplay):
    """Prints a line for each change of state, each committed round, and each change at an external learner."""

    def __init__(self, console: Console) -> None:
        super().__init__(console)
        self._max_seconds: int | None = None
        self._unit = "round"
        self._are_participants_secret = False
        self._state: FederationState | None = None
        self._remark = ""
        self._rounds_shown = 0
        self._has_announced_compiling = False
        self._site_states: dict[str, str] = {}
        self._not_joined: list[str] = []
        self._work_shown_at: datetime | None = None
        self._given_advice: set[str] = set()
        self._progress_lines = ProgressLines(partial(_print, console))

    def open(self, federation: Federation, output: str) -> None:
        super().open(federation, output)
        self._max_seconds = federation.spec.termination.max_duration_seconds
        self._unit = federation.spec.protocol.type.unit
        self._are_participants_secret = federation.spec.noise.facts.secret_participants
        _print(self._console, f"federation {federation.metadata.name}: {shape(federation)}; {goal(federation)}")
        if output:
            _print(self._console, f"output in {output}")
        if training := training_line(federation.spec):
            _print(self._console, training)

    def show_address(self, address: str) -> None:
        _print(self._console, f"web page: {address}")

    def update(self, snapshot: Snapshot) -> None:
        document = snapshot.document
        if document.compiling and not self._has_announced_compiling:
            self._has_announced_compiling = True
            _print(self._console, compiling(document.compiling))
        super().update(snapshot)
        self._show_sites(document)
        self._show_new_rounds(snapshot)
        self._show_state(document)
        self._show_work(snapshot)

    def progress(self, step: str, done: int, total: int) -> None:
        self._progress_lines(step, done, total)

    def _show_work(self, snapshot: Snapshot) -> None:
        """Print a line at intervals while learners are at long work."""
        is_due = self._work_shown_at is None or snapshot.now - self._work_shown_at >= _WORK_INTERVAL
        if not is_due or not (summary := work_summary(snapshot.document)):
            return
        self._work_shown_at = snapshot.now
        _print(self._console, summary)
        advice = first_advice(snapshot.document)
        if advice and advice not in self._given_advice:
            self._given_advice.add(advice)
            _print(self._console, advice)

    def _show_new_rounds(self, snapshot: Snapshot) -> None:
        new_rounds = snapshot.rounds[self._rounds_shown :]
        if new_rounds and self._state in _BEFORE_ROUNDS:
            # Several rounds may have been committed since the last update.
            self._state = FederationState.TRAINING
            _print(self._console, _TRAINING)
        for entry in new_rounds:
            # Without participants, a version is a model that the parent of an aggregator's group has sent.
            if entry.participants or self._are_participants_secret:
                _print(self._console, _round_line(entry, snapshot, self._max_seconds, self._unit))
        self._rounds_shown = len(snapshot.rounds)

    def _show_state(self, document: FederationDocument) -> None:
        """Print a line if the state has changed, or if the controller has something new to say about it."""
        remark = _remark(document)
        if document.state is self._state and remark in ("", self._remark):
            return
        self._state = document.state
        self._remark = remark or self._remark
        # The caller prints the result.
        if not document.state.final:
            _print(self._console, _state_line(document))

    def _show_sites(self, document: FederationDocument) -> None:
        for learner in self._external_learners(document):
            self._show_site_state(learner, document)
        if document.not_joined and document.not_joined != self._not_joined:
            _print(self._console, f"not yet joined: {', '.join(document.not_joined)}")
        self._not_joined = document.not_joined

    def _show_site_state(self, learner: LearnerDocument, document: FederationDocument) -> None:
        """Print a line if an external learner's state has changed.

        Nothing is printed at the end of the run, when all sites leave, or for a problem, which gets its own line.
        """
        if document.completion_time is not None or not learner.state or learner.message:
            return
        has_joined = learner.connected or learner.state == LearnerState.PREPARING
        state = "joined" if has_joined else state_name(learner)
        if state != self._site_states.get(learner.id):
            self._site_states[learner.id] = state
            _print(self._console, f"{learner.id}: {state}")


def _remark(document: FederationDocument) -> str:
    """Return the part of the controller's message whose change deserves a new line; empty if there is none."""
    if document.state is FederationState.WAITING_FOR_LEARNERS:
        is_held_up = document.awaited or any(map(_is_paused, document.learners))
        return document.message if is_held_up else ""
    # The line of the round names its merger.
    is_merging = document.round is not None and document.round.merger is not None
    if document.state is not FederationState.TRAINING or is_merging:
        return ""
    if document.reason == RunReason.ANALYSING:
        # Steps can be short, so each analysis gets only one line.
        return re.sub(r", step \d+", "", document.message)
    return document.message


def _is_paused(learner: LearnerDocument) -> bool:
    return learner.state in (LearnerState.PAUSED, LearnerState.DECLINED)


def _round_line(entry: RoundDocument, snapshot: Snapshot, max_seconds: int | None, unit: str) -> str:
    """Return the line for a committed round: its contributors, its duration, its metrics, and the time left."""
    document = snapshot.document
    total = f"/{document.max_rounds}" if document.max_rounds else ""
    elapsed = entry.ended_at - entry.started_at
    if elapsed or entry.participants:
        work = f"{len(entry.contributors)} of {plural(len(entry.participants), 'learner')} in {duration(elapsed)}"
    else:
        work = "participants are secret"
    parts = [f"{unit} {entry.number}{total}: {work}"]
    if entry.merger:
        parts.append(f"merged by {entry.merger}")
    parts += [f"{training_name(name)} {number(value)}" for name, value in entry.train_metrics.items()]

    version = _shown_version(entry, document)
    metrics = _metric_texts_of_version(version, snapshot)
    if metrics and version != entry.version:
        metrics[0] = f"version {version}: {metrics[0]}"
    parts += metrics

    remaining = time_left(document, snapshot.rounds, max_seconds, snapshot.now)
    if remaining is not None and not document.state.final:
        parts.append(f"about {duration(remaining)} left")
    return ", ".join(parts)


def _shown_version(entry: RoundDocument, document: FederationDocument) -> int:
    """Return the version whose metrics the line of a round shows.

    Learners evaluate a version in the round after it. Until then, the line shows the newest that they have evaluated.
    """
    if entry.metrics or not document.metrics:
        return entry.version
    return min(entry.version, document.metrics[0].version)


def _metric_texts_of_version(version: int, snapshot: Snapshot) -> list[str]:
    """Return a text for each metric of a model version: first those of the learners, then those of the evaluators."""
    source: RoundDocument | FederationDocument = snapshot.document  # No round has created version 0.
    for entry in reversed(snapshot.rounds):
        if entry.version == version and (entry.metrics or entry.evaluator_metrics):
            source = entry
            break

    metrics = [metric for metric in source.metrics if metric.version == version]
    texts = {metric.name: _metric_text(metric) for metric in metrics}
    coverage = partial_coverage(snapshot.document, metrics)
    remarks = set(coverage.values())
    if len(remarks) > 1 or len(coverage) < len(texts):
        # A remark at the end of the line would seem to be about all metrics.
        texts |= {name: f"{texts[name]} ({remark})" for name, remark in coverage.items()}
        remarks.clear()
    evaluator_texts = [
        evaluators_name(_metric_text(metric)) for metric in source.evaluator_metrics if metric.version == version
    ]
    return [*texts.values(), *remarks, *evaluator_texts]


def _state_line(document: FederationDocument) -> str:
    """Return the line that describes the federation's state, with the controller's reason and message."""
    has_only_evaluators = document.desired_evaluators and not document.desired_learners
    if document.reason == RunReason.ANALYSING or (has_only_evaluators and not document.state.final):
        return document.message
    match document.state:
        case FederationState.WAITING_FOR_LEARNERS:
            text = f"waiting for {plural(document.desired_learners, 'learner')}"
        case FederationState.INITIALISING:
            text = "fetching the initial model"
        case FederationState.TRAINING:
            text = _TRAINING
        case FederationState.EVALUATING:
            text = "evaluating the model"
        case FederationState.DELIVERING:
            text = "delivering the model"
        case _:
            text = document.state.value
    explanation = with_reason(document.reason, document.message)
    return f"{text} ({explanation})" if explanation else text


def _print(console: Console, text: str) -> None:
    console.print(text, markup=False, highlight=False, soft_wrap=True)


def _metric_text(metric: MetricValue) -> str:
    text = f"{metric.name} {number(metric.value)}"
    return f"{text} ± {metric.error:.2g}" if metric.error else text
