"""Kueue's types without their schemas, and a stand-in for its scheduler."""

import json
from collections import Counter
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Any

from metisfl.api import FederationState
from metisfl_operator.reconcile.reconciler import InvalidFederationError
from tests.integration.operator.control_plane import CRDS, RefusedError
from tests.integration.operator.world import PODS, World
from tests.support.waiting import eventually

API = "/apis/kueue.x-k8s.io/v1beta2"
QUEUE, PRIORITY = "kueue.x-k8s.io/queue-name", "kueue.x-k8s.io/priority-class"
TOLERATION = {"key": "gpu", "operator": "Exists", "effect": "NoSchedule"}
KINDS = {
    "workloads": "Workload",
    "resourceflavors": "ResourceFlavor",
    "workloadpriorityclasses": "WorkloadPriorityClass",
}


def install(server: Any) -> None:
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    version = {"name": "v1beta2", "served": True, "storage": True, "schema": schema, "subresources": {"status": {}}}
    for plural, kind in KINDS.items():
        names, scope = {"kind": kind, "plural": plural}, "Namespaced" if kind == "Workload" else "Cluster"
        spec = {"group": "kueue.x-k8s.io", "scope": scope, "names": names, "versions": [version]}
        meta = {"name": f"{plural}.kueue.x-k8s.io", "annotations": {"api-approved.kubernetes.io": "unapproved"}}
        server.request("POST", CRDS, {"metadata": meta, "spec": spec})
    eventually(lambda: served(server) == set(KINDS), "Kueue's types are served")
    for plural, name, content in (
        ("resourceflavors", "gpu", {"spec": {"nodeLabels": {"pool": "gpu"}, "tolerations": [TOLERATION]}}),
        ("resourceflavors", "cpu", {"spec": {"nodeLabels": {"pool": "cpu"}}}),
        ("workloadpriorityclasses", "high", {"value": 100}),
    ):
        head = {"apiVersion": "kueue.x-k8s.io/v1beta2", "kind": KINDS[plural], "metadata": {"name": name}}
        server.request("POST", f"{API}/{plural}", head | content)


def served(server: Any) -> set[str]:
    if "kueue.x-k8s.io" not in str(server.request("GET", "/apis")):
        return set()
    try:
        resources = server.request("GET", API)["resources"]
    except RefusedError as error:
        if error.code != 404:
            raise
        # The list of groups and the group's own page change at different moments.
        return set()
    return {each["name"] for each in resources} & set(KINDS)


def holds(workload: Any, kind: str) -> bool:
    return any(
        each["type"] == kind and each["status"] == "True" for each in workload.get("status", {}).get("conditions", ())
    )


def has_quota(workload: Any) -> bool:
    return holds(workload, "QuotaReserved") and not holds(workload, "Finished")


