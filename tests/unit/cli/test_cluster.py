"""The commands for clusters, against an API server that answers as Kubernetes does."""

import base64
import json
import threading
from collections.abc import Callable, Iterator
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest
import yaml
from click.testing import Result

from metisfl import __version__
from metisfl.api import FederationDocument, FederationState, LearnerDocument, MetricValue, WarningDocument
from metisfl.api.rounds import PAGE
from metisfl.federation import names
from metisfl.tls.authority import make_client_issuer, make_root
from metisfl.tls.certificate_set import new_bootstrap
from metisfl.tls.pem import certificates_pem
from metisfl_driver.bundle import read_bundle
from metisfl_driver.cluster.access import Cluster, ClusterError, connect
from metisfl_driver.cluster.controller import progress
from metisfl_driver.cluster.crd import crd
from metisfl_driver.cluster.diagnosis import ADVICE, ClusterFindings, diagnosis
from metisfl_driver.cluster.formatting import details, table
from metisfl_driver.cluster.forwarding import ForwardingError
from metisfl_driver.cluster.logs import read_log, readable
from metisfl_driver.cluster.sites import site_states
from metisfl_driver.cluster.watching import PATIENCE_SECONDS, Watch
from metisfl_operator import names as operators_names
from metisfl_operator.reconcile.events import _EXPECTED
from metisfl_operator.reconcile.reasons import Reason
from tests.support.cluster_answers import COLLECTION, OBJECT, PROXY, SERVING, answer, federation
from tests.support.local_samples import learner
from tests.support.scripted_api_server import Answer, ApiServer, status

pytestmark = pytest.mark.extended

Metisfl = Callable[..., Result]

NOW = datetime(2024, 5, 1, 10, tzinfo=UTC)


TRAINING = ("Progressing", "True", "Training", "Round 3 of 10")


def document(**fields: Any) -> FederationDocument:
    values = {"name": "digits", "uid": "u", "incarnation": 1, "state": FederationState.TRAINING, "max_rounds": 10}
    return FederationDocument(**{**values, **fields})


def with_failed_learner(message: str) -> FederationDocument:
    return document(learners=[learner("silo-0").model_copy(update={"connected": False, "message": message})])


# ---- status


def test_status_lists_federations_in_columns(server: ApiServer, metisfl: Metisfl) -> None:
    server.answers[COLLECTION] = answer({"items": [federation(TRAINING)]})
    header, row = metisfl("status").output.splitlines()
    assert header.split() == ["NAME", "STATE", "ROUND", "LEARNERS", "METRIC", "AGE"]
    assert row.split()[:6] == ["digits", "Training", "3/10", "1/2", "accuracy", "0.91"]


def test_status_of_all_namespaces_names_them(server: ApiServer, metisfl: Metisfl) -> None:
    server.answers["/apis/metisfl.dev/v1alpha1/federations"] = answer({"items": [federation()]})
    _, row = metisfl("status", "-A").output.splitlines()
    assert row.split()[:3] == ["lab", "digits", "Pending"]


def test_status_of_one_says_how_it_stands(server: ApiServer, metisfl: Metisfl) -> None:
    server.answers[OBJECT] = answer(federation(SERVING, TRAINING))
    output = metisfl("status", "digits").output
    assert output.startswith("digits: Training: Round 3 of 10\n")
    assert "  accuracy  0.91\n" in output
    assert json.loads(metisfl("status", "digits", "--json").output)["metadata"]["name"] == "digits"


def test_status_names_each_absent_site_and_the_environment(server: ApiServer, metisfl: Metisfl) -> None:
    resource = federation(SERVING, TRAINING, learner={"entrypoint": "a:B", "environment": "torch-2"})
    server.answers[OBJECT] = answer(resource)
    assert "  absent    not known: " in metisfl("status", "digits").output

    away = document(absent_since={"hospital-b-0": NOW}, not_joined=["hospital-c"])
    server.answers[f"{PROXY}/federation"] = answer(away.model_dump(mode="json", by_alias=True))
    output = metisfl("status", "digits").output
    assert "  absent    hospital-b-0 since 2024-05-01 10:00 UTC, hospital-c (not yet joined)\n" in output
    assert "sites use the environment torch-2, and pods their image" in output


def test_an_empty_namespace_is_said_to_be_empty(server: ApiServer, metisfl: Metisfl) -> None:
    server.answers[COLLECTION] = answer({"items": []})
    assert metisfl("status").output == "no Federations in namespace 'lab' (context 'here')\n"


