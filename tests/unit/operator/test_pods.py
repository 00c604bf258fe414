"""What a pod's troubles are called, and whose words explain them."""

import json
from typing import Any

import pytest

from metisfl_learner.exits import ExitCode
from metisfl_operator.names import AGGREGATOR, CONTROLLER, LABEL_COMPONENT
from metisfl_operator.reconcile.pods import Problem, learner_id, pod_problem, ready, summary, workload_rejection
from metisfl_operator.reconcile.reasons import Reason


def pod(component: str = "learner", **status: Any) -> dict[str, Any]:
    labels = {"app.kubernetes.io/component": component}
    return {"metadata": {"name": "demo-a-0", "uid": "p", "labels": labels}, "status": status}


def container(**state: Any) -> dict[str, Any]:
    return {"containerStatuses": [{"name": "learner", "image": "img:1", **state}]}


def ended(code: int, message: str = "", reason: str = "Error") -> dict[str, Any]:
    return {"terminated": {"exitCode": code, "message": message, "reason": reason}}


@pytest.mark.parametrize(
    "status",
    [
        {},
        {"conditions": [{"type": "PodScheduled", "status": "True"}]},
        container(state={"waiting": {"reason": "ContainerCreating"}}),
        container(state={"waiting": {"reason": "PodInitializing"}}),
        container(state={"running": {}}),
        container(state=ended(0)),
        container(state={"running": {}}, lastState=ended(0)),
    ],
    ids=str,
)
def test_no_trouble(status: dict[str, Any]) -> None:
    assert pod_problem(pod(**status)) is None


@pytest.mark.parametrize("word", ["ErrImagePull", "ImagePullBackOff", "ErrImageNeverPull", "InvalidImageName"])
def test_an_image_that_cannot_be_had(word: str) -> None:
    found = pod_problem(pod(**container(state={"waiting": {"reason": word, "message": "not there"}})))
    assert found is not None
    assert (found.reason, found.message) == (Reason.IMAGE_PULL_FAILED, "demo-a-0: image img:1: not there")


@pytest.mark.parametrize(
    ("cause", "reason", "words"),
    [
        ('persistentvolumeclaim "site" not found', Reason.VOLUME_UNAVAILABLE, "the volume claim site does not exist"),
        ('persistentvolumeclaim "site" is being deleted', Reason.VOLUME_UNAVAILABLE, '"site" is being deleted'),
        ("pod has unbound immediate PersistentVolumeClaims", Reason.VOLUME_UNAVAILABLE, "claim site is not bound"),
        ("1 node(s) didn't find available persistent volumes to bind", Reason.VOLUME_UNAVAILABLE, "site is not bound"),
        ("1 node(s) had volume node affinity conflict", Reason.UNSCHEDULABLE, "node affinity conflict"),
        ("1 Insufficient cpu", Reason.UNSCHEDULABLE, "Insufficient cpu"),
    ],
)
def test_a_pod_that_waits_for_a_claim_names_it(cause: str, reason: Reason, words: str) -> None:
    message = f"0/1 nodes are available: {cause}."
    scheduled = {"type": "PodScheduled", "status": "False", "reason": "Unschedulable", "message": message}
    volumes = [{"name": "scratch", "emptyDir": {}}, {"name": "data", "persistentVolumeClaim": {"claimName": "site"}}]
    found = pod_problem({**pod(conditions=[scheduled]), "spec": {"volumes": volumes}})
    assert found is not None
    assert found.reason is reason
    assert words in found.message


LEARNER_EXITS = {
    2: Reason.SETTINGS_INVALID,
    3: Reason.ENTRYPOINT_INVALID,
    4: Reason.LEARNER_CODE_FAILED,
    5: Reason.LEARNER_REFUSED,
    6: Reason.CONTROLLER_UNREACHABLE,
    7: Reason.LEARNER_UNRESPONSIVE,
    8: Reason.REFUSED_BY_POLICY,
    ExitCode.SCRIPT_UNFINISHED: Reason.LEARNER_CODE_FAILED,
    10: Reason.DATA_UNUSABLE,
    11: Reason.FAULT_FOUND,
}


@pytest.mark.parametrize(("code", "reason"), [*LEARNER_EXITS.items(), (99, Reason.CRASHED)])
def test_an_aggregator_in_a_controller_pod_has_the_exit_reasons_of_a_learner(code: int, reason: Reason) -> None:
    aggregator = {"name": AGGREGATOR, "lastState": {"terminated": {"exitCode": code}}}
    metadata = {"name": "root-north-0-controller-0", "labels": {LABEL_COMPONENT: CONTROLLER}}
    problem = pod_problem({"metadata": metadata, "status": {"containerStatuses": [aggregator]}})
    assert problem is not None
    assert problem.reason is reason


