"""Formats Federation objects as text and tables. Pure."""

from collections.abc import Iterable, Iterator, Mapping
from datetime import UTC, datetime, timedelta
from typing import Any

from metisfl.api import Caveat
from metisfl.display.caveats import CaveatKind, result_facts
from metisfl.display.formatting import NOISE_ERROR, duration, evaluators_name
from metisfl.display.intervals import supported_digits
from metisfl.display.rows import rows_facts
from metisfl.faults import RunFaults, fault_in
from metisfl.federation.groups import group_name
from metisfl.spec.federation import MANAGER
from metisfl.spec.kinds import kind_of
from metisfl.spec.status import RowsStatus
from metisfl.text import with_reason
from metisfl_driver.display.columns import in_columns

Json = Mapping[str, Any]

STATE_LOST = "StateLost"
UPGRADE_NEEDED = "UpgradeNeeded"
_COLUMNS = ("NAME", "STATE", "ROUND", "LEARNERS", "METRIC", "AGE")


def condition(federation: Json, kind: str) -> Json:
    """The condition of this type; empty if there is none yet."""
    conditions = federation.get("status", {}).get("conditions", [])
    return next((entry for entry in conditions if entry.get("type") == kind), {})


def holds(federation: Json, kind: str) -> bool:
    """Whether the condition of this type has the status True."""
    return bool(condition(federation, kind).get("status") == "True")


def is_current(federation: Json) -> bool:
    """Return whether the operator has seen the last edit of the federation."""
    generation = federation.get("metadata", {}).get("generation", 0)
    return bool(condition(federation, "Progressing").get("observedGeneration", generation) >= generation)


def has_ended(federation: Json) -> bool:
    """Return whether the federation is complete or has failed.

    This is False until the operator has seen its last edit, because that edit may continue the run.
    """
    return is_current(federation) and (holds(federation, "Complete") or holds(federation, "Failed"))


def faults(federation: Json) -> RunFaults:
    """Return the faults that the status names, in the condition Failed and among the result's caveats."""
    failure = condition(federation, "Failed").get("message", "") if holds(federation, "Failed") else ""
    caveats = federation.get("status", {}).get("result", {}).get("caveats", [])
    accepted = next((caveat["text"] for caveat in caveats if caveat["kind"] == CaveatKind.ACCEPTED_FAULTS), "")
    return RunFaults.of_caveats(fault_in(failure), accepted)


def is_expired(federation: Json) -> bool:
    """Whether its controller was removed after ttlSecondsAfterFinished."""
    return bool(condition(federation, "ControllerAvailable").get("reason") == "Expired")


def state_loss(federation: Json) -> str:
    """The operator's message if the controller's state is lost; otherwise empty."""
    available = condition(federation, "ControllerAvailable")
    return str(available["message"]) if available.get("reason") == STATE_LOST else ""


def needed_upgrade(federation: Json) -> str:
    """The operator's message if the pods are too old for it; otherwise empty."""
    progressing = condition(federation, "Progressing")
    return str(progressing["message"]) if progressing.get("reason") == UPGRADE_NEEDED else ""


def route_problem(federation: Json) -> str:
    """The operator's message if the Gateway does not accept the route that sites need now; otherwise empty."""
    route = condition(federation, "RouteAccepted")
    is_needed = not any(holds(federation, kind) for kind in ("Complete", "Failed", "Suspended"))
    return str(route["message"]) if is_needed and route.get("status") == "False" else ""


def main_condition(federation: Json) -> str:
    """The most informative condition, as `Type: reason: message`."""
    if loss := state_loss(federation):
        return f"{STATE_LOST}: {loss}"
    for kind, notable_status in (
        ("Failed", "True"),
        ("Complete", "True"),
        ("Suspended", "True"),
        ("Queued", "True"),
        ("ControllerAvailable", "False"),
        ("Progressing", "False"),
    ):
        current = condition(federation, kind)
        if current.get("status") == notable_status:
            label = kind if notable_status == "True" else f"{kind} is False"
            return with_reason(label, with_reason(current.get("reason"), current.get("message")))
    if federation.get("status", {}).get("conditions"):
        return "starting"
    if manager := other_manager(federation):
        return f"no status yet: spec.managedBy assigns it to {manager}"
    return "no status yet: is the operator running?"