def test_status_shows_each_learners_own_metrics(server: ApiServer, metisfl: Metisfl) -> None:
    mean = MetricValue(name="accuracy", value=0.84375, version=4, examples=40)
    server.answers = {
        OBJECT: answer(federation(SERVING, TRAINING)),
        f"{PROXY}/federation": answer(document(metrics=[mean]).model_dump(mode="json", by_alias=True)),
        f"{PROXY}/evaluations?since=4&limit=1": answer(
            [
                {"version": 4, "learner": "a-0", "examples": 10, "metrics": {"accuracy": 0.5, "loss": 1.25}},
                {"version": 4, "learner": "b-0", "examples": 20, "metrics": {"accuracy": 0.953125}},
            ]
        ),
    }
    assert metisfl("status", "digits", "--sites").output.splitlines() == [
        "version 4",
        "LEARNER    EXAMPLES  accuracy  loss",
        "a-0        10        0.5       1.25",
        "b-0        20        0.9531    -",
        "(mean)               0.8438    -",
        "(lowest)             0.5       1.25",
        "(highest)            0.9531    1.25",
    ]
    assert "--sites needs the NAME" in metisfl("status", "--sites").output


def test_the_message_of_a_site_cannot_control_the_terminal_or_add_a_line() -> None:
    (line,) = site_states(with_failed_learner("no data\x1b[2J\nsilo-1: ready"))
    assert line.endswith(": no data [2J silo-1: ready")


def test_a_page_that_answers_in_place_of_the_cluster_is_reported(server: ApiServer, metisfl: Metisfl) -> None:
    server.answers[COLLECTION] = (200, {"Content-Type": "text/html"}, b"<html>Please log in</html>")
    assert metisfl("status").stderr == "Error: the cluster of context 'here' did not answer with JSON\n"


def test_a_wrong_field_of_a_kubeconfig_is_named_but_not_quoted(metisfl: Metisfl, tmp_path: Path) -> None:
    file = tmp_path / "kubeconfig"
    file.write_text(file.read_text().replace("token: secret", "token: [hunter2]"))
    message = metisfl("status").stderr
    assert f"token of 'me' in {file}: " in message
    assert "hunter2" not in message


# ---- describe


def test_describe_says_what_is_wrong_and_what_to_do(server: ApiServer, metisfl: Metisfl) -> None:
    words = "0 of 2 learners are connected; silo-0: image x: not found"
    server.answers = {
        OBJECT: answer(
            federation(
                SERVING,
                ("LearnersReady", "False", "ImagePullFailed", words),
                ("Progressing", "False", "ImagePullFailed", words),
            )
        ),
        "/api/v1/namespaces/lab/pods?labelSelector=metisfl.dev/federation=digits": answer(
            {
                "items": [
                    {
                        "metadata": {"name": "digits-silo-0"},
                        "status": {
                            "phase": "Pending",
                            "containerStatuses": [
                                {"ready": False, "state": {"waiting": {"reason": "ImagePullBackOff"}}}
                            ],
                        },
                    }
                ]
            }
        ),
        f"{PROXY}/federation": answer(
            document(
                learners=[
                    LearnerDocument(id="silo-0", group="silo", connected=False, activity="Lost", message="silent")
                ]
            ).model_dump(mode="json", by_alias=True)
        ),
    }
    output = metisfl("describe", "digits").output
    assert f"What is wrong:\n  ImagePullFailed: {words}\n" in output
    assert f"What to do:\n  {ADVICE['ImagePullFailed']}\n" in output
    assert "  digits-silo-0: ImagePullBackOff\n" in output
    assert "  silo-0: Lost, not connected, 0 rounds, 0 examples: silent\n" in output
    assert "Not available:\n  events: 404" in output


def test_groups_behind_aggregators_are_named_with_their_problems(server: ApiServer, metisfl: Metisfl) -> None:
    aggregated = [{"name": "north", "replicas": 3, "aggregator": {"learners": 2}}, {"name": "lab"}]
    root = federation(TRAINING, learnerGroups=aggregated)
    missing = ("Progressing", "False", "ImagePullFailed", "image x: not found")
    group = federation(missing, parent={"federation": "digits", "group": "north"})
    group["metadata"]["name"] = "digits-north-1"
    server.answers = {
        OBJECT: answer(root),
        f"{COLLECTION}/digits-north-1": answer(group),
        COLLECTION: answer({"items": [root, group]}),
    }
    assert "  groups    digits-north-0 to digits-north-2\n" in metisfl("status", "digits").output
    below = metisfl("status", "digits-north-1").output
    assert "  round     3\n" in below, "a group has no number of rounds of its own"
    assert below.endswith("  parent    digits\n")
    output = metisfl("describe", "digits").output
    assert "What is wrong:\n  digits-north-1: ImagePullFailed: image x: not found\n" in output
    assert f"What to do:\n  {ADVICE['ImagePullFailed']}\n" in output


def operator_with(ready: int) -> dict[str, Any]:
    return {"metadata": {"name": "fl", "namespace": "ops"}, "status": {"readyReplicas": ready}}


