"""Formats numbers for display. Pure."""

from datetime import datetime, timedelta

from metisfl.api import BestVersion, FederationDocument, KernelProgress, LearnerDocument
from metisfl.api.documents import LearnerState
from metisfl.spec import Federation
from metisfl.spec.gradient_steps import steps_of
from metisfl.spec.selection import SelectionType
from metisfl.spec.termination import MetricSource
from metisfl.spec.transport import CodecName, CompressionType, TransportSpec
from metisfl.text import number, plural

_LEADING_METRICS = ("auc", "recall", "precision")


def duration(span: timedelta) -> str:
    """Format a duration, as in `0.4 s`, `28 s`, `3 min 20 s` or `2 h 5 min`."""
    exact_seconds = max(span.total_seconds(), 0.0)
    if 0.05 <= exact_seconds < 9.95:
        return f"{exact_seconds:.1f} s"
    seconds = round(exact_seconds)
    if seconds < 60:
        return f"{seconds} s"
    minutes, seconds = divmod(seconds, 60)
    if minutes < 60:
        return f"{minutes} min {seconds} s" if seconds else f"{minutes} min"
    hours, minutes = divmod(minutes, 60)
    return f"{hours} h {minutes} min" if minutes else f"{hours} h"


def training_time(document: FederationDocument, now: datetime) -> timedelta:
    """Return the time from the start of the first round to the federation's end, or to `now` if it still runs.

    The time in which it was paused, suspended or interrupted does not count.
    """
    if not document.start_time:
        return timedelta()
    inactive = timedelta(seconds=document.inactive_seconds or 0)
    return (document.completion_time or now) - document.start_time - inactive


def size(count: int) -> str:
    """Format a number of bytes, as in `812 B`, `14.2 KiB` or `3.0 GiB`. Rich only has decimal units."""
    amount = float(count)
    for unit in ("B", "KiB", "MiB", "GiB"):
        if amount < 1024:
            return f"{int(amount)} B" if unit == "B" else f"{amount:.1f} {unit}"
        amount /= 1024
    return f"{amount:.1f} TiB"


def activity_name(activity: str) -> str:
    """What a learner's activity is called, as on the web page."""
    return {"Idle": "waiting", "Initialising": "making the initial model"}.get(activity, activity.lower())


def state_name(learner: LearnerDocument) -> str:
    """Return the learner's activity if it is working, and otherwise its state, in the words of the web page."""
    if learner.work:
        return activity_name(learner.work.activity)
    if learner.state in ("", LearnerState.WORKING):
        return activity_name(learner.activity)
    return learner.state.lower()


def has_problem(learner: LearnerDocument) -> bool:
    """Whether a learner is lost, has stalled or has a message. Loading data or declining is no problem."""
    is_lost = learner.state == LearnerState.LOST if learner.state else not learner.connected
    return is_lost or bool(learner.message) or bool(learner.work and learner.work.stalled)


def metric_order(name: str) -> tuple[int, str]:
    """Return the key by which metrics are sorted. Accuracy does not lead, because it hides a missed rare class."""
    rank = _LEADING_METRICS.index(name) if name in _LEADING_METRICS else len(_LEADING_METRICS)
    return rank, name


def training_name(name: str) -> str:
    """Display name of a training metric, to distinguish it from evaluated metrics."""
    return f"training {name.removeprefix('train_')}"


def evaluators_name(name: str) -> str:
    """Display name of a metric that evaluators have measured."""
    return f"evaluators' {name}"


def best_text(best: BestVersion) -> str:
    """Describe the best version, as in `version 3, loss 0.41`."""
    name = _metric_name(MetricSource(best.source), best.metric)
    value = "chosen by votes" if best.voters is not None else f"{name} {number(best.value)}"
    return f"version {best.version}, {value}" + (f": {best.remark}" if best.remark else "")


def goal(federation: Federation) -> str:
    """Describe when the federation ends, as in `at most 10 rounds, until accuracy ≥ 0.9`."""
    spec = federation.spec
    if spec.parent is not None:
        return f"until federation {spec.parent.federation} ends"
    facts = spec.kind.facts
    if not facts.has_rounds:
        return facts.goal.format(analyses=", ".join(entry.name for entry in spec.analyses or ()))

    termination = spec.termination
    parts = [f"at most {plural(termination.max_rounds, spec.protocol.type.unit)}"]
    if termination.max_duration_seconds is not None:
        parts.append(f"at most {duration(timedelta(seconds=termination.max_duration_seconds))}")
    if target := termination.target_metric:
        bound = f"≥ {target.at_least}" if target.at_least is not None else f"≤ {target.at_most}"
        parts.append(f"until {_metric_name(target.source, target.name)} {bound}{_patience_suffix(target.patience)}")
    if plateau := termination.plateau:
        name = _metric_name(plateau.source, plateau.metric)
        margin = f" by more than {plateau.min_delta}" if float(plateau.min_delta) else ""
        steps = steps_of(spec)
        version = steps and (steps.last_round or steps.local_rounds)
        start = f" after version {version}" if version else ""
        parts.append(f"until {name} has not improved{margin} for {plural(plateau.rounds, 'version')}{start}")
    return ", ".join(parts)


def _metric_name(source: MetricSource, name: str) -> str:
    return evaluators_name(name) if source is MetricSource.EVALUATORS else name


def _patience_suffix(patience: int) -> str:
    return f" for {patience} versions in a row" if patience > 1 else ""


def shape(federation: Federation, simulated_clients: int | None = None) -> str:
    """Summarise a federation, as in `4 learners in 2 groups, 1 evaluator, Synchronous, FedAvg`. Settings that differ
    from the defaults follow, such as the codec: `Int8 with Zstd`."""
    spec = federation.spec
    if spec.evaluates_only:
        evaluators = plural(sum(group.size for group in spec.evaluator_groups), "evaluator")
        return f"{evaluators} in {plural(len(spec.evaluator_groups), 'group')}"

    learners = plural(spec.total_learners, "learner")
    if simulated_clients:
        learners = plural(simulated_clients, "simulated client")
    groups = plural(len(spec.training_groups), "group")
    parts = [f"{learners} in {groups}"]
    if spec.awaited_evaluators:
        parts.append(plural(spec.awaited_evaluators, "evaluator"))

    if spec.kind.facts.has_rounds:
        parts += [spec.protocol.type.value, spec.aggregation.rule.value]
    if label := spec.scheme.facts.label:
        parts.append(label)
    if spec.selection.type is not SelectionType.ALL:
        parts.append(f"selection {spec.selection.type.value}")
    if spec.transport != TransportSpec():
        parts.append(_transport_text(spec.transport))
    return ", ".join(parts)


def _transport_text(transport: TransportSpec) -> str:
    """Describe the codec and the compression, as in `TopK of 0.1 with Zstd`."""
    name = transport.codec.value
    if transport.codec is CodecName.TOPK:
        name += f" of {transport.top_k_or_default.fraction}"
    if transport.compression.type is not CompressionType.NONE:
        name += f" with {transport.compression.type.value}"
    return name


def compiling(progress: KernelProgress) -> str:
    """Progress of compiling kernels, which happens in the first run that needs them."""
    return f"compiling kernels, which later runs reuse: {progress.ready} of {progress.needed}"


NOISE_ERROR = "± is the standard error of the privacy noise"
"""The remark beside a metric of a private run."""


def printable(text: str) -> str:
    """Replace each character that is not printable with `?`, so that a user's text cannot control a terminal."""
    return "".join(character if character.isprintable() else "?" for character in text)
