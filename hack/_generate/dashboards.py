"""Write the Grafana dashboards of the chart, charts/metisfl/files/dashboards.

The state and the result come from the operator, so they stay after a controller has stopped.
"""

import json
from dataclasses import dataclass

from metisfl_operator.watching.overview import Health

from . import ROOT
from .grafana import (
    BAR_CELL,
    HIDDEN,
    METRIC_CELL,
    TEXT_CELL,
    Column,
    Json,
    bar,
    choice,
    coloured_if_any,
    dashboard,
    graph,
    graph_of_each,
    numbers,
    row,
    state,
    table,
    word_cell,
)

FOLDER = ROOT / "charts" / "metisfl" / "files" / "dashboards"

UNKNOWN = max(Health) + 1
HEALTH = {
    Health.COMPLETE: ("Complete", "dark-blue"),
    Health.SUSPENDED: ("Suspended", "#5f6570"),
    Health.RUNNING: ("Running", "dark-green"),
    Health.WAITING: ("Waiting", "yellow"),
    Health.DEGRADED: ("Degraded", "dark-orange"),
    Health.STUCK: ("Stuck", "dark-red"),
    Health.FAILED: ("Failed", "dark-red"),
    UNKNOWN: ("Unknown", "dark-purple"),
}
WORK = {0: ("Working", "dark-green"), 1: ("Absent", "dark-orange"), 2: ("Stalled", "dark-red")}

KEY = "namespace, federation"
NOT_IF_SECRET = "Not available if participants are secret."
NOT_REPORTED = "No controller has reported this in the chosen period"
NO_OPERATOR = "Prometheus has found no operator in the chosen period"


def _labelled(query: str, label: str, text: str, source: str = "") -> str:
    """Set a label of a query's series. In `text`, $1 is the value of the label `source`."""
    return f'label_replace({query}, "{label}", "{text}", "{source}", "(.*)")'


def _in_range(query: str) -> str:
    return f"last_over_time(({query})[$__range:30s])"


@dataclass(frozen=True)
class Scope:
    """Queries for some federations. Both fields are matchers without the label's name."""

    namespace: str = '!=""'
    federation: str = '!=""'

    def controller(self, name: str, *matchers: str) -> str:
        labels = ", ".join([f"namespace{self.namespace}", f"federation{self.federation}", *matchers])
        return f"metisfl_{name}{{{labels}}}"

    def operator(self, name: str, *matchers: str) -> str:
        """Return a gauge of the operator, with the federation's namespace in place of the operator's."""
        labels = ", ".join([f"federation_namespace{self.namespace}", f"federation{self.federation}", *matchers])
        return _labelled(f"metisfl_operator_federation_{name}{{{labels}}}", "namespace", "$1", "federation_namespace")

    def known(self) -> str:
        """Return series of all federations, also of those whose controller has never run."""
        return f"{self.operator('health')} or last_over_time({self.controller('round')}[$__range])"

    def health(self) -> str:
        """Return one series for each federation. Only its controller knows that a round waits or has stalled."""
        reported = f"max by ({KEY}, reason) ({self.operator('health')})"
        stalled = f"{Health.STUCK} * group by ({KEY}) ({self.controller('work_stalled')} > 0)"
        awaited = f"{Health.WAITING} * group by ({KEY}) ({self.controller('awaited_sites')} > 0)"
        loss = self.controller("model_metric", 'metric="loss"')
        diverged = f"{Health.DEGRADED} * group by ({KEY}) ({loss} != {loss})"
        candidates = [
            f"{reported} >= {Health.STUCK}",
            f"{reported} < {Health.RUNNING}",
            _labelled(stalled, "reason", "NoProgress"),
            f"{reported} == {Health.DEGRADED}",
            _labelled(diverged, "reason", "The loss is NaN"),
            _labelled(awaited, "reason", "WaitingForSites"),
            reported,
            _labelled(f"{UNKNOWN} * group by ({KEY}) ({self.controller('round')})", "reason", "No operator reports it"),
        ]
        return f" or on ({KEY}) ".join(candidates)

    def rounds(self, kind: str) -> str:
        series = self.operator("rounds", f'kind="{kind}"')
        return f"max by ({KEY}) ({series})"

    def current_round(self) -> str:
        return f"max by ({KEY}) ({self.controller('round')}) or {self.rounds('current')}"

    def progress(self) -> str:
        complete = self.operator("condition", 'condition="Complete"', 'status="True"')
        return f"group by ({KEY}) ({complete}) or {self.rounds('committed')} / {self.rounds('limit')}"

    def learners(self, state: str) -> str:
        series = self.controller("learners", f'state="{state}"')
        return f"max by ({KEY}) ({series})"

    def without_controller(self) -> str:
        """Return 1 for each federation that is known to have no controller."""
        series = self.operator("condition", 'condition="ControllerAvailable"', 'status="False"')
        return f"group by ({KEY}) ({series})"

    def epsilon(self) -> str:
        """Return the spent ε, whose label `kind` says if it is only a lower bound."""
        series = self.controller("privacy_epsilon", 'kind="spent"')
        spent = f"max by ({KEY}, kind) ({series})"
        bound = _labelled(f"{spent} and on ({KEY}) {self.controller('privacy_incomplete')} == 1", "kind", "at least")
        return f" or on ({KEY}) ".join([bound, spent, f"max by ({KEY}, kind) ({self.operator('epsilon')})"])