@pytest.mark.parametrize(
    ("operators", "advice"),
    [
        (None, "ask the cluster's administrator"),
        ([], "install the operator"),
        ([operator_with(0)], "kubectl describe deployment fl -n ops"),
        ([operator_with(1)], "kubectl logs deploy/fl -n ops"),
    ],
)
def test_a_federation_that_nobody_looked_at_points_to_the_operator(operators: Any, advice: str) -> None:
    found = federation()
    del found["status"]
    text = "\n".join(diagnosis(ClusterFindings(found, operators=operators), NOW))
    assert "The operator has not processed this federation" in text
    assert text.count(advice) == 1
    assert "metisfl install" not in text


@pytest.mark.parametrize(
    ("operators", "connected", "number", "written", "first_words"),
    [
        ([operator_with(0)], 1, 3, "09:57:00", "No operator is running"),
        (None, 0, 3, "09:57:00", "The operator has not caught up"),
        (None, 1, 9, "09:57:00", "The operator has not caught up"),
        (None, 1, 4, "09:59:55", "digits: Training"),
        ([operator_with(1)], 1, 3, "09:57:00", "digits: Training"),
    ],
)
def test_an_old_status_is_not_shown_as_current(operators, connected, number, written, first_words) -> None:
    found = federation(SERVING, TRAINING)
    found["status"]["learners"]["ready"] = 1
    found["metadata"]["managedFields"] = [{"time": f"2024-05-01T{written}Z", "fieldsV1": {"f:status": {}}}]
    now = document(current_round=number, learners=[learner("silo-0")] * connected)
    first, second, *_ = diagnosis(ClusterFindings(found, document=now, operators=operators), NOW)
    assert first.startswith(first_words)
    if "operator" in first_words:
        assert first.endswith("It was written 3 min ago.")
        assert second == f"The controller now reports Training, round {number}, {connected} connected"


@pytest.mark.parametrize(("meta", "state"), [({}, "not ready"), ({"deletionTimestamp": "soon"}, "being deleted")])
def test_a_pod_on_a_lost_node_is_not_called_ready(meta: dict[str, str], state: str) -> None:
    status = {"conditions": [{"type": "Ready", "status": "False"}], "containerStatuses": [{"ready": True}]}
    pod = {"metadata": {"name": "digits-a-0", **meta}, "spec": {"nodeName": "n1"}, "status": status}
    assert f"  digits-a-0: {state} on node n1" in diagnosis(ClusterFindings(federation(), pods=[pod]), NOW)


def test_a_suspended_federation_is_resumed_and_a_complete_one_is_well() -> None:
    suspended = "\n".join(
        diagnosis(ClusterFindings(federation(("Suspended", "True", "Suspended", "spec.suspend is true"))), NOW)
    )
    assert "metisfl resume digits -n lab" in suspended
    complete = "\n".join(diagnosis(ClusterFindings(federation(("Complete", "True", "MaxRoundsReached", "done"))), NOW))
    assert "What is wrong" not in complete


def test_a_refused_route_is_shown_while_sites_need_it() -> None:
    refused = ("RouteAccepted", "False", "AReasonOfThisGateway", "Sites cannot connect")
    waiting = federation(("Progressing", "True", "WaitingForLearners", "waiting"), refused)
    assert "route     Sites cannot connect" in "\n".join(details(waiting))
    assert table([waiting], NOW, False)[-1].endswith("Gateway accepts: metisfl describe digits -n lab")
    explained = "\n".join(diagnosis(ClusterFindings(waiting), NOW))
    assert "What is wrong:\n  AReasonOfThisGateway: Sites cannot connect" in explained
    assert "allowedRoutes for namespace lab" in explained

    complete = federation(("Complete", "True", "MaxRoundsReached", "done"), refused)
    assert "Sites cannot connect" not in "\n".join(details(complete))
    assert "What is wrong" not in "\n".join(diagnosis(ClusterFindings(complete), NOW))


def test_every_reason_of_the_operator_that_means_trouble_has_advice() -> None:
    harmless = {*_EXPECTED, Reason.STARTING, Reason.IN_PROGRESS, Reason.NOT_FAILED, Reason.NOT_SUSPENDED}
    harmless |= {Reason.SCALED_DOWN, Reason.DELIVERED, Reason.DELIVERING, Reason.NOTHING_TO_DELIVER, Reason.COMPLETED}
    harmless |= {Reason.FAILED, Reason.WAITING_FOR_CONTROLLER, Reason.MUTUAL_TLS, Reason.ROUTE_ACCEPTED}
    harmless |= {Reason.REQUEUING, Reason.RELEASING_QUOTA, Reason.NO_QUOTA_NEEDED}
    harmless |= {Reason.NEWER_POD_SETTINGS}  # Its message contains the command.
    harmless |= {Reason.WARNINGS_REPORTED, Reason.QUEUE_IGNORED}  # `describe` shows the warnings themselves
    assert {reason for reason in Reason if reason not in harmless} - set(ADVICE) == set()


