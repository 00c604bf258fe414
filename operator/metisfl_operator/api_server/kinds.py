"""One row for each kind of object that the operator uses. A new kind also needs permissions in the chart.

The API versions are listed here, because discovery takes time at startup and needs a cache that can become outdated.
"""

from dataclasses import dataclass

from metisfl.spec import API_GROUP, API_VERSION, KIND, PLURAL
from metisfl_operator.names import FIELD_MANAGER, LABEL_FEDERATION, LABEL_MANAGED_BY

_MANAGED = f"{LABEL_MANAGED_BY}={FIELD_MANAGER}"
_KUEUE = "kueue.x-k8s.io"


@dataclass(frozen=True)
class ResourceKind:
    """Where the API server has the objects of a kind, and what the operator does with them."""

    name: str
    group: str
    version: str
    plural: str
    selector: str | None = None
    """The label selector for the objects that the cache holds.

    It is empty if it holds all, and None if it holds none.
    """
    watched: bool = False
    """Whether a watch reports its changes. Kinds whose API version depends on the cluster are only listed."""
    owned: bool = False
    """Whether the operator creates such objects from the spec of a federation."""
    pruned: bool = False
    """Whether the operator deletes such an object when the spec no longer needs it."""

    @property
    def api_version(self) -> str:
        return f"{self.group}/{self.version}" if self.group else self.version


_ROWS = (
    ResourceKind(KIND, API_GROUP, API_VERSION, PLURAL, "", watched=True, owned=True, pruned=True),
    ResourceKind("Pod", "", "v1", "pods", _MANAGED, watched=True),
    # Claims are never pruned, because their volumes contain trained models.
    ResourceKind("PersistentVolumeClaim", "", "v1", "persistentvolumeclaims", _MANAGED, watched=True, owned=True),
    ResourceKind("ConfigMap", "", "v1", "configmaps", _MANAGED, watched=True, owned=True, pruned=True),
    ResourceKind("Secret", "", "v1", "secrets", _MANAGED, watched=True, owned=True, pruned=True),
    ResourceKind("Service", "", "v1", "services", _MANAGED, watched=True, owned=True, pruned=True),
    ResourceKind("StatefulSet", "apps", "v1", "statefulsets", _MANAGED, watched=True, owned=True, pruned=True),
    # The policies of others decide whether learners need more of the operator's.
    ResourceKind(
        "NetworkPolicy", "networking.k8s.io", "v1", "networkpolicies", "", watched=True, owned=True, pruned=True
    ),
    ResourceKind("Ingress", "networking.k8s.io", "v1", "ingresses", _MANAGED, watched=True, owned=True, pruned=True),
    ResourceKind("PodDisruptionBudget", "policy", "v1", "poddisruptionbudgets", _MANAGED, owned=True, pruned=True),
    ResourceKind("TLSRoute", "gateway.networking.k8s.io", "v1", "tlsroutes", _MANAGED, owned=True, pruned=True),
    ResourceKind("Certificate", "cert-manager.io", "v1", "certificates", _MANAGED, owned=True, pruned=True),
    ResourceKind("Workload", _KUEUE, "v1beta2", "workloads", LABEL_FEDERATION, watched=True),
    ResourceKind("ResourceFlavor", _KUEUE, "v1beta2", "resourceflavors"),
    ResourceKind("WorkloadPriorityClass", _KUEUE, "v1beta2", "workloadpriorityclasses"),
    ResourceKind("PriorityClass", "scheduling.k8s.io", "v1", "priorityclasses"),
    # The operator only asks whether the server has this kind, which needs no permission.
    ResourceKind("ResourceClaim", "resource.k8s.io", "v1", "resourceclaims"),
    ResourceKind("Event", "", "v1", "events"),
    ResourceKind("Lease", "coordination.k8s.io", "v1", "leases"),
)

KINDS = {kind.name: kind for kind in _ROWS}
WATCHED = tuple(kind for kind in _ROWS if kind.watched)
OWNED_KINDS = tuple(kind.name for kind in _ROWS if kind.owned)
SELECTORS = {kind.name: kind.selector for kind in _ROWS if kind.selector is not None}
