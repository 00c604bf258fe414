"""Reads the current state: the federation's objects, its pods, and the controller's status."""

from collections.abc import Iterable
from dataclasses import dataclass, field, replace

from pydantic import ValidationError

from metisfl.api import FederationDocument
from metisfl.api.transport import ControllerApiError
from metisfl.spec import KIND, FederationSpec
from metisfl.spec.security import TlsMode
from metisfl.spec.status import FederationStatus
from metisfl_operator import names
from metisfl_operator.api_server.kinds import OWNED_KINDS
from metisfl_operator.api_server.kube import Kube
from metisfl_operator.controller_api import ControllerApi
from metisfl_operator.reconcile import pods
from metisfl_operator.reconcile.route import route_accepted
from metisfl_operator.resources.claim import has_holder
from metisfl_operator.resources.metadata import Manifest, Owner
from metisfl_operator.resources.secrets import token_of


@dataclass(frozen=True)
class Observed:
    """What a pass has read. `children` is by kind and name. `events` are about pods and workloads with problems."""

    children: dict[tuple[str, str], Manifest]
    pods: list[Manifest] = field(default_factory=list)
    events: list[Manifest] = field(default_factory=list)
    document: FederationDocument | None = None
    no_answer: str = ""
    """Why a ready controller did not return its status."""
    address: str | None = None
    """IP address of a controller that is ready."""
    token: str | None = None
    """The token that the controller requires."""
    parent: FederationStatus | None = None
    """For the federation behind an aggregator: the status of its parent."""
    pods_below: list[Manifest] = field(default_factory=list)
    """The pods of the federations behind its aggregators, on all levels."""
    pod_warnings: list[Manifest] = field(default_factory=list)
    """The warnings and preemptions among the events of its pods, also of those that have been replaced."""
    other_policies: list[Manifest] = field(default_factory=list)
    """The NetworkPolicies of the namespace that belong to no federation."""

    def child(self, kind: str, name: str) -> Manifest | None:
        return self.children.get((kind, name))

    def without_controller(self) -> Observed:
        """Return a copy without the controller's address and report, for use when the report no longer applies."""
        return replace(self, document=None, address=None, no_answer="")

    def pods_of(self, component: str) -> list[Manifest]:
        return [pod for pod in self.pods if pod["metadata"].get("labels", {}).get(names.LABEL_COMPONENT) == component]

    def events_of(self, manifest: Manifest) -> list[Manifest]:
        return [e for e in self.events if e["involvedObject"].get("uid") == manifest["metadata"]["uid"]]


def observe(kube: Kube, controllers: ControllerApi, owner: Owner, spec: FederationSpec) -> Observed:
    """Read a federation's objects and pods, and ask its controller for its status.

    Raises KubeError if the API server does not respond. If the controller does not respond, that is part of the result.
    """
    children = _children(kube, owner, spec)
    own_pods = kube.list("Pod", owner.namespace, labels=f"{names.LABEL_FEDERATION}={owner.name}")
    address = _controller_address(owner, children, own_pods)
    token = token_of(children, owner.name)
    document, no_answer = (None, "") if address is None else _ask_controller(controllers, owner, address, token)
    parent = kube.peek(KIND, owner.namespace, spec.parent.federation) if spec.parent else None
    groups = [name for kind, name in children if kind == KIND]
    return Observed(
        children=children,
        pods=own_pods,
        events=_events(kube, owner, children, own_pods),
        document=document,
        no_answer=no_answer,
        address=address,
        token=token,
        parent=read_status(parent) if parent else None,
        pods_below=_pods_of_groups(kube, owner.namespace, groups),
        pod_warnings=_pod_warnings(kube, owner, children),
        other_policies=kube.list("NetworkPolicy", owner.namespace, labels=names.WITHOUT_FEDERATION),
    )


def _children(kube: Kube, owner: Owner, spec: FederationSpec) -> dict[tuple[str, str], Manifest]:
    """Return the objects that the federation owns or holds, by kind and name."""
    selector = f"{names.LABEL_FEDERATION}={owner.name}"
    children = {}
    for kind in OWNED_KINDS:
        for child in kube.list(kind, owner.namespace, labels=selector):
            if owned_by(child, owner) or has_holder(child, owner):
                children[kind, child["metadata"]["name"]] = {**child, "kind": kind}
    existing_claim = spec.controller.storage.existing_claim
    if existing_claim and (claim := kube.peek("PersistentVolumeClaim", owner.namespace, existing_claim)):
        children["PersistentVolumeClaim", existing_claim] = claim
    root = names.root_secret(owner.name)
    # Also by name: if a Secret has lost its label, it would count as missing, and be overwritten with another root.
    if spec.security.tls.mode is TlsMode.AUTO and ("Secret", root) not in children:
        secret = kube.get("Secret", owner.namespace, root)
        if secret and owned_by(secret, owner):
            children["Secret", root] = {**secret, "kind": "Secret"}
    route = ("TLSRoute", names.exposure_name(owner.name))
    gateway = spec.controller.expose.gateway
    # Routes are not watched, only listed once a minute. That is too slow for somebody who waits for the Gateway.
    if gateway and route in children and not route_accepted(children[route], gateway).holds:
        latest = kube.get("TLSRoute", owner.namespace, names.exposure_name(owner.name))
        if latest and owned_by(latest, owner):
            children[route] = latest
    return children