def other_manager(federation: Json) -> str:
    """The value of `spec.managedBy`; empty if it names the operator."""
    manager: str = federation.get("spec", {}).get("managedBy", MANAGER)
    return "" if manager == MANAGER else manager


def state(federation: Json) -> str:
    """Return the federation's state as one word.

    It is StateLost, Complete, Failed, Suspended, the reason of the condition Progressing, or Pending without a status.
    """
    if state_loss(federation):
        return STATE_LOST
    for kind in ("Failed", "Complete", "Suspended"):
        if holds(federation, kind):
            return kind
    return str(condition(federation, "Progressing").get("reason") or "Pending")


def table(federations: Iterable[Json], now: datetime, namespaces: bool) -> list[str]:
    """Return the lines of a table with one row for each federation, followed by notes on routes and warnings.

    With `namespaces`, the table also has a column for the namespace.
    """
    rows = [("NAMESPACE", *_COLUMNS) if namespaces else _COLUMNS]
    notes = []
    for federation in federations:
        name = federation["metadata"]["name"]
        row = (
            name,
            state(federation),
            rounds(federation),
            learners(federation),
            metric(federation),
            age(federation, now),
        )
        rows.append((federation["metadata"]["namespace"], *row) if namespaces else row)
        namespace = federation["metadata"]["namespace"]
        if route_problem(federation):
            notes.append(f"{name} has no route that its Gateway accepts: metisfl describe {name} -n {namespace}")
        if holds(federation, "Warnings"):
            notes.append(f"{name} has warnings: metisfl status {name} -n {namespace}")
    return [*in_columns(rows), *notes]


def details(federation: Json, absent: str = "") -> list[str]:
    """Return the lines that describe one federation: its main condition, its facts and its warnings.

    `absent` names the sites that are away.
    """
    status = federation.get("status", {})
    environment = federation["spec"].get("learner", {}).get("environment", "")
    privacy = status.get("privacy") or {}
    facts = [
        ("round", rounds(federation)),
        ("learners", f"{learners(federation)} connected"),
        ("absent", absent),
        ("software", environment and f"sites use the environment {environment}, and pods their image"),
        *_result_facts(federation),
        ("epsilon", _epsilon_text(privacy)),
        ("privacy", privacy.get("scope", "")),
        ("model", _model_text(status.get("globalModel") or {})),
        ("endpoint", status.get("endpoint", "")),
        ("route", route_problem(federation)),
        ("groups", ", ".join(_group_federation_names(federation))),
        ("parent", federation["spec"].get("parent", {}).get("federation", "")),
        ("queue", "" if holds(federation, "Queued") else condition(federation, "Queued").get("message", "")),
        ("output", condition(federation, "ModelDelivered").get("message", "")),
        ("upgrade", needed_upgrade(federation) or condition(federation, "UpgradeAvailable").get("message", "")),
    ]
    lines = _fact_lines(facts, federation)
    return [f"{federation['metadata']['name']}: {_headline(federation)}", *lines, *warnings(federation)]


def result_lines(federation: Json) -> list[str]:
    """Return indented lines with the metrics of the run's result, the data behind it, and the learners' rows."""
    return _fact_lines(_result_facts(federation), federation)


def _fact_lines(facts: Iterable[tuple[str, str]], federation: Json) -> list[str]:
    """Return a line for each fact that has a value, followed by lines on how many rows the learners hold and use."""
    rows = federation.get("status", {}).get("rows")
    labelled = [*facts, *(rows_facts(RowsStatus.model_validate(rows)) if rows else [])]
    width = max((len(label) for label, _ in labelled), default=0)
    return [f"  {label:<{width}}  {text}" for label, text in labelled if text]


def result_of(federation: Json) -> Json:
    """Return `status.result`, which is empty until there is a model."""
    return federation.get("status", {}).get("result") or {}