ALL = Scope()
ONE = Scope('="$namespace"', '="$federation"')
METRIC = 'metric=~"$metric"'
LEARNER = 'learner="$learner"'
CHOICES = (choice("namespace", ALL.known()), choice("federation", Scope(ONE.namespace).known()))
BEHIND = _labelled("group(metisfl_operator_watch_lag_seconds > 0)", "reason", "The operator is behind the API server")


def _recent_mean(total: str, count: str) -> str:
    """The query for a histogram's mean. Its sums and counts are exact, whereas quantiles would only be estimates."""
    return f"sum(rate({total}[$__rate_interval])) / (sum(rate({count}[$__rate_interval])) > 0)"


def _last_known(query: str) -> str:
    """Return a controller's series or, if a federation with a result has no controller, their last values."""
    return f"{query} or ({_in_range(query)} and on () ({ONE.without_controller()} and {ONE.rounds('result')}))"


def _headline() -> list[Json]:
    missing = _labelled(f"vector({UNKNOWN})", "reason", "Prometheus has no data of it")
    budget = ONE.controller("privacy_epsilon", 'kind="budget"')
    health = state(
        "State",
        "The federation's state and its reason. `metisfl describe` has the details, and says what to do.",
        f"{UNKNOWN} * {BEHIND} or on () topk(1, {ONE.health()}) or on () {missing}",
        HEALTH,
    )
    progress = bar("Progress", "The committed rounds as a share of maxRounds. A run may end earlier.", ONE.progress())
    rounds = numbers(
        "Rounds",
        "The round in progress or the last one, maxRounds, and the round that made the run's result so far.",
        {"current": ONE.current_round(), "limit": ONE.rounds("limit"), "result": ONE.rounds("result")},
    )
    learners = numbers(
        "Learners ready",
        "The learners that can take tasks, and the number that the spec asks for. Both are 0 after the end.",
        {"ready": f"{ONE.learners('ready')} or 0 * {ONE.without_controller()}", "desired": ONE.learners("desired")},
    )
    privacy = numbers(
        "Privacy budget ε",
        'The ε of differential privacy, as in the status. "At least" means that earlier spending is unknown.',
        {
            "{{kind}}": ONE.epsilon(),
            "budget": f"max({budget})",
            "differential privacy": f"-group({ONE.current_round()}) unless on () ({ONE.epsilon()})",
        },
        {-1: ("Not used", "text")},
    )
    return row(4, health, progress, rounds, learners, privacy, widths=(6, 5, 5, 4, 4))


