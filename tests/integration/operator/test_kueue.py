"""Federations in a queue of Kueue. After each test, its whole history is checked for pods outside of the quota."""

import urllib.request
from dataclasses import replace

import pytest

from metisfl.api import FederationState
from metisfl_driver.cluster import federations
from metisfl_driver.cluster.access import ClusterError, connect
from metisfl_driver.cluster.diagnosis import ClusterFindings, diagnosis
from metisfl_driver.cluster.formatting import details, state
from metisfl_operator.api_server.kube import KubeClient, KubeError
from metisfl_operator.reconcile import reconciler
from metisfl_operator.reconcile.certificates import CertificatesError
from metisfl_operator.reconcile.reasons import Reason
from metisfl_operator.settings import MetadataSettings
from tests.integration.operator import kueue
from tests.integration.operator.control_plane import CRDS
from tests.integration.operator.kueue import PRIORITY, QUEUE, TOLERATION, Queue, has_quota
from tests.integration.operator.world import FEDERATION, PODS
from tests.support.waiting import HANG_SECONDS, eventually

LEARNERS = PODS[:3]


def test_without_kueue_the_label_causes_a_warning(world):
    eventually(lambda: not kueue.served(world.space.server), "no Kueue")
    world.federate()
    world.space.patch("federations", "demo", {"metadata": {"labels": {QUEUE: "team"}}})
    world.reconcile()
    world.space.pods(*PODS)
    assert "QueueIgnored: the label kueue.x-k8s.io/queue-name=team has no effect" in world.condition("Warnings")[2]
    assert ("Warning", "QueueIgnored") in [event[:2] for event in world.space.events()]


def configure(world, **settings):
    world.reconciler.settings = replace(world.reconciler.settings, **settings)


def test_without_kueue_a_required_queue_starts_nothing(world):
    configure(world, require_queue=True)
    world.federate()
    world.space.patch("federations", "demo", {"metadata": {"labels": {QUEUE: "team"}}})
    world.reconcile()
    assert set(world.replicas().values()) == {0}
    assert "requires a queue, and this cluster does not have Kueue" in world.condition("Progressing")[2]


def test_a_running_federation_needs_a_required_queue_at_its_next_start(world):
    world.start()
    configure(world, require_queue=True)
    world.rest_seconds()
    assert world.replicas()["demo-a"] == 2
    assert world.condition("Warnings")[2].startswith("QueueIgnored: It runs outside of any quota")
    for suspend in (True, False):
        world.edit(suspend=suspend)
        world.reconcile()
    assert set(world.replicas().values()) == {0}


def test_labels_in_the_wrong_place_cause_warnings(world):
    rack = "kueue.x-k8s.io/podset-required-topology"
    world.federate(learnerGroups=[{"name": "a", "podLabels": {QUEUE: "team"}, "podAnnotations": {rack: "rack"}}])
    world.space.patch("federations", "demo", {"metadata": {"labels": {PRIORITY: "high"}}})
    world.reconcile()
    lines = world.condition("Warnings")[2].splitlines()
    assert [line.split()[:2] for line in lines] == [["LabelIgnored:", key] for key in (PRIORITY, QUEUE, rack)]


@pytest.fixture(scope="class")
def installed(control_plane):
    kueue.install(control_plane)
    yield
    for plural in kueue.KINDS:
        control_plane.request("DELETE", f"{CRDS}/{plural}.kueue.x-k8s.io")
    eventually(
        lambda: "kueue.x-k8s.io" not in str(control_plane.request("GET", CRDS)["items"]).replace(QUEUE, ""), "no Kueue"
    )


@pytest.fixture
def queue(installed, world, request):
    made = Queue(world, restarts=getattr(request, "param", True))
    yield made
    made.check_history()
    for pod in world.space.names("pods"):
        if world.space.find("pods", pod):
            world.space.patch("pods", pod, {"metadata": {"finalizers": None}})


def nodes(queue, pod):
    return queue.space.get("pods", pod)["spec"]["nodeSelector"]


