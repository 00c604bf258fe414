"""Elects one of the operator's replicas as the leader, with a Lease and the protocol of client-go.

kopf's peering needs CustomResourceDefinitions of its own, and lets a new replica work before the others have paused.
The election of the Kubernetes client sends requests without a time limit, so a leader that is cut off keeps leading.
"""

import time
from collections.abc import Callable
from dataclasses import dataclass, field
from datetime import UTC, datetime

from metisfl_operator.api_server.kube import Kube, KubeError
from metisfl_operator.resources.metadata import Manifest

RENEW_SECONDS = 5.0
HELD_SECONDS = 15.0
"""How long after its last renewal the leader may begin to write."""
DURATION_SECONDS = 25
"""How long other replicas wait before they take over a Lease that is not renewed.

It is longer than HELD_SECONDS, so that the old leader's last requests can end first.
"""


@dataclass
class Lease:
    """One replica's view of the Lease. Each replica measures time by itself, so the clocks of nodes need not agree."""

    kube: Kube
    metadata: Manifest
    """The metadata of the Lease, with at least its name and namespace."""
    identity: str
    monotonic: Callable[[], float] = time.monotonic
    _seen: Manifest | None = field(default=None, init=False)
    _seen_at: float = field(default=0.0, init=False)
    _held_until: float = field(default=float("-inf"), init=False)

    def is_held(self) -> bool:
        """Whether this replica is the leader now."""
        return self.monotonic() < self._held_until

    def acquire_or_renew(self) -> None:
        """Take the Lease if it is free or has expired, or renew it. Call this every RENEW_SECONDS. Raises KubeError."""
        if self._holder != self.identity:
            self._read()
        began = self.monotonic()
        is_held_by_other = self._holder not in ("", self.identity)
        if is_held_by_other and began - self._seen_at < DURATION_SECONDS:
            return

        now = f"{datetime.now(UTC):%Y-%m-%dT%H:%M:%S.%fZ}"
        spec = {"holderIdentity": self.identity, "leaseDurationSeconds": DURATION_SECONDS, "renewTime": now}
        if self._holder != self.identity:
            spec["acquireTime"] = now
        self._held_until = began + HELD_SECONDS if self._write(spec) else float("-inf")

    def release(self) -> None:
        """Let another replica take over without waiting. Raises KubeError."""
        self._held_until = float("-inf")
        if self._holder == self.identity:
            self._write({"holderIdentity": None})

    @property
    def _holder(self) -> str:
        return str(self._seen["spec"].get("holderIdentity", "")) if self._seen else ""

    def _read(self) -> None:
        """Read the Lease and, if it has changed, record when the change was seen."""
        current = self.kube.get("Lease", self.metadata["namespace"], self.metadata["name"])
        if current != self._seen:
            self._seen = current
            self._seen_at = self.monotonic()

    def _write(self, spec: Manifest) -> bool:
        """Write the Lease, and return False if somebody else has changed it since it was seen."""
        manifest = {"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": self.metadata, "spec": spec}
        try:
            if self._seen is None:
                self._seen = self.kube.create(manifest)
            else:
                version = {"resourceVersion": self._seen["metadata"]["resourceVersion"]}
                self._seen = self.kube.overwrite({**manifest, "metadata": self.metadata | version})
        except KubeError as error:
            was_deleted = error.code == 404 and self._seen is not None
            if error.code != 409 and not was_deleted:
                raise
            self._seen = None
        return self._seen is not None