def test_events_are_told_with_their_age() -> None:
    event = {
        "involvedObject": {"kind": "Pod", "name": "digits-silo-0"},
        "reason": "Failed",
        "message": "no\nimage",
        "lastTimestamp": (NOW - timedelta(minutes=3)).isoformat(),
        "count": 4,
    }
    lines = diagnosis(ClusterFindings(federation(), events=[event]), NOW)
    assert lines[-1] == "  3 min ago, Pod digits-silo-0: Failed: no image (4 times)"


# ---- logs, suspend, resume


def test_logs_are_readable_or_raw(server: ApiServer, metisfl: Metisfl) -> None:
    record = {"time": "10:00", "level": "INFO", "logger": "x", "message": "joined", "learner": "a-0"}
    line = json.dumps({**record, "federation": "digits"})
    query = "?follow=false&tailLines=200&previous=false"
    server.answers = {
        OBJECT: answer(federation()),
        f"/api/v1/namespaces/lab/pods/digits-controller-0/log{query}": (200, {}, f"{line}\nplain\n".encode()),
        f"/api/v1/namespaces/lab/pods/digits-silo-0/log{query}": (200, {}, b"of the learner"),
    }
    assert metisfl("logs", "digits").output == "10:00 INFO joined learner=a-0\nplain\n"
    assert metisfl("logs", "digits", "--raw").output == f"{line}\nplain\n"
    assert metisfl("logs", "digits", "--learner", "silo-0").output == "of the learner\n"


@pytest.mark.parametrize(
    ("secret", "expected"),
    [
        (answer({"data": {names.log_entry("silo-0", previous=False): "Zmlyc3QKbGFzdAo="}}), "first\nlast\n"),
        (status(403, "is forbidden"), "cannot be read: is forbidden. Its last error: out of memory\n"),
    ],
    ids=["readable", "forbidden"],
)
def test_the_log_of_a_deleted_pod_is_the_saved_one_or_else_its_last_error(
    server: ApiServer, metisfl: Metisfl, secret: Answer, expected: str
) -> None:
    server.answers = {
        OBJECT: answer(federation(SERVING, TRAINING)),
        f"{PROXY}/federation": answer(with_failed_learner("out of memory").model_dump(mode="json", by_alias=True)),
        f"/api/v1/namespaces/lab/secrets/{names.logs_secret('digits')}": secret,
    }
    assert metisfl("logs", "digits", "--learner", "silo-0").output.endswith(expected)


def test_the_log_of_an_aggregator_is_in_the_pod_of_its_groups_controller(server: ApiServer, metisfl: Metisfl) -> None:
    query = "?follow=false&tailLines=200&previous=false&container=aggregator"
    server.answers = {
        OBJECT: answer(federation()),
        f"/api/v1/namespaces/lab/pods/digits-north-0-controller-0/log{query}": (200, {}, b"of the aggregator"),
    }
    assert metisfl("logs", "digits", "--learner", "north-0").output == "of the aggregator\n"


def test_the_log_is_that_of_the_container_that_keeps_a_pod_from_starting(server: ApiServer, metisfl: Metisfl) -> None:
    pod, query = "/api/v1/namespaces/lab/pods/digits-silo-0", "?follow=false&tailLines=200&previous=false"
    statuses = {
        "initContainerStatuses": [{"name": "done", "ready": True}, {"name": "fetch", "ready": False}],
        "containerStatuses": [{"name": "learner", "ready": False}],
    }
    server.answers = {
        OBJECT: answer(federation()),
        pod: answer({"spec": {"containers": [{"name": "learner"}]}, "status": statuses}),
        f"{pod}/log{query}": status(400, 'container "learner" is waiting to start: PodInitializing'),
        f"{pod}/log{query}&container=fetch": (200, {}, b"no such bucket"),
    }
    assert metisfl("logs", "digits", "--learner", "silo-0").output == "no such bucket\n"


def test_a_log_is_followed_line_by_line(server: ApiServer, metisfl: Metisfl) -> None:
    watched = threading.Event()

    def written() -> Iterator[bytes]:
        yield b"first\nsec"
        assert watched.wait(30), "the first line was not shown before the second was written"
        yield b"ond\n"

    query = "?follow=true&tailLines=5&previous=false"
    server.answers[f"/api/v1/namespaces/lab/pods/digits-controller-0/log{query}"] = (200, {}, written())
    lines = read_log(connect(None, None), "digits", None, follow=True, tail=5, previous=False)
    assert next(lines) == "first"
    watched.set()
    assert list(lines) == ["second"]