@pytest.mark.parametrize(("code", "reason"), LEARNER_EXITS.items())
def test_a_learners_exit_code_names_the_reason(code: int, reason: Reason) -> None:
    for status in (
        container(state=ended(code, "its words")),
        container(state={"waiting": {"reason": "CrashLoopBackOff"}}, lastState=ended(code, "its words")),
        container(state={"running": {}}, lastState=ended(code, "its words")),
    ):
        found = pod_problem(pod(**status))
        assert found is not None
        assert (found.reason, found.message) == (reason, f"demo-a-0: exit code {code}: its words")


def test_every_exit_code_that_a_learner_documents_is_explained() -> None:
    assert set(LEARNER_EXITS) == set(ExitCode) - {ExitCode.FINISHED, ExitCode.UNEXPECTED}


def test_other_exit_codes_are_crashes() -> None:
    found = pod_problem(pod("controller", **container(state=ended(4, "boom"))))
    assert found is not None
    assert found.reason is Reason.CRASHED


def test_of_a_controllers_log_the_last_line_is_told() -> None:
    log = "\n".join(
        json.dumps({"time": "now", "level": level, "logger": "metisfl.controller", "message": message})
        for level, message in [("INFO", "starting"), ("ERROR", "/state holds models, and its history is missing")]
    )
    found = pod_problem(pod("controller", **container(state=ended(3, log + "\n"))))
    assert found is not None
    assert (found.reason, found.message) == (
        Reason.STATE_UNUSABLE,
        "demo-a-0: exit code 3: /state holds models, and its history is missing",
    )


def test_memory() -> None:
    found = pod_problem(pod(**container(lastState=ended(137, reason="OOMKilled"), state={"running": {}})))
    assert found is not None
    assert found.reason is Reason.OUT_OF_MEMORY


def test_a_crash_without_words_is_told_as_one() -> None:
    found = pod_problem(pod(**container(state=ended(1))))
    assert found is not None
    assert found.message == "demo-a-0: exit code 1: no message"


def test_long_words_keep_their_end() -> None:
    found = pod_problem(pod(**container(state=ended(1, "line\n" * 1000 + "ValueError: the cause"))))
    assert found is not None
    assert found.message.endswith("ValueError: the cause")
    assert len(found.message) < 700
    assert "\n" not in found.message


CREATING = container(state={"waiting": {"reason": "ContainerCreating"}})


def failed_mount(first: str, last: str, message: str = 'configmap "code" not found') -> dict[str, Any]:
    return {
        "reason": "FailedMount",
        "message": message,
        "firstTimestamp": f"2024-05-01T10:{first}Z",
        "lastTimestamp": f"2024-05-01T10:{last}Z",
    }


def test_a_volume_that_cannot_be_mounted() -> None:
    event = failed_mount("00:00", "00:15")
    found = pod_problem(pod(**CREATING), [event])
    assert found is not None
    assert (found.reason, found.message) == (Reason.VOLUME_UNAVAILABLE, 'demo-a-0: configmap "code" not found')
    # An event outlives its cause by an hour; a container that runs has its volumes.
    assert pod_problem(pod(**container(state={"running": {}})), [event]) is None


@pytest.mark.parametrize("last", ["00:00", "00:09"])
def test_a_volume_that_is_late_is_no_trouble(last: str) -> None:
    assert pod_problem(pod(**CREATING), [failed_mount("00:00", last)]) is None


@pytest.mark.parametrize("reason", ["FailedCreatePodSandBox", "NetworkNotReady"])
def test_a_pod_that_its_node_cannot_set_up(reason: str) -> None:
    event = {**failed_mount("00:00", "00:15", "no IP addresses available"), "reason": reason}
    found = pod_problem(pod(**CREATING), [event])
    assert found is not None
    assert (found.reason, found.message) == (Reason.SANDBOX_FAILED, "demo-a-0: no IP addresses available")
    installing = [{"name": "requirements", "state": {"running": {}}}]
    assert pod_problem(pod(**CREATING, initContainerStatuses=installing), [event]) is None