def _work(title: str, empty: str, *matchers: str) -> Json:
    def of_each(name: str) -> str:
        return f"max by (learner, activity) ({ONE.controller(name, *matchers)})"

    states = f"2 * {of_each('work_stalled')} or on (learner) {of_each('learner_absent')}"
    # Large federations only name the groups of absent sites.
    groups = f"group by (group) ({ONE.controller('awaited_sites', *matchers)} > 0)"
    unjoined = _labelled(f"{groups} unless on (group) {ONE.controller('learner_absent')}", "learner", "$1", "group")
    so_far = f"{of_each('work_seconds')} or on (learner) {of_each('awaited_seconds')}"
    columns = [
        Column("Learner"),
        Column("State", f"{states} or group by (learner) ({unjoined})", 80, word_cell(WORK)),
        Column("Activity", width=100),
        Column("Progress", of_each("work_progress_ratio"), 110, BAR_CELL),
        Column("So far", so_far, 90, {"unit": "s", "decimals": 1}),
        Column("Left", of_each("work_remaining_seconds"), 90, {"unit": "s", "decimals": 1}),
    ]
    description = (
        "Absent learners, and work that has lasted a minute. A round with a quorum need not wait for all. "
        "An absent learner has a time if the run waits for it. Its return, or a limit in spec.termination, ends that."
    )
    return table(title, f"{description} {NOT_IF_SECRET}", columns, empty, order=("-State", "-Left"))


def _federation() -> Json:
    model = table(
        "Model",
        "The metrics of the run's result, which may be an earlier and better version, and of the newest version that "
        "Prometheus has seen. ± is the standard error from the noise of private metrics, and a partial result "
        "lacks some of the held-out examples.",
        [
            Column("Metric"),
            Column("Source", width=90),
            Column("Result", f"max by (metric, source, note) ({ONE.operator('result_metric')})", 80, METRIC_CELL),
            Column("Note", width=80),
            Column(
                "Last seen", _last_known(f"max by (metric, source) ({ONE.controller('model_metric')})"), 90, METRIC_CELL
            ),
        ],
        "No model has been evaluated",
        order=("Metric", "Source"),
    )
    warnings = table(
        "Warnings",
        "The kinds of warnings in the federation's status. `metisfl describe` shows their messages.",
        [
            Column("Reason", settings={"color": {"mode": "fixed", "fixedColor": "orange"}, **TEXT_CELL}),
            Column(HIDDEN, f"group by (reason) ({ONE.operator('warning')})"),
        ],
        "None reported",
        order=("Reason",),
    )
    newest = f"max by (source) ({ONE.controller('model_metric', METRIC)})"
    result = f"max by (source) ({ONE.operator('result_metric', METRIC)})"
    metrics = graph_of_each(
        "metric",
        "The newest evaluated version on held-out examples or, without a controller, the result. NaN leaves a gap.",
        {"{{source}}": newest, "{{source}}, result": f"{result} unless {newest}"},
        "No model was evaluated in the chosen period",
    )
    seconds, rounds = ONE.controller("round_seconds_sum"), ONE.controller("round_seconds_count")
    duration = graph(
        "Duration of a round",
        "The time from first task to commit: of rounds that have just ended, and the mean since the controller "
        f"started. {NOT_IF_SECRET}",
        {
            "just ended": _recent_mean(seconds, rounds),
            "mean": f"sum({seconds}) / (sum({rounds}) > 0)",
            "longest work in progress": f"max({ONE.controller('work_seconds')})",
        },
        NOT_REPORTED,
        "s",
    )
    learners = graph(
        "Learners",
        "Learners that the spec asks for, that are connected, that can take tasks, and that are in the round.",
        {"{{state}}": f"max by (state) ({ONE.controller('learners')})"},
        NOT_REPORTED,
    )
    in_controller = graph(
        "Total time in the controller",
        f"The time since the controller started. Aggregation includes the work while updates arrive. {NOT_IF_SECRET}",
        {part: f"max({ONE.controller(f'{part}_seconds_sum')})" for part in ("aggregation", "commit")},
        NOT_REPORTED,
        "s",
    )
    network = graph(
        "Network",
        f"The models that the controller sends and receives, after encoding and compression. {NOT_IF_SECRET}",
        {"{{direction}}": f"sum by (direction) (rate({ONE.controller('transfer_bytes_total')}[$__rate_interval]))"},
        NOT_REPORTED,
        "Bps",
    )
    uploads = graph(
        "Uploads",
        f"The number of uploads since the controller started, including the initial model. {NOT_IF_SECRET}",
        {"{{outcome}}": f"max by (outcome) ({ONE.controller('uploads_total')})"},
        NOT_REPORTED,
    )
    loops = graph(
        "Load of the event loops",
        "The share of a core that the controller's main process and each transfer process use in their event loops. "
        f"Near 100 %, a loop limits the rounds: set or raise spec.controller.transferProcesses. {NOT_IF_SECRET}",
        {"{{process}}": f"sum by (process) (rate({ONE.controller('loop_cpu_seconds_total')}[$__rate_interval]))"},
        NOT_REPORTED,
        "percentunit",
    )
    names = f"{ONE.operator('result_metric')} or last_over_time({ONE.controller('model_metric')}[$__range])"
    waiting = _work("Waiting for", "Nobody is reported as absent, or as busy for over a minute")
    return dashboard(
        "metisfl-federation",
        "MetisFL / Federation",
        [*CHOICES, choice("metric", names, several=True)],
        _headline(),
        row(10, model, waiting, warnings, widths=(9, 11, 4)),
        row(7, metrics),
        row(7, duration, learners, uploads),
        row(7, in_controller, network, loops),
    )


