"""What a person has who knows nothing but kubectl: its explanations, and the command line as its plug-in."""

import os
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest


@pytest.mark.parametrize(
    ("field", "words"),
    [
        ("mfed", "A federated-learning run"),
        ("mfed.spec.protocol", "When learners train, and when their updates are aggregated."),
        ("mfed.spec.protocol.synchronous.quorumPercent", "Percentage of a round's participants, rounded up"),
        ("mfed.spec.learnerGroups.external", "The learners run outside of the cluster and have no pods"),
        ("mfed.status.conditions", "kubectl wait --for=condition=Complete"),
    ],
)
def test_kubectl_explains(lab: Any, field: str, words: str) -> None:
    """The API server publishes the descriptions of a new CRD some time after it has begun to serve its objects."""

    def explained() -> bool:
        try:
            return words in " ".join(lab.kubectl("explain", field).split())
        except AssertionError:
            return False

    lab.until(f"kubectl explains {field}: {words!r}", explained, 60)


def test_kubectl_finds_the_plug_in(lab: Any, kubeconfig: Path) -> None:
    path = os.pathsep.join([str(Path(sys.executable).parent), os.environ["PATH"]])
    done = subprocess.run(
        [lab.kubectl.executable, "metisfl", "status", "-n", lab.namespace],
        env={**os.environ, "PATH": path, "KUBECONFIG": str(kubeconfig)},
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    assert "federation" in done.stdout.lower()