def test_a_pod_that_is_not_there_is_told(server: ApiServer, metisfl: Metisfl) -> None:
    server.answers = {OBJECT: answer(federation())}
    result = metisfl("logs", "digits", "--learner", "hospital-b-0")
    assert result.exit_code == 1
    assert "there is no pod 'digits-hospital-b-0'" in result.output
    assert "at their sites" in result.output


@pytest.mark.parametrize(
    ("condition", "expected"),
    [
        (("ControllerAvailable", "False", "Expired", ""), "removed after ttlSecondsAfterFinished, and its log was not"),
        (("ControllerAvailable", "False", "StateLost", "the claim was deleted"), "StateLost: the claim was deleted"),
        (("Suspended", "True", "Suspended", "spec.suspend is true"), "spec.suspend is true"),
    ],
)
def test_logs_say_why_the_controller_has_no_pod(
    server: ApiServer, metisfl: Metisfl, condition: tuple[str, str, str, str], expected: str
) -> None:
    server.answers = {OBJECT: answer(federation(condition))}
    result = metisfl("logs", "digits")
    assert result.exit_code == 1
    assert expected in result.output
    assert "external" not in result.output


def test_why_a_learner_failed_is_told_after_its_pod_has_gone(server: ApiServer, metisfl: Metisfl) -> None:
    learner = {"id": "silo-0", "group": "silo", "connected": False, "activity": "Lost", "message": "ValueError: no age"}
    document = {
        "name": "digits",
        "uid": "u",
        "incarnation": 1,
        "state": "Failed",
        "maxRounds": 9,
        "learners": [learner],
    }
    server.answers = {OBJECT: answer(federation()), f"{PROXY}/federation": answer(document)}
    result = metisfl("logs", "digits", "--learner", "silo-0")
    assert result.exit_code == 0
    assert result.output == (
        "pod 'digits-silo-0' no longer exists; the controller's last message about silo-0: ValueError: no age\n"
    )


@pytest.mark.parametrize("line", ["", "[1]", "3", '{"no": "message"}'])
def test_what_is_no_log_record_stays_as_it_is(line: str) -> None:
    assert readable(line) == line


def test_suspend_and_resume_change_the_spec_once(server: ApiServer, metisfl: Metisfl) -> None:
    server.answers = {OBJECT: answer(federation())}
    assert metisfl("suspend", "digits").output == "digits: suspended\n"
    assert [(path, json.loads(body)) for path, body in server.patched] == [(OBJECT, {"spec": {"suspend": True}})]
    assert metisfl("resume", "digits").output == "digits: was not suspended\n"
    assert len(server.patched) == 1


# ---- the controller's token


def test_the_controllers_token_is_sent_by_those_who_may_read_it(
    server: ApiServer, metisfl: Metisfl, tmp_path: Path
) -> None:
    token = base64.b64encode(b"a-token-of-the-controller").decode()
    server.answers = {
        OBJECT: answer(federation(SERVING)),
        "/api/v1/namespaces/lab/secrets/digits-api-token": answer({"data": {"token": token}}),
        f"{PROXY}/models/result": (200, {}, b"model"),
    }
    assert metisfl("model", "get", "digits", "-o", str(tmp_path / "model")).exit_code == 0
    sent = dict(zip(server.asked, server.headers, strict=True))
    assert sent[f"{PROXY}/models/result"]["X-Metisfl-Token"] == "a-token-of-the-controller"
    assert "Authorization" not in sent[OBJECT], "this API server has no TLS"


def test_no_network_policy_is_blamed_while_the_controller_restarts(
    server: ApiServer, metisfl: Metisfl, monkeypatch: pytest.MonkeyPatch
) -> None:
    refused = "dial tcp 192.0.2.7:8080: connect: connection refused"

    def forward(*_: object) -> None:
        raise ForwardingError(f"error forwarding port 8080 to pod: {refused}")

    monkeypatch.setattr(Cluster, "forward", forward)
    server.answers = {
        OBJECT: answer(federation(SERVING)),
        f"{PROXY}/federation": status(503, f"error trying to reach service: {refused}"),
    }
    with pytest.raises(ClusterError, match=r"^the controller of 'digits' does not answer: it is probably restarting"):
        progress(connect(None, None), "digits")


def test_a_token_that_may_not_be_read_is_told(server: ApiServer, metisfl: Metisfl) -> None:
    server.answers = {
        OBJECT: answer(federation(SERVING)),
        f"{PROXY}/models/result": (401, {}, b'{"detail": "a token is needed"}'),
    }
    assert "you need permission to get Secret digits-api-token" in metisfl("model", "get", "digits").output


# ---- watch


