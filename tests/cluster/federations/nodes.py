"""Nodes that a test may cut off: two further ones of hack/cluster, or the worker of a kind cluster."""

import os
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path
from typing import Any

HACK_CLUSTER = Path(__file__).resolve().parents[3] / "hack" / "cluster"
_HOSTNAME = "kubernetes.io/hostname"
_CONTROL_PLANE = [{"key": "node-role.kubernetes.io/control-plane", "operator": "Exists", "effect": "NoSchedule"}]


def on(node: str) -> dict[str, Any]:
    """The settings of pods that only run on this node."""
    return {"nodeSelector": {_HOSTNAME: node}, "tolerations": _CONTROL_PLANE}


def preferably_on(node: str) -> dict[str, Any]:
    """The settings of pods that run on this node while it is there."""
    term = {"matchExpressions": [{"key": _HOSTNAME, "operator": "In", "values": [node]}]}
    preferred = {"preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 100, "preference": term}]}
    return {"affinity": {"nodeAffinity": preferred}, "tolerations": _CONTROL_PLANE}


class OwnNodes:
    first, doomed, other = "node0", "node1", "node2"
    volumes_move = True

    def create(self) -> None:
        self._node("up", self.doomed, self.other)

    def cut_power(self) -> None:
        self._node("cut-power", self.doomed)

    def cut_link(self) -> None:
        self._node("cut-link", self.doomed)

    def restore(self) -> None:
        self._node("up", self.doomed)

    def clean_up(self) -> None:
        self._node("remove", self.doomed, self.other)

    def _node(self, *arguments: str) -> None:
        subprocess.run([sys.executable, HACK_CLUSTER, "node", *arguments], check=True, timeout=600)


@dataclass
class KindNodes:
    """Each volume stays on its node. A frozen container stands for a cut link."""

    cluster: str
    volumes_move = False
    _undo: str = ""

    def __post_init__(self) -> None:
        self.first = self.other = f"{self.cluster}-control-plane"
        self.doomed = f"{self.cluster}-worker"

    def create(self) -> None:
        self._engine("inspect", "--format={{.Name}}")

    def cut_power(self) -> None:
        self._engine("kill")
        self._undo = "start"

    def cut_link(self) -> None:
        self._engine("pause")
        self._undo = "unpause"

    def restore(self) -> None:
        if self._undo:
            self._engine(self._undo)
        self._undo = ""

    clean_up = restore

    def _engine(self, *arguments: str) -> None:
        engine = os.environ.get("KIND_EXPERIMENTAL_PROVIDER", "docker")
        subprocess.run([engine, *arguments, self.doomed], check=True, timeout=120)