def _site() -> Json:
    def learners(combine: str, *matchers: str) -> str:
        return f"{combine} by (metric) ({ONE.controller('learner_metric', *matchers)})"

    def compared(*matchers: str) -> dict[str, str]:
        own = learners("max", LEARNER, *matchers)
        # The last series is drawn on top of the others.
        return {"Lowest": learners("min", *matchers), "Highest": learners("max", *matchers), "This learner": own}

    def seen(name: str) -> str:
        return f"last_over_time({ONE.controller(name)}[$__range])"

    description = (
        "The latest evaluation on this learner's held-out examples, which may be of an earlier version, and the range "
        "of all learners that share their metrics."
    )
    empty = "No learner has shared its metrics in the chosen period, or Prometheus lacks the metrics token"
    columns = [Column(title, _last_known(query), 110, METRIC_CELL) for title, query in compared().items()]
    metrics = table("Metrics on this learner's data", description, [Column("Metric"), *columns], empty, ["Metric"])
    names = " or ".join(map(seen, ("learner_metric", "work_stalled", "learner_absent")))
    return dashboard(
        "metisfl-site",
        "MetisFL / Site",
        [*CHOICES, choice("learner", names), choice("metric", seen("learner_metric"), several=True)],
        _headline(),
        row(
            8,
            metrics,
            _work("Current work", "The learner is not reported as absent, or as busy for over a minute", LEARNER),
        ),
        row(7, graph_of_each("metric", description, compared(METRIC), empty)),
    )


def _operator_headline() -> list[Json]:
    leaderless = "absent(metisfl_operator_leader) or group(max by (namespace, job) (metisfl_operator_leader) == 0)"
    refused = "topk(1, metisfl_operator_namespace_refused == 1)"
    states = [
        _labelled(leaderless, "reason", "Prometheus finds no active operator"),
        BEHIND,
        _labelled(refused, "reason", "No access to namespace $1", "federation_namespace"),
        _labelled("vector(0)", "reason", "Up to date"),
    ]
    operator = state(
        "Operator",
        "If the operator has a problem, the states of federations are missing or out of date.",
        " or on () ".join(states),
        {0: ("Active", "#5f6570"), 1: ("Problem", "dark-red")},
    )
    zero = "0 * group(metisfl_operator_leader == 1)"
    counts = {HEALTH[health][0]: f"count(({ALL.health()}) == {health}) or {zero}" for health in reversed(Health)}
    totals = numbers("States", "The number of federations in each state.", counts)
    return row(4, coloured_if_any(totals, dict(HEALTH.values())), operator, widths=(17, 7))


