"""Long work of learners as text, such as `north-0 is training: 41 %, about 1 h 50 min left`."""

from datetime import timedelta

from metisfl.api.documents import FederationDocument, LearnerActivity, WorkDocument
from metisfl.display.formatting import activity_name, duration
from metisfl.text import shortened

_MOST_LEARNERS = 5

_ADVICE_SECONDS = 600
"""How long code may run without reporting progress before users are told how it can."""

_DOING: dict[str, str] = {
    LearnerActivity.LOADING: "loading its data",
    LearnerActivity.ANALYSING: "answering a query",
    LearnerActivity.UNRESPONSIVE: "running a cancelled task",
}
_HOW_TO_REPORT: dict[str, str] = {
    LearnerActivity.TRAINING: "call task.report(fraction) in train(), or script.report() in a script",
    LearnerActivity.EVALUATING: "call self.context.report(fraction) in evaluate(), or script.report() in a script",
}


def timing(work: WorkDocument) -> str:
    """Say how long the work still needs or, if that is unknown, how long it has taken."""
    if work.stalled:
        return f"no progress for {_minutes(work.silent_seconds)}"
    if work.seconds_left is not None:
        return f"about {_minutes(work.seconds_left)} left"
    return f"{_minutes(work.seconds)} so far"


def advice(work: WorkDocument) -> str:
    """Say how to report progress, if the code has run for long without doing so. Otherwise, return an empty text."""
    is_silent = not work.fraction and work.silent_seconds >= max(work.seconds, _ADVICE_SECONDS)
    if is_silent and work.activity in _HOW_TO_REPORT:
        return f"to show progress, {_HOW_TO_REPORT[work.activity]}"
    return ""


def work_text(work: WorkDocument) -> str:
    """Return a text such as `training: 41 %, about 1 h 50 min left`."""
    percent = f"{int(100 * work.fraction)} %, " if work.fraction else ""
    doing = _DOING.get(work.activity, activity_name(work.activity))
    return f"{doing}: {percent}{timing(work)}"


def work_summary(document: FederationDocument) -> str:
    """Join the first `work_lines` into one line. It is empty if no work takes long."""
    return "; ".join(shortened(work_lines(document), _MOST_LEARNERS))


def first_advice(document: FederationDocument) -> str:
    """Return the `advice` for the first learner that needs any."""
    return next(filter(None, map(advice, _long_work(document).values())), "")


def work_status(document: FederationDocument) -> str:
    """Return the `work_summary`, followed by advice if there is any."""
    return "; ".join(filter(None, [work_summary(document), first_advice(document)]))


def work_lines(document: FederationDocument) -> list[str]:
    """Return a line for each learner whose work takes long, beginning with what has stalled or needs longest."""
    works = _long_work(document)
    names = sorted(works, key=lambda name: (not works[name].stalled, -(works[name].seconds_left or 0), name))
    return [f"{name} is {work_text(works[name])}" for name in names]


def _long_work(document: FederationDocument) -> dict[str, WorkDocument]:
    return {learner.id: learner.work for learner in (*document.learners, *document.evaluators) if learner.work}


def _minutes(seconds: float) -> str:
    """Format a time in whole minutes, so that a status does not change every second."""
    return duration(timedelta(minutes=max(1, round(seconds / 60))))
