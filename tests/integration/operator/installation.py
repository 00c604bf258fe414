"""The operator as Helm installs it. There are no nodes, so each of its pods is a process on this machine, with the
command, the settings and the permissions that the chart gives it."""

import os
import subprocess
import sys
import urllib.request
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from tests.integration.operator.control_plane import Server, free_port, kubeconfig_text
from tests.support.waiting import HANG_SECONDS

CHART = Path(__file__).parents[3] / "charts" / "metisfl"


def own_values(namespace: str) -> dict:
    """Values for a release that creates nothing outside of its namespace."""
    return {"namespaces": [namespace], "crds": {"enabled": False}, "rbac": {"aggregate": False}}


@dataclass
class Replica:
    process: subprocess.Popen[bytes]
    log: Path
    metrics_port: int

    def has_led(self) -> bool:
        return "is now the leader" in self.log.read_text()

    def total(self, metric: str) -> float | None:
        """The sum of the samples that begin with this text; None until the replica has started."""
        assert self.process.poll() is None, self.log.read_text()[-4000:]
        try:
            with urllib.request.urlopen(
                f"http://127.0.0.1:{self.metrics_port}/metrics", timeout=HANG_SECONDS
            ) as answer:
                lines = answer.read().decode().splitlines()
        except OSError:
            return None
        return sum(float(line.split()[-1]) for line in lines if line.startswith(metric))


@contextmanager
def replica(
    server: Server, namespace: str, folder: Path, environment: Mapping[str, str] = os.environ
) -> Iterator[Replica]:
    """Run a pod of the Deployment `metisfl`. `environment` can choose the code of another release."""
    pod = server.request("GET", f"/apis/apps/v1/namespaces/{namespace}/deployments/metisfl")["spec"]["template"]["spec"]
    account = f"/api/v1/namespaces/{namespace}/serviceaccounts/{pod['serviceAccountName']}"
    token = server.request("POST", f"{account}/token", {"spec": {}})["status"]["token"]
    (container,), port = pod["containers"], free_port()
    kubeconfig, log = folder / f"{port}.kubeconfig", folder / f"{port}.log"
    kubeconfig.write_text(kubeconfig_text(server, token))
    settings = {each["name"]: each.get("value", "") for each in container["env"]}
    settings |= {"KUBECONFIG": str(kubeconfig), "METISFL_METRICS_PORT": str(port)}
    if "METISFL_LEASE" in settings:
        settings["METISFL_LEASE"] = f"{namespace}/{settings['METISFL_LEASE']}"
    arguments = [each for each in container["args"] if not each.startswith("--liveness")]
    with log.open("wb") as output:
        module = [word for word in container["command"] if word not in ("python", "-m")]
        command = [sys.executable, "-m", *module, *arguments]
        process = subprocess.Popen(command, env={**environment, **settings}, stdout=output, stderr=output)
    try:
        yield Replica(process, log, port)
    finally:
        process.terminate()
        process.wait(HANG_SECONDS)
