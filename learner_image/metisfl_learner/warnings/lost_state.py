"""Warns if the state that a learner keeps between rounds has been lost, or will be lost with its pod.

State that cannot be computed again, such as personal layers, stops a new group instead. An optimiser's moments, a
residual and a control variate build up again within a few rounds, so they only cause a warning.
"""

from dataclasses import dataclass, field
from functools import cache
from pathlib import Path

from metisfl.faults import Fault, Warn

_MOUNTS = Path("/proc/self/mountinfo")

_DESCRIPTIONS = {
    "model": "local baseline",
    "optimizer-kind": "optimizer state",
    "own-state": "context.state",
    "residual": "residual of TopK",
    "variate": "control variate",
}
"""The descriptions of the checkpoints whose names would mean nothing to a user."""

_COUNTERS = {"loader-position", "loss-scale", "trainer-counters", "training-position"}
"""The checkpoints that hold only a few counters.

Adapters keep them for ordinary models, so they alone are no reason to ask for a volume.
"""


@dataclass
class StateWarnings:
    """The warnings about a learner's state. All its state shares this object, so that one warning names all of it."""

    has_contributed: bool = False
    """Whether an update of this learner was in the model when it joined. Only the controller still knows that after
    the state directory has been lost."""
    ends_with_pod: bool = False
    needs_storage: bool = False
    """Whether essential state that ends with the pod is a fault. It is not once the learner's group has trained."""
    _essential: set[str] = field(default_factory=set, init=False)
    _lost: set[str] = field(default_factory=set, init=False)
    _at_risk: set[str] = field(default_factory=set, init=False)

    def keeps(self, what: str, warn: Warn, *, found: bool, essential: bool = False) -> None:
        """Record that the learner has state of this name to keep, and warn if it is lost or at risk. `found` says
        whether the learner began with the state of an earlier training, and `essential` that it cannot be computed
        again."""
        description = _DESCRIPTIONS.get(what, what.replace("-", " "))
        if essential:
            self._essential.add(description)

        is_lost = self.has_contributed and not found
        if is_lost and description not in self._lost:
            self._lost.add(description)
            advice = "add `storage: {}` to its group" if self.ends_with_pod else "keep its state directory"
            warn(
                "LearnerStateLost",
                f"it has trained before, but finds no saved state, and starts anew with its {_listed(self._lost)}; "
                f"to prevent this, {advice}",
            )

        is_at_risk = self.ends_with_pod and what not in _COUNTERS
        if is_at_risk and description not in self._at_risk:
            self._at_risk.add(description)
            warn(
                "LearnerStateAtRisk",
                f"it loses its {_listed(self._at_risk)} if its pod is replaced, as in a node drain or a suspension; "
                "add `storage: {}` to its group",
            )

    def check_storage(self, stop_unless_accepted: Warn) -> None:
        """Report the fault StorageMissing if the learner would lose essential state with its pod."""
        if self.needs_storage and self.ends_with_pod and self._essential:
            stop_unless_accepted(
                Fault.STORAGE_MISSING,
                f"the learner would lose its {_listed(self._essential)} whenever its pod is replaced, as in a node "
                "drain or a suspension; add the line `storage: {}` to its entry in spec.learnerGroups, or "
                "`storage: {size: 10Gi}` for more room",
            )


def ends_with_pod(state_dir: Path | None) -> bool:
    """Return whether the directory is an emptyDir volume of Kubernetes.

    The operator does not pass this in a variable, because a new variable would replace the pods of running learners.
    """
    return state_dir in _empty_dirs(_MOUNTS)


@cache
def _empty_dirs(mounts: Path) -> frozenset[Path]:
    """Return the mount points of emptyDir volumes. The fourth field of a mount is its source, and the fifth is its
    mount point; see proc_pid_mountinfo(5)."""
    try:
        rows = [line.split(" ") for line in mounts.read_text(encoding="utf-8", errors="replace").split("\n") if line]
    except OSError:
        return frozenset()
    return frozenset(Path(row[4]) for row in rows if "/kubernetes.io~empty-dir/" in row[3])


def _listed(descriptions: set[str]) -> str:
    return " and ".join(sorted(descriptions))