def _federations() -> Json:
    def of_each(title: str, description: str, query: str, unit: str = "none") -> Json:
        return graph(title, description, {"{{namespace}}/{{federation}}": query}, NOT_REPORTED, unit)

    ready = f"{ALL.learners('ready')} / ({ALL.learners('desired')} > 0)"
    choices = "var-namespace=${__data.fields.Namespace}&var-federation=${__data.fields.Federation}"
    link = {"title": "Open", "url": f"/d/metisfl-federation?{choices}&${{datasource:queryparam}}"}
    federations = table(
        "Federations",
        'Those that need attention come first. An ε of the kind "at least" lacks earlier spending that is unknown.',
        [
            Column("Namespace"),
            Column("Federation", settings={"links": [link]}),
            Column("State", ALL.health(), 110, word_cell(HEALTH)),
            Column("Reason", width=210),
            Column("Progress", ALL.progress(), 180, BAR_CELL),
            Column("Round", ALL.current_round(), 80),
            Column("Learners ready", ready, 130, {"unit": "percentunit", "decimals": 0}),
            Column("Warnings", f"count by ({KEY}) (group by ({KEY}, reason) ({ALL.operator('warning')}))", 90),
            Column("ε", ALL.epsilon(), 70),
            Column("Kind", width=80),
        ],
        "Prometheus knows no federation",
        order=("-State", "Namespace", "Federation"),
    )
    rounds = of_each("Round", "The round in progress, or the last committed one if none is open.", ALL.current_round())
    learners = of_each(
        "Learners ready", "The learners that can take tasks, as a share of those in the spec.", ready, "percentunit"
    )
    rejected = of_each(
        "Rejected updates",
        f"The number of rejected uploads since the controller started. {NOT_IF_SECRET}",
        f'max by ({KEY}) (metisfl_uploads_total{{outcome="rejected"}})',
    )
    network = of_each(
        "Network",
        f"The models that each controller sends and receives, in both directions together. {NOT_IF_SECRET}",
        f"sum by ({KEY}) (rate(metisfl_transfer_bytes_total[$__rate_interval]))",
        "Bps",
    )
    pending = of_each(
        "Model versions not yet in spec.output",
        "The committed versions that still have to be copied to their destination.",
        f"max by ({KEY}) (metisfl_output_pending)",
    )
    rows = [_operator_headline(), row(12, federations), row(8, rounds, learners), row(8, rejected, network, pending)]
    return dashboard("metisfl-federations", "MetisFL / All federations", [], *rows)


def _operator() -> Json:
    federations = graph(
        "Federations",
        "The number of federations by their conditions. Each counts once, however many replicas its operator has.",
        {"{{state}}": "sum by (state) (max by (namespace, job, state) (metisfl_operator_federations))"},
        NO_OPERATOR,
    )
    passes = graph(
        "Reconciliations",
        "Reconciliations per second. An invalid spec waits for an edit, and an error is retried.",
        {"{{result}}": "sum by (result) (rate(metisfl_operator_reconciles_total[$__rate_interval]))"},
        NO_OPERATOR,
        "ops",
    )
    duration = graph(
        "Duration of a reconciliation",
        "The mean time that the operator needs to reconcile one federation.",
        {"mean": _recent_mean("metisfl_operator_reconcile_seconds_sum", "metisfl_operator_reconcile_seconds_count")},
        "No reconciliation in the chosen period",
        "s",
    )
    lag = graph(
        "Watch behind the API server",
        "How long the operator has been missing changes. At 180 seconds, its liveness probe restarts it.",
        {"behind": "max(metisfl_operator_watch_lag_seconds)"},
        NO_OPERATOR,
        "s",
    )
    rows = [_operator_headline(), row(8, federations, passes), row(8, duration, lag)]
    return dashboard("metisfl-operator", "MetisFL / Operator", [], *rows)


def dashboards() -> dict[str, str]:
    """File name to JSON text."""
    documents = (_federations(), _federation(), _site(), _operator())
    return {f"{document['uid']}.json": json.dumps(document, indent=1) + "\n" for document in documents}


def main() -> None:
    FOLDER.mkdir(parents=True, exist_ok=True)
    for name, text in dashboards().items():
        (FOLDER / name).write_text(text, encoding="utf-8")