@dataclass
class Queue:
    """With `restarts`, every pass is made by a new operator."""

    world: World
    restarts: bool = False

    def __post_init__(self) -> None:
        self.space = self.world.space
        self.path = f"{API}/namespaces/{self.space.name}/workloads"
        paths = (self.path, self.space.path("pods"))
        self._since = {path: self.space.server.request("GET", path)["metadata"]["resourceVersion"] for path in paths}

    def federate(self, **spec: Any) -> None:
        self.world.federate(**spec)
        self.label(QUEUE, "team")

    def label(self, key: str, value: str | None) -> None:
        self.space.patch("federations", "demo", {"metadata": {"labels": {key: value}}})

    def reconcile(self) -> None:
        """The federation and its groups."""
        if self.restarts:
            self.world.reconciler = replace(self.world.reconciler)
        self.world.later()
        for name in self.space.names("federations"):
            with suppress(InvalidFederationError):
                self.world.reconciler.reconcile(self.space.name, name)

    def until(self, condition: Any, what: str) -> None:
        eventually(lambda: self.reconcile() or condition(), what, state=lambda: str(self.world.status()))

    def workloads(self) -> list[Any]:
        return list(self.space.server.request("GET", self.path)["items"])

    @property
    def workload(self) -> Any:
        (found,) = self.workloads()
        return found

    def counts(self) -> dict[str, int]:
        return {each["name"]: each["count"] for each in self.workload["spec"]["podSets"]}

    def condition(self, kind: str) -> tuple[str, str]:
        found = [each for each in self.workload.get("status", {}).get("conditions", ()) if each["type"] == kind]
        return (found[0]["status"], found[0]["reason"]) if found else ("", "")

    def says(self, message: str = "", status: Any = None, **conditions: tuple[str, str]) -> None:
        workload = self.workload
        found = {each["type"]: each for each in workload.get("status", {}).get("conditions", ())}
        for kind, (state, reason) in conditions.items():
            time = f"{self.world.clock[0]:%Y-%m-%dT%H:%M:%SZ}"
            found[kind] = {
                "type": kind,
                "status": state,
                "reason": reason,
                "message": message,
                "lastTransitionTime": time,
            }
        self.patch({"status": {"conditions": [*found.values()], **(status or {})}}, "/status")

    def patch(self, body: Any, subresource: str = "") -> None:
        path = f"{self.path}/{self.workload['metadata']['name']}{subresource}"
        self.space.server.request("PATCH", path, body, "application/merge-patch+json")

    def admit(self, flavour: str = "gpu", checks: Any = None, **assigned: Any) -> None:
        """`flavour` is for learners; other pods get the flavour cpu."""
        assignments = [
            {"name": name, "count": count, "flavors": {"cpu": flavour if "learners" in name else "cpu"}, **assigned}
            for name, count in self.counts().items()
        ]
        status = {"admission": {"clusterQueue": "all", "podSetAssignments": assignments}, "admissionChecks": checks}
        yes = ("True", "Admitted")
        self.says(status=status, QuotaReserved=yes, Admitted=yes, Evicted=("False", "QuotaReserved"))

    def start(self, **spec: Any) -> None:
        self.federate(**spec)
        self.reconcile()
        self.run()

    def run(self, pods: tuple[str, ...] = PODS) -> None:
        """Admit the federation. Its pods then stay after their deletion, until `end_pods`."""
        self.admit()
        self.until(lambda: self.space.names("pods") == sorted(pods), "the pods start")
        for pod in pods:
            self.space.patch("pods", pod, {"metadata": {"finalizers": ["example.test/stopping"]}})
            self.space.pod_runs(pod)
        self.world.controller.says(FederationState.TRAINING, current_round=1)
        self.reconcile()

    def end_pods(self, *pods: str) -> None:
        for pod in pods or self.space.names("pods"):
            self.until(lambda pod=pod: "deletionTimestamp" in self.space.get("pods", pod)["metadata"], f"{pod} stops")
            self.space.patch("pods", pod, {"metadata": {"finalizers": None}})

    def check_history(self) -> None:
        """Replay every change of a pod or a Workload, in the order of the API server's revisions."""
        client: Any = self.world.reconciler.kube
        events = []
        for path, since in self._since.items():
            query = [("watch", "1"), ("resourceVersion", since), ("timeoutSeconds", "1")]
            events += map(
                json.loads, client.dynamic.request("get", path, query_params=query, serialize=False).data.splitlines()
            )
        pods: dict[str, str] = {}
        workload: Any = {}
        may_stay: set[str] = set()
        for event in sorted(events, key=lambda each: int(each["object"]["metadata"]["resourceVersion"])):
            found, meta = event["object"], event["object"]["metadata"]
            if found["kind"] == "Workload":
                if has_quota(workload):
                    assert all(found["spec"][key] == workload["spec"][key] for key in ("podSets", "queueName"))
                if holds(found, "Finished"):
                    may_stay |= {uid for uid, component in pods.items() if component == "controller"}
                if meta.get("labels", {}).get("deleted-by") == "user":
                    may_stay |= set(pods)
                workload = {} if event["type"] == "DELETED" else found
            elif event["type"] == "DELETED":
                del pods[meta["uid"]]
            else:
                pods[meta["uid"]] = meta["labels"]["app.kubernetes.io/component"]
            quota = Counter[str]()
            for each in workload["spec"]["podSets"] if has_quota(workload) else ():
                quota["learner" if each["name"].startswith("learners") else "controller"] += each["count"]
            used = Counter(component for uid, component in pods.items() if uid not in may_stay)
            assert used <= quota, f"after {event['type']} {meta['name']}"