class TestWithKueue:
    @pytest.mark.parametrize(
        "queue", [pytest.param(False, marks=pytest.mark.slow), True], ids=["one operator", "restarts"], indirect=True
    )
    def test_admission_and_preemption(self, queue, world):
        site = {"name": "site", "external": True, "maxLearners": 3}
        queue.federate(learnerGroups=[*FEDERATION["spec"]["learnerGroups"], site])
        queue.reconcile()
        assert queue.counts() == {"controller": 1, "learners-a": 2, "learners-b": 1}
        queue.says("insufficient unused quota for cpu", QuotaReserved=("False", "WaitingForQuota"))
        queue.reconcile()
        found = queue.space.get("federations", "demo")
        assert state(found) == "Queued"
        assert details(found)[0] == "demo: Queued: WaitingForQuota: Queue team: insufficient unused quota for cpu"
        assert set(world.replicas().values()) == {0}

        queue.run()
        assert (nodes(queue, "demo-a-1"), nodes(queue, "demo-controller-0")) == ({"pool": "gpu"}, {"pool": "cpu"})
        assert TOLERATION in queue.space.get("pods", "demo-b-0")["spec"]["tolerations"]
        assert queue.condition("PodsReady") == ("True", "Started"), "although the external site is absent"
        queue.space.pod_says("demo-b-0", state={"waiting": {}})
        queue.reconcile()
        assert queue.condition("PodsReady") == ("False", "WaitForRecovery")

        queue.says("Preempted to accommodate a workload", Evicted=("True", "Preempted"))
        queue.end_pods(*LEARNERS)
        queue.reconcile()
        assert has_quota(queue.workload)
        queue.end_pods("demo-controller-0")
        queue.until(lambda: not has_quota(queue.workload), "the quota is released")
        assert "admission" not in queue.workload["status"]
        assert queue.condition("Requeued") == ("True", "Preempted")
        assert world.condition("Queued")[:2] == ("True", "Preempted")
        assert world.status()["currentRound"] == 1

        queue.admit("cpu")
        queue.until(lambda: len(queue.space.names("pods")) == 4, "the pods start again")
        assert nodes(queue, "demo-a-1") == {"pool": "cpu"}
        assert queue.space.get("federations", "demo")["metadata"]["generation"] == 1

    def test_a_required_queue_cannot_be_left(self, queue, world):
        configure(world, require_queue=True, metadata=MetadataSettings(labels={"team": "a"}, inheritedLabels=["*"]))
        world.federate()
        queue.reconcile()
        assert world.condition("Progressing")[:2] == ("False", "QueueUnusable")
        queue.label(QUEUE, "team")
        queue.until(queue.workloads, "a Workload")
        assert world.rest_seconds() >= 5 * 3600, "a queued federation is not polled"
        assert queue.workload["metadata"]["labels"]["team"] == "a"
        queue.run()
        assert QUEUE not in queue.space.get("pods", "demo-a-0")["metadata"]["labels"]
        queue.label(QUEUE, None)
        queue.end_pods()
        queue.until(lambda: not queue.workloads(), "the quota is released")
        assert f"kubectl label mfed demo -n {queue.space.name} {QUEUE}=QUEUE" in world.condition("Queued")[2]

    def test_a_suspended_federation_holds_no_quota(self, queue, world):
        queue.start()
        world.edit(suspend=True)
        queue.reconcile()
        assert world.condition("Queued")[:2] == ("False", "ReleasingQuota")
        queue.end_pods()
        queue.until(lambda: not queue.workloads(), "the Workload is deleted")
        world.edit(suspend=False)
        queue.until(queue.workloads, "a new Workload")
        assert world.condition("Progressing")[:2] == ("False", "Queued")
        queue.run()

    @pytest.mark.slow
    def test_only_edits_that_need_other_quota_queue_again(self, queue, world):
        queue.start(learner={**FEDERATION["spec"]["learner"], "partitions": 4})
        first = queue.workload["metadata"]["uid"]
        world.edit(termination={"maxRounds": 9}, learner={"parameters": {"a": "b"}})
        queue.reconcile()
        assert world.condition("Queued")[:2] == ("False", "Admitted")
        world.edit(learnerGroups=[{"name": "a", "replicas": 3}])
        queue.reconcile()
        assert world.condition("Queued")[:2] == ("True", "Requeuing")
        queue.end_pods()
        queue.until(lambda: queue.workload["metadata"]["uid"] != first, "a new Workload")
        assert queue.counts() == {"controller": 1, "learners-a": 3}
        queue.label(QUEUE, "other")
        queue.until(lambda: queue.workload["spec"]["queueName"] == "other", "the other queue")

    @pytest.mark.parametrize(
        ("ending", "reason", "finished", "edit"),
        [
            (FederationState.FAILED, "LearnersFailed", "Failed", {"retryRequestedAt": "1"}),
            pytest.param(
                FederationState.COMPLETE,
                "MaxRoundsReached",
                "Succeeded",
                {"termination": {"maxRounds": 9}},
                marks=pytest.mark.slow,
            ),
        ],
    )
    def test_the_end_frees_the_quota_and_continuing_needs_it_again(self, queue, world, ending, reason, finished, edit):
        queue.start()
        world.controller.says(ending, reason=reason, completion_time=world.clock[0], committed_rounds=5)
        queue.end_pods(*LEARNERS)
        queue.until(lambda: queue.condition("Finished") == ("True", finished), "the Workload is finished")
        assert "deletionTimestamp" not in queue.space.get("pods", "demo-controller-0")["metadata"]
        world.edit(**edit)
        queue.end_pods("demo-controller-0")
        queue.until(lambda: "status" not in queue.workload, "a new Workload")
        assert world.condition("Progressing")[:2] == ("False", "Queued")
        queue.run()
        assert world.condition("Progressing")[:2] == ("True", "Training")

    def test_an_invalid_spec_keeps_its_quota_only_until_it_is_preempted(self, queue, world):
        queue.federate(learnerGroups=[{"name": "a", "aggregator": {"learners": 1}}])
        queue.until(lambda: len(queue.space.names("statefulsets")) == 3, "the group exists")
        queue.admit()
        queue.until(lambda: len(queue.space.names("pods")) == 3, "the pods start")
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(reconciler, "cluster_problems", lambda each: [] if each.spec.parent else ["a mistake"])
            queue.reconcile()
            assert world.condition("Queued")[:2] == ("False", "Admitted")
            assert set(world.replicas().values()) == {1}
            queue.says(Evicted=("True", "Preempted"))
            queue.until(lambda: not queue.workloads(), "the quota is freed")
            assert world.condition("Queued")[:2] == ("True", "InvalidSpec")
        queue.until(queue.workloads, "a new Workload")
        queue.admit()
        queue.until(lambda: len(queue.space.names("pods")) == 3, "the pods start again")

    def test_an_invalid_spec_leaves_the_queue(self, queue, monkeypatch):
        queue.federate()
        queue.reconcile()
        monkeypatch.setattr(reconciler, "cluster_problems", lambda _: ["a mistake"])
        queue.until(lambda: not queue.workloads(), "the Workload is deleted")

    def test_pods_stop_although_their_objects_cannot_be_applied(self, queue, world, monkeypatch):
        def refuse(*_):
            raise CertificatesError(Reason.APPLY_REJECTED, "tls", "is missing")

        queue.start()
        # Without its stored placement, the federation must not count as one that ran before the queue.
        queue.space.delete("configmaps", "demo-controller")
        monkeypatch.setattr(reconciler, "provided_secrets", refuse)
        queue.says(Evicted=("True", "Preempted"))
        queue.end_pods()
        queue.until(lambda: not has_quota(queue.workload), "the quota is released")
        queue.label(QUEUE, None)
        queue.until(lambda: not queue.workloads(), "the Workload is deleted")

    def test_pods_start_while_the_webhook_of_kueue_is_down(self, queue, world, monkeypatch):
        def refuse(kube, manifest):
            if manifest["kind"] == "Workload":
                raise KubeError(500, "failed calling webhook")
            return merge_status(kube, manifest)

        merge_status = KubeClient.merge_status
        monkeypatch.setattr(KubeClient, "merge_status", refuse)
        queue.start()
        assert world.condition("Progressing")[:2] == ("True", "Training")

    @pytest.mark.slow
    def test_pods_stop_without_an_active_workload(self, queue, world):
        queue.start()
        queue.patch({"spec": {"active": False}})
        queue.says("The workload is deactivated", Evicted=("True", "Deactivated"))
        queue.end_pods()
        queue.until(lambda: queue.condition("Requeued") == ("False", "Deactivated"), "the quota is released")
        assert "to queue again" in world.condition("Queued")[2]
        queue.patch({"spec": {"active": True}})
        queue.run()
        queue.patch({"metadata": {"labels": {"deleted-by": "user"}}})
        queue.space.server.request("DELETE", f"{queue.path}/{queue.workload['metadata']['name']}")
        queue.reconcile()
        assert not queue.workloads()
        queue.end_pods()
        queue.until(queue.workloads, "a new Workload")

    @pytest.mark.slow  # The garbage collector needs up to 30 seconds to learn of a new type.
    def test_the_workload_is_deleted_with_its_federation(self, queue):
        queue.start()
        queue.patch({"metadata": {"labels": {"deleted-by": "user"}}})
        queue.space.delete("federations", "demo")
        eventually(lambda: not queue.workloads(), "the Workload is deleted")

    @pytest.mark.slow
    def test_groups_behind_aggregators_count_and_wait_with_their_parent(self, queue, world):
        queue.federate(learnerGroups=[{"name": "a", "aggregator": {"learners": 2, "levels": [2]}}])
        queue.until(lambda: len(queue.space.names("statefulsets")) == 6, "the groups exist")
        assert queue.counts() == {"controller": 1, "aggregators-a-1": 1, "aggregators-a-2": 2, "learners-a": 4}
        queue.admit()
        queue.until(lambda: len(queue.space.names("pods")) == 8, "the pods start")
        for pod in queue.space.names("pods"):
            assert nodes(queue, pod) == {"pool": "gpu" if "learners" in pod else "cpu"}
        last = "demo-a-0-groups-1-learners-1"
        queue.space.patch("pods", last, {"metadata": {"finalizers": ["example.test/stopping"]}})
        queue.says(Evicted=("True", "Preempted"))
        queue.until(lambda: queue.space.names("pods") == [last], "the other pods are gone")
        queue.reconcile()
        assert has_quota(queue.workload)
        queue.end_pods()
        queue.until(lambda: not has_quota(queue.workload), "the quota is released")

    def test_priorities_and_admissions_that_cannot_be_used(self, queue, world):
        queue.federate()
        queue.label(PRIORITY, "hihg")
        queue.reconcile()
        assert world.condition("Queued") == (
            "True",
            "QueueUnusable",
            "Queue team: there is no WorkloadPriorityClass hihg",
        )
        queue.label(PRIORITY, None)
        queue.reconcile()
        queue.label(PRIORITY, "high")
        queue.reconcile()
        assert (queue.workload["spec"]["priority"], queue.workload["spec"]["priorityClassRef"]["name"]) == (100, "high")

        def check(**update):
            return [{"name": "nodes", "state": "Ready", "podSetUpdates": [{"name": "learners-b", **update}]}]

        for admission, cause in (
            ({"checks": check(nodeSelector={"pool": "x"})}, "both pool=gpu and pool=x"),
            ({"topologyAssignment": {"levels": ["rack"]}}, "topology-aware"),
            ({"flavour": "absent"}, "no ResourceFlavor absent"),
        ):
            queue.admit(**admission)
            queue.reconcile()
            assert world.condition("Progressing")[1] == "QueueUnusable"
            assert cause in world.condition("Progressing")[2]
            assert set(world.replicas().values()) == {0}
        queue.admit(checks=check(annotations={"request": "r-1"}))
        queue.until(lambda: queue.space.find("pods", "demo-b-0"), "the pods start")
        annotations = queue.space.get("pods", "demo-b-0")["metadata"]["annotations"]
        annotations.pop("seccomp.security.alpha.kubernetes.io/pod", None)  # Kubernetes 1.20 adds it.
        assert annotations == {"request": "r-1"}

    def test_the_workload_has_the_requests_that_pods_get_from_their_limits(self, queue):
        defaults = {"type": "Container", "defaultRequest": {"cpu": "100m", "memory": "64Mi"}}
        queue.space.create("limitranges", {"metadata": {"name": "defaults"}, "spec": {"limits": [defaults]}})
        resources = {"limits": {"cpu": 3, "memory": "2Gi"}, "requests": {"memory": "1Gi"}}
        fetch = {"name": "fetch", "image": "fetch", "resources": {"limits": {"cpu": 4, "memory": "3Gi"}}}
        queue.federate(learnerGroups=[{"name": "a", "resources": resources, "initContainers": [fetch]}])
        queue.reconcile()
        queue.admit()
        queue.until(lambda: queue.space.find("pods", "demo-a-0"), "the pods start")
        asked, real = queue.workload["spec"]["podSets"][1]["template"], queue.space.get("pods", "demo-a-0")
        for kind in ("initContainers", "containers"):
            assert asked["spec"][kind][0]["resources"] == real["spec"][kind][0]["resources"]

    def test_a_queued_group_cannot_be_resumed_and_is_not_advised_to(self, queue, world, control_plane):
        queue.federate(learnerGroups=[{"name": "a", "aggregator": {"learners": 1}}])
        queue.until(lambda: len(queue.space.names("statefulsets")) == 3, "the group exists")
        parent, group = (queue.space.get("federations", name) for name in ("demo", "demo-a-0"))
        assert "metisfl resume" not in "".join(diagnosis(ClusterFindings(parent, groups=[group]), world.clock[0]))
        with pytest.raises(ClusterError, match="waits with its parent: metisfl status demo"):
            federations.suspend(connect(None, queue.space.name, control_plane.kubeconfig), "demo-a-0", suspended=False)

    def test_labels_without_an_effect_cause_warnings(self, queue, world):
        queue.start()
        queue.label(PRIORITY, "high")
        queue.label("kueue.x-k8s.io/max-exec-time-seconds", "60")
        queue.reconcile()
        limit, priority = world.condition("Warnings")[2].splitlines()
        assert limit.startswith("LabelIgnored: kueue.x-k8s.io/max-exec-time-seconds has no effect")
        assert priority.startswith(f"LabelIgnored: the priority stays 0, because {PRIORITY} cannot be added")
        queue.says(Evicted=("True", "Preempted"))
        queue.end_pods()
        queue.until(lambda: queue.workload["spec"]["priority"] == 100, "the priority follows the label")
        queue.run()
        assert world.condition("Warnings")[2] == limit
        queue.label(PRIORITY, "hihg")
        queue.reconcile()
        assert world.condition("Warnings")[2].endswith("stays 100, because there is no WorkloadPriorityClass hihg")

    @pytest.mark.parametrize("way_out", ["admission", "label"])
    def test_time_in_the_queue_does_not_count_towards_the_start_deadline(self, installed, world, way_out):
        queue = Queue(world, restarts=True)
        queue.federate(startDeadlineSeconds=100)
        queue.reconcile()
        world.later(500)
        queue.reconcile()
        if way_out == "admission":
            queue.admit()
        else:
            queue.label(QUEUE, None)
        for seconds, reason in ((0, "NotFailed"), (80, "NotFailed"), (0, "StartDeadlineExceeded")):
            world.later(seconds)
            queue.reconcile()
            assert world.condition("Failed")[1] == reason
        queue.until(lambda: not any(map(has_quota, queue.workloads())), "the quota is freed")
        world.edit(retryRequestedAt="1")
        queue.until(lambda: world.condition("Failed")[1] == "NotFailed", "it is tried again")
        assert world.condition("Queued")[0] == str(way_out == "admission")

    def test_no_quota_is_taken_from_the_federation_that_has_the_initial_model(self, queue, world):
        queue.space.create("federations", FEDERATION | {"metadata": {"name": "earlier", "labels": {QUEUE: "team"}}})
        queue.reconcile()
        queue.federate(initialModel={"from": "Federation", "federation": "earlier"})
        queue.reconcile()
        assert queue.workload["metadata"]["ownerReferences"][0]["name"] == "earlier"
        assert world.condition("Queued")[:2] == ("True", "InitialModelUnavailable")
        assert set(world.replicas().values()) == {0}

    @pytest.mark.slow
    def test_a_federation_that_already_runs_is_not_interrupted(self, installed, world):
        world.start()
        before, queue = world.written_by_the_operator(), Queue(world)
        queue.label(QUEUE, "team")
        queue.reconcile()
        after = world.written_by_the_operator()
        assert all(after[key] == before[key] for key in before if key[0] != "federations")
        assert world.condition("Queued")[:2] == ("False", "QueueIgnored")
        for suspend in (True, False):
            world.edit(suspend=suspend)
            queue.reconcile()
        assert world.condition("Progressing")[:2] == ("False", "Queued")
        queue.label(QUEUE, None)
        queue.until(lambda: not queue.workloads() and len(world.space.names("pods")) == 4, "it runs without a queue")

    @pytest.mark.slow
    def test_the_deployed_operator_follows_kueue_and_leaves_other_federations_alone(self, queue, operator):
        space = queue.space
        foreign = {"metadata": {"name": "foreign"}, "spec": {**FEDERATION["spec"], "managedBy": "example.org/other"}}
        created = space.create("federations", FEDERATION | foreign)
        queue.federate()
        with operator(space.name) as (_, metrics):
            eventually(queue.workloads, "a Workload")

            def is_counted():
                with urllib.request.urlopen(metrics, timeout=HANG_SECONDS) as answer:
                    return f'federation_namespace="{space.name}",reason="Pending"}} 1.0' in answer.read().decode()

            eventually(is_counted, "the metrics show the wait")
            queue.admit()
            space.pods(*PODS)
        queue.says(Evicted=("True", "Preempted"))
        with operator(space.name):
            eventually(lambda: not has_quota(queue.workload), "the quota is released")
        assert space.get("federations", "foreign") == created