def _pod_warnings(kube: Kube, owner: Owner, children: dict[tuple[str, str], Manifest]) -> list[Manifest]:
    """Return the warning and preemption events about the pods of the StatefulSets that are not scaled to zero.

    Events from before the Federation was created are left out.
    """
    running_sets = {
        name for (kind, name), child in children.items() if kind == "StatefulSet" and child["spec"].get("replicas")
    }
    if not running_sets:
        return []

    events = []
    # The scheduler reports a preemption with the type Normal.
    for fields in ("type=Warning", "type=Normal,reason=Preempted"):
        for event in kube.list("Event", owner.namespace, fields=f"{fields},involvedObject.kind=Pod"):
            stateful_set = event["involvedObject"]["name"].rpartition("-")[0]
            if stateful_set in running_sets and event["metadata"]["creationTimestamp"] >= owner.created:
                events.append(event)
    return events


def _pods_of_groups(kube: Kube, namespace: str, groups: Iterable[str]) -> list[Manifest]:
    """Return the pods of the Federations named in `groups`, and of the groups below them on all levels."""
    group_pods: list[Manifest] = []
    for name in groups:
        selector = f"{names.LABEL_FEDERATION}={name}"
        child_names = [child["metadata"]["name"] for child in kube.list(KIND, namespace, labels=selector)]
        # Only the operator's groups have longer names than their parent, so wrong labels cannot cause a loop.
        subgroups = [child_name for child_name in child_names if child_name.startswith(f"{name}-")]
        group_pods += [*kube.list("Pod", namespace, labels=selector), *_pods_of_groups(kube, namespace, subgroups)]
    return group_pods


def read_status(manifest: Manifest) -> FederationStatus:
    """The last status that was written; empty if there is none, or if this version cannot read it."""
    try:
        return FederationStatus.model_validate(manifest.get("status") or {})
    except ValidationError:
        return FederationStatus()


def owned_by(manifest: Manifest, owner: Owner) -> bool:
    references = manifest["metadata"].get("ownerReferences", [])
    return any(reference.get("uid") == owner.uid for reference in references)


def _controller_address(
    owner: Owner, children: dict[tuple[str, str], Manifest], found: Iterable[Manifest]
) -> str | None:
    """Return the cluster IP of the controller's Service, or None if no pod in `found` is a ready controller."""
    service = children.get(("Service", names.controller_name(owner.name)))
    host = (service or {}).get("spec", {}).get("clusterIP", "")
    serving = any(
        pods.ready(pod) for pod in found if pod["metadata"]["labels"].get(names.LABEL_COMPONENT) == names.CONTROLLER
    )
    return host if serving and host not in ("", "None") else None


def _ask_controller(
    controllers: ControllerApi, owner: Owner, host: str, token: str | None
) -> tuple[FederationDocument | None, str]:
    """Return the controller's status document and an empty string, or else None and the reason why there is none."""
    try:
        document = controllers.read(host, token)
    except ControllerApiError as error:
        return None, str(error)
    if document.uid != owner.identity:
        return None, f"{host} belongs to another federation ({document.name}, uid {document.uid})"
    return document, ""


def _events(
    kube: Kube, owner: Owner, children: dict[tuple[str, str], Manifest], found: list[Manifest]
) -> list[Manifest]:
    """Return the warnings about pods and StatefulSets whose status does not explain their problem.

    Events are the only source that says why a pod cannot be created, or why its volumes cannot be mounted.
    """
    sets_missing_pods = [
        child
        for (kind, _), child in children.items()
        if kind == "StatefulSet" and child.get("status", {}).get("replicas", 0) < child["spec"].get("replicas", 0)
    ]
    stuck_pods = [pod for pod in found if pods.is_silent(pod)]
    suspect_uids = {manifest["metadata"]["uid"] for manifest in (*sets_missing_pods, *stuck_pods)}
    if not suspect_uids:
        return []
    warnings = kube.list("Event", owner.namespace, fields="type=Warning")
    return [event for event in warnings if event["involvedObject"].get("uid") in suspect_uids]