def _result_facts(federation: Json) -> list[tuple[str, str]]:
    """Return the caveats and the metrics of the run's result, and the data behind it."""
    result = result_of(federation)
    last_model = federation.get("status", {}).get("globalModel") or {}
    if_earlier = None
    if "version" in result and result["version"] != last_model.get("version"):
        if_earlier = ", the best one" if holds(federation, "Complete") else " so far"
    caveats = [Caveat.model_validate(caveat) for caveat in result.get("caveats", [])]
    facts = result_facts(result.get("version"), caveats, result.get("namedModels", ()), if_earlier=if_earlier)
    for entry in result.get("metrics", []):
        parts = [_value_with_error(entry), entry.get("coverage"), entry.get("error") and NOISE_ERROR]
        facts.append((entry["name"], ", ".join(filter(None, parts))))
    for entry in result.get("evaluatorMetrics", []):
        facts.append((evaluators_name(entry["name"]), _value_with_error(entry)))
    if trained_on := result.get("trainedOn"):
        facts.append(("data", trained_on))
    return facts


def _headline(federation: Json) -> str:
    """Return the main condition, or the reason and message of Progressing if no condition stands out."""
    headline = main_condition(federation)
    if headline != "starting":
        return headline
    progressing = condition(federation, "Progressing")
    return with_reason(progressing.get("reason"), progressing.get("message")) or headline


def _value_with_error(metric: Json) -> str:
    if "lower" in metric and "upper" in metric:
        return "{}, 95 % CI {} to {}".format(
            *supported_digits(*(float(metric[key]) for key in ("value", "lower", "upper")))
        )
    return " ± ".join(filter(None, [metric["value"], metric.get("error")]))


def warnings(federation: Json) -> list[str]:
    """One line for each of the federation's warnings."""
    message = condition(federation, "Warnings")["message"] if holds(federation, "Warnings") else ""
    return [f"warning: {line}" for line in message.splitlines()]


def _group_federation_names(federation: Json) -> Iterator[str]:
    """Yield the name of the federation behind each aggregator, or the range of names if its group has several."""
    for group in federation["spec"]["learnerGroups"]:
        if "aggregator" in group:
            parent = federation["metadata"]["name"]
            replicas = group.get("replicas", 1)
            first = group_name(parent, group["name"], 0)
            if replicas > 1:
                yield f"{first} to {group_name(parent, group['name'], replicas - 1)}"
            else:
                yield first if replicas else ""


def has_rounds(federation: Json) -> bool:
    """Return whether the federation trains in rounds, and does not only evaluate, analyse or collect statistics."""
    spec = federation["spec"]
    roles = {group.get("role") for group in spec.get("learnerGroups", ())}
    statistics = spec.get("table", {}).get("statistics")
    kind = kind_of(spec.get("analyses"), statistics, evaluates_only=roles == {"Evaluator"})
    return kind.facts.has_rounds


def rounds(federation: Json) -> str:
    """Return the progress as text, such as `3/10`. It is empty without rounds, and has no total for a group."""
    if not has_rounds(federation):
        return ""
    done = federation.get("status", {}).get("currentRound", 0)
    if "parent" in federation["spec"]:
        return str(done)
    return f"{done}/{federation['spec'].get('termination', {}).get('maxRounds', '?')}"


def learners(federation: Json) -> str:
    """Return the status's summary of the learners, such as `3/4`."""
    return str((federation.get("status", {}).get("learners") or {}).get("summary", "0/0"))


def metric(federation: Json) -> str:
    """Return the name and the value of the result's first metric, or an empty string if there is none."""
    metrics = result_of(federation).get("metrics")
    if not metrics or not metrics[0]:
        return ""
    return f"{metrics[0]['name']} {metrics[0]['value']}"


def age(federation: Json, now: datetime) -> str:
    return since(federation["metadata"].get("creationTimestamp"), now)


def since(moment: str | None, now: datetime) -> str:
    """Time since a moment, such as `3 min`; empty if the moment is unknown."""
    if not moment:
        return ""
    then = datetime.fromisoformat(moment.replace("Z", "+00:00"))
    return duration(max(timedelta(), now - then.astimezone(UTC)))


def _epsilon_text(privacy: Json) -> str:
    spent = str(privacy.get("epsilon", ""))
    return f"at least {spent}; the total is unknown" if privacy.get("incomplete") else spent


def _model_text(model: Json) -> str:
    return f"version {model['version']}, sha256 {model['sha256'][:12]}…" if model else ""