class Told:
    """A display that keeps what it is told."""

    def __init__(self) -> None:
        self.lines: list[str] = []

    def open(self, found: Any, output: str) -> None:
        self.lines.append(f"open {found.metadata.name}")

    def update(self, snapshot: Any) -> None:
        self.lines.append(f"round {snapshot.document.current_round}")

    def note(self, text: str) -> None:
        self.lines.append(text)

    def close(self) -> None:
        """Nothing to close."""


class Story:
    """A source that tells one thing after the other; an exception among them is raised."""

    def __init__(self, *steps: Any) -> None:
        self.steps = list(steps)

    def federation(self) -> dict[str, Any]:
        step = self.steps.pop(0) if len(self.steps) > 1 else self.steps[0]
        if isinstance(step, Exception):
            raise step
        return step

    def progress(self) -> Any:
        return document(current_round=3)

    def rounds(self, after: int, limit: int) -> list[Any]:
        return []


def test_watch_ends_with_the_federation() -> None:
    starting = federation(("ControllerAvailable", "False", "Starting", "its pod is starting"))
    complete = federation(SERVING, ("Complete", "True", "MaxRoundsReached", "done"))
    display = Told()
    source = Story(starting, starting, ClusterError("no answer"), federation(SERVING, TRAINING), complete)
    assert Watch(source, display, sleep=lambda _: None).run() is complete
    assert display.lines == [
        "open digits",
        "ControllerAvailable is False: Starting: its pod is starting",
        "no answer",
        "ControllerAvailable is False: Starting: its pod is starting",
        "round 3",
        "round 3",
    ]


def test_watch_does_not_announce_the_earlier_end_of_a_run_that_continues() -> None:
    expired = ("ControllerAvailable", "False", "Expired", "removed")
    conditions = [expired, ("Complete", "True", "MaxRoundsReached", "done"), ("Progressing", "False", "Completed", "")]
    edited, complete = federation(*conditions), federation(*conditions)
    edited["metadata"]["generation"] = 2
    edited["status"]["conditions"][-1]["observedGeneration"] = 1
    display = Told()
    assert Watch(Story(edited, federation(SERVING, TRAINING), complete), display, lambda _: None).run() is complete
    assert display.lines == ["open digits", "waiting for the operator to see the last change", "round 3"]


@pytest.mark.parametrize(("polls", "asks"), [(3, False), (30, True)])
def test_watch_gives_the_operator_time_for_the_first_status(polls: int, asks: bool) -> None:
    new = {key: value for key, value in federation().items() if key != "status"}
    complete = federation(SERVING, ("Complete", "True", "MaxRoundsReached", "done"))
    display = Told()
    pauses: list[float] = []
    Watch(Story(*[new] * polls, complete), display, pauses.append, lambda: sum(pauses)).run()
    assert ("no status yet: is the operator running?" in display.lines) is asks


def test_watch_does_not_wait_for_ever_for_a_silent_cluster() -> None:
    now = [0.0]

    def sleep(seconds: float) -> None:
        now[0] += seconds

    watch = Watch(Story(federation(SERVING, TRAINING), ClusterError("no answer")), Told(), sleep, lambda: now[0])
    with pytest.raises(ClusterError, match="no answer"):
        watch.run()
    assert PATIENCE_SECONDS < now[0] < PATIENCE_SECONDS + 5


@pytest.mark.parametrize("prefix", ["", "QuorumNotReached: "], ids=["plain", "named like a fault"])
def test_watch_prints_lines_where_there_is_no_terminal(server: ApiServer, metisfl: Metisfl, prefix: str) -> None:
    server.answers = {
        OBJECT: answer(federation(SERVING, ("Failed", "True", "QuorumNotReached", f"{prefix}b-0 was missing"))),
        f"{PROXY}/federation": answer(document(current_round=3).model_dump(mode="json", by_alias=True)),
        f"{PROXY}/rounds?after=0&limit={PAGE}": answer([]),
    }
    result = metisfl("watch", "digits")
    assert result.exit_code == 1
    assert result.output.splitlines()[-3:] == [
        "training",
        "  accuracy  0.91",
        "Failed: QuorumNotReached: b-0 was missing",
    ]


def test_watch_prints_each_warning_once(server: ApiServer, metisfl: Metisfl) -> None:
    warning = WarningDocument(reason="RowsDropped", learner="a-0", message="[bold]text")
    line = "RowsDropped (a-0): [bold]text"
    complete, warned = ("Complete", "True", "Stopped", "done"), ("Warnings", "True", "WarningsReported", line)
    server.answers = {
        OBJECT: answer(federation(SERVING, complete, warned)),
        f"{PROXY}/federation": answer(document(warnings=[warning]).model_dump(mode="json", by_alias=True)),
        f"{PROXY}/rounds?after=0&limit={PAGE}": answer([]),
    }
    lines = metisfl("watch", "digits").output.splitlines()
    assert lines[-3:] == [f"warning: {line}", "  accuracy  0.91", "Complete: Stopped: done"]