def test_old_mount_failures_are_no_problem_while_an_init_container_runs() -> None:
    installing = [{"name": "requirements", "state": {"running": {}}}]
    assert pod_problem(pod(**CREATING, initContainerStatuses=installing), [failed_mount("00:00", "00:15")]) is None


def test_failures_in_other_words_are_about_the_same_volume() -> None:
    attached = {**failed_mount("00:00", "00:00", "Multi-Attach error"), "reason": "FailedAttachVolume"}
    found = pod_problem(pod(**CREATING), [failed_mount("02:03", "02:03", "timed out"), attached])
    assert found is not None
    assert found.message == "demo-a-0: timed out"


def test_times_of_a_volumes_failures_are_read_from_newer_events_too() -> None:
    times = {
        "eventTime": "2024-05-01T10:00:00.000001Z",
        "series": {"count": 5, "lastObservedTime": "2024-05-01T10:00:15.5Z"},
    }
    once: dict[str, Any] = {"reason": "FailedMount", "message": "not found", "firstTimestamp": None}
    assert pod_problem(pod(**CREATING), [{**once, "metadata": {"creationTimestamp": "2024-05-01T10:00:00Z"}}]) is None
    assert pod_problem(pod(**CREATING), [{**once, "metadata": {}, **times}]) is not None


def test_a_pod_on_its_way_out_is_in_no_trouble() -> None:
    leaving = pod(**container(state=ended(3)))
    leaving["metadata"]["deletionTimestamp"] = "2024-05-01T10:00:00Z"
    assert pod_problem(leaving) is None
    assert not ready(leaving)


def test_pods_that_may_not_be_made() -> None:
    workload = {"metadata": {"name": "demo-a", "uid": "w"}}
    events = [
        {"reason": "FailedCreate", "message": "maximum cpu", "lastTimestamp": "2024-05-01T10:00:00Z"},
        {"reason": "FailedCreate", "message": "exceeded quota", "lastTimestamp": "2024-05-01T10:01:00Z"},
        {"reason": "Other", "lastTimestamp": "2024-05-01T10:02:00Z"},
    ]
    found = workload_rejection(workload, events)
    assert found is not None
    assert (found.reason, found.message) == (Reason.PODS_REJECTED, "demo-a: exceeded quota")


def test_a_learner_is_known_by_group_and_ordinal() -> None:
    assert learner_id(pod(), "demo") == "a-0"


def test_one_cause_is_told_once_however_many_pods_it_has() -> None:
    same = [Problem(Reason.ENTRYPOINT_INVALID, f"digits-silo-a-{i}", "no class 'Lerner'") for i in range(4)]
    other = Problem(Reason.OUT_OF_MEMORY, "digits-silo-b-0", "killed")
    assert summary([same[0], other, *same[1:]], most=5) == [
        "digits-silo-a-0 and 3 more: no class 'Lerner'",
        "digits-silo-b-0: killed",
    ]


def test_of_many_causes_the_first_are_told_and_the_rest_counted() -> None:
    problems = [Problem(Reason.CRASHED, f"digits-silo-a-{i}", f"cause {i}") for i in range(8)]
    assert summary(problems, most=5)[-2:] == ["digits-silo-a-4: cause 4", "and 3 more causes"]


@pytest.mark.parametrize(
    ("status", "reason"),
    [
        ({"phase": "Failed", "reason": "UnexpectedAdmissionError", "message": "why"}, "RejectedByNode"),
        ({"phase": "Pending", "reason": "AppArmor", "message": "why"}, "RejectedByNode"),
        (container(state={"waiting": {"reason": "SignatureValidationFailed", "message": "why"}}), "ImagePullFailed"),
        (container(state={"waiting": {"reason": "PreStartHookError", "message": "why"}}), "ContainerConfigInvalid"),
    ],
)
def test_every_error_of_a_node_is_a_problem(status: dict[str, Any], reason: str) -> None:
    found = pod_problem(pod(**status))
    assert found is not None
    assert (found.reason, found.words[-3:]) == (reason, "why")


@pytest.mark.parametrize(("message", "words"), [("", "its node does not report"), ("gate x is missing", "gate x")])
def test_a_pod_that_is_not_ready_although_its_containers_are(message: str, words: str) -> None:
    conditions = [
        {"type": "ContainersReady", "status": "True"},
        {"type": "Ready", "status": "False", "message": message},
    ]
    found = pod_problem(pod(conditions=conditions, **container(state={"running": {}})))
    assert found is not None
    assert (found.reason, words in found.words) == ("PodNotReady", True)