def test_watch_names_the_problem_of_an_invalid_federation(server: ApiServer, metisfl: Metisfl) -> None:
    server.answers[OBJECT] = answer(federation(SERVING, TRAINING, termination={"maxRounds": -1}))
    result = metisfl("watch", "digits")
    assert result.exit_code == 1
    assert "Federation 'digits' is not valid: spec.termination.maxRounds" in result.stderr


# ---- bundle


EXPOSED = {"controller": {"expose": {"type": "NodePort", "host": "node.example.org"}}}


def bootstrap(now: datetime | None = None) -> dict[str, str]:
    now = now or datetime.now(UTC)
    root = make_root("0a1b2c3d-0000", timedelta(days=9), now)
    issuer = make_client_issuer(root, "0a1b2c3d-0000", timedelta(days=9), now)
    made = new_bootstrap(issuer, "0a1b2c3d-0000", "hospital-b", timedelta(days=1), now)

    content = {"ca.crt": certificates_pem([root.certificate]), "tls.crt": made.certificate, "tls.key": made.key}
    return {key: base64.b64encode(value).decode() for key, value in content.items()}


def test_a_bundle_holds_address_and_certificates_for_its_owner_alone(
    server: ApiServer, metisfl: Metisfl, tmp_path: Path
) -> None:
    found = federation(**EXPOSED, security={"tls": {"mode": "Auto"}})
    found["status"]["endpoint"] = "node.example.org:30443"
    server.answers = {
        OBJECT: answer(found),
        "/api/v1/namespaces/lab/secrets/digits-hospital-b-bootstrap": answer({"data": bootstrap()}),
    }
    file = tmp_path / "bundle.yaml"
    file.write_text("an older one, which others could read")
    result = metisfl("bundle", "digits", "--group", "hospital-b", "-o", str(file))
    assert result.exit_code == 0, result.output
    assert "hospital-b of digits, at most 4 learners, connecting to node.example.org:30443" in result.output
    assert "can enrol with it until" in result.output
    assert file.stat().st_mode & 0o777 == 0o600
    bundle = read_bundle(file).spec
    assert (bundle.endpoint, bundle.entrypoint, bundle.max_learners) == ("node.example.org:30443", "pkg.mod:Class", 4)
    assert bundle.tls is not None
    assert bundle.tls.server_name == "controller.0a1b2c3d-0000.metisfl.internal"
    assert bundle.tls.key.startswith("-----BEGIN")


def test_the_controllers_authority_may_be_another_than_the_learners(server: ApiServer, metisfl: Metisfl) -> None:
    """As security.tls.mode Secret allows."""
    secret = {**bootstrap(), "ca.crt": bootstrap()["ca.crt"]}
    server.answers = {
        OBJECT: answer(federation(security={"tls": {"mode": "Auto"}})),
        "/api/v1/namespaces/lab/secrets/digits-hospital-b-bootstrap": answer({"data": secret}),
    }
    result = metisfl("bundle", "digits", "--endpoint", "a:1", "-o", "-")
    assert result.exit_code == 0, result.output


def test_a_bundle_is_not_made_of_an_expired_certificate(server: ApiServer, metisfl: Metisfl, tmp_path: Path) -> None:
    expired = bootstrap(datetime.now(UTC) - timedelta(days=2))
    server.answers = {
        OBJECT: answer(federation(security={"tls": {"mode": "Auto"}})),
        "/api/v1/namespaces/lab/secrets/digits-hospital-b-bootstrap": answer({"data": expired}),
    }
    result = metisfl("bundle", "digits", "--endpoint", "a:1", "-o", str(tmp_path / "bundle.yaml"))
    assert result.exit_code == 1
    assert "Secret digits-hospital-b-bootstrap cannot be used: " in result.output
    assert not (tmp_path / "bundle.yaml").exists()


def test_a_bundle_without_tls_says_so(server: ApiServer, metisfl: Metisfl) -> None:
    server.answers = {OBJECT: answer(federation())}
    result = metisfl("bundle", "digits", "--endpoint", "fl.example.org:443", "-o", "-")
    assert yaml.safe_load(result.output)["spec"] == {
        "federation": "digits",
        "group": "hospital-b",
        "maxLearners": 4,
        "endpoint": "fl.example.org:443",
        "entrypoint": "pkg.mod:Class",
    }


@pytest.mark.parametrize(
    ("found", "options", "words"),
    [
        (federation(), (), "can only be reached from inside the cluster: set spec.controller.expose"),
        (federation(**EXPOSED), (), "the address of 'digits' is not known yet"),
        (federation(), ("--group", "silo"), "'digits' has no external group 'silo'; its external groups: hospital-b"),
        (federation(learnerGroups=[{"name": "a"}]), (), "select the external group with --group"),
        (federation(), ("--endpoint", "nowhere"), "the bundle cannot be created: endpoint"),
        (
            federation(security={"tls": {"mode": "Auto"}}),
            ("--endpoint", "a:1"),
            "a bundle contains Secret digits-hospital-b-bootstrap, which you cannot read",
        ),
    ],
)
def test_what_a_bundle_lacks_is_told(
    server: ApiServer, metisfl: Metisfl, found: dict[str, Any], options: tuple[str, ...], words: str
) -> None:
    secret = "/api/v1/namespaces/lab/secrets/digits-hospital-b-bootstrap"
    server.answers = {OBJECT: answer(found), secret: status(403, "secrets is forbidden")}
    result = metisfl("bundle", "digits", *options, "-o", "-")
    assert result.exit_code != 0
    assert words in result.output


# ---- install, names


def test_install_prints_what_the_chart_would_make(metisfl: Metisfl) -> None:
    output = metisfl("install", "-n", "fl", "--operator-image", "r/op:1", "--learner-image", "r/learner:1").output
    objects = list(yaml.safe_load_all(output))
    assert objects[0] == {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "fl"}}
    assert objects[1] == crd()
    assert {o["metadata"]["namespace"] for o in objects if "namespace" in o["metadata"]} == {"fl"}
    (deployment,) = [o for o in objects if o["kind"] == "Deployment"]
    (container,) = deployment["spec"]["template"]["spec"]["containers"]
    assert container["image"] == "r/op:1"
    assert {"name": "METISFL_LEARNER_IMAGE", "value": "r/learner:1"} in container["env"]
    subjects = [s["namespace"] for o in objects for s in o.get("subjects", [])]
    assert set(subjects) == {"fl"}
    output = metisfl("install", "--without-crd", "--registry", "r/team/", "--learner-image", "r/learner:1").output
    assert "CustomResourceDefinition" not in output
    assert "localhost/" not in output
    assert f"image: r/team/metisfl-operator:{__version__}" in output
    assert "value: r/learner:1" in output


def test_objects_are_named_as_the_operator_names_them() -> None:
    assert names.controller_name("digits") == operators_names.controller_name("digits")
    assert names.LABEL_FEDERATION == operators_names.LABEL_FEDERATION
    assert names.bootstrap_secret("digits", "a") == operators_names.bootstrap_secret("digits", "a")
    assert names.token_secret("digits") == operators_names.token_secret("digits")
    # Objects of federations that run have these names: another release must find them.
    assert names.controller_name("digits") == "digits-controller"
    assert names.LABEL_FEDERATION == "metisfl.dev/federation"
    assert names.bootstrap_secret("digits", "a") == "digits-a-bootstrap"
    assert names.token_secret("digits") == "digits-api-token"


@pytest.mark.parametrize("reason", ["LearnersFailed", "QuorumNotReached"])
def test_a_refusal_by_a_policy_is_not_blamed_on_the_code(reason: str) -> None:
    message = "every learner failed: silo-0: refused by the site's policy, spec.minBatchSize: 1 is less than 16"
    text = "\n".join(diagnosis(ClusterFindings(federation(("Failed", "True", reason, message))), NOW))
    assert ADVICE["RefusedByPolicy"] in text
    assert ADVICE[reason] not in text


@pytest.mark.parametrize("reason", ["SitesAway", "WaitingForSites"])
def test_sites_that_wait_after_a_restore_are_not_asked_to_start(reason: str) -> None:
    absent = federation(("LearnersReady", "False", reason, "0 of 4 learners are connected"))
    warning = WarningDocument(reason="RestoreNotConfirmed", message="external sites wait")
    text = "\n".join(diagnosis(ClusterFindings(absent, document=document(warnings=[warning])), NOW))
    assert "security.confirmedRestore" in text
    assert ADVICE[reason][:20] not in text
    assert "security.confirmedRestore" not in "\n".join(diagnosis(ClusterFindings(absent), NOW))


@pytest.mark.parametrize("reason", ["DataUnusable", "Crashed", "LearnerLost", "LearnersFailed"])
def test_missing_data_is_not_blamed_on_the_code(reason: str) -> None:
    message = "silo-0: unusable data: the table cannot be used; the learner's log says why"
    lines = diagnosis(ClusterFindings(federation(("Progressing", "False", reason, message))), NOW)
    advice, end = lines[lines.index("What to do:") + 1 :][:2]
    assert "metisfl data put" in advice
    assert end == ""


def test_a_failure_after_evictions_gets_the_advice_for_evictions_first() -> None:
    failed = federation(("Failed", "True", "QuorumNotReached", "No update arrived; f-a-0: evicted 3 times: No room"))
    lines = diagnosis(ClusterFindings(failed), NOW)
    assert "ephemeral-storage" in lines[lines.index("What to do:") + 1]
