"""Times examples/digits from `kubectl apply` to its first round: python -m benchmarks.experiments.cluster_start

It compares this checkout with release 0.5.0, which comes from this repository's history. Each has its own chart, images
and namespace in hack/cluster, and they run their own example in turn. The first run of each is not counted, because
it reads the images from the disk. It needs what hack/cluster needs, and stops that cluster at the end.
"""

from __future__ import annotations

import argparse
import statistics
import subprocess
import sys
import time
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory

from helm_python import Config

from benchmarks.experiments.runs import ROOT
from metisfl_driver.cluster import controller, federations
from metisfl_driver.cluster.access import Cluster, ClusterError, connect
from tests.support.waiting import eventually

RELEASE = "529979270316165ec8141d60fc1657f987761437"
LIMIT_SECONDS = 3600
"""The time limit of each command, of which building the images takes longest."""


@dataclass(frozen=True)
class Installation:
    """A version of the project in the cluster. `tag` is that of its images."""

    folder: Path
    namespace: str
    tag: str
    kubeconfig: Path

    def kubectl(self, *arguments: str | Path) -> str:
        program = self.kubeconfig.parent / "bin" / "kubectl"
        return run(program, f"--kubeconfig={self.kubeconfig}", f"--namespace={self.namespace}", *arguments)

    def build(self) -> None:
        run(sys.executable, self.folder / "hack" / "images", "--engine", "buildah", "--tag", self.tag)

    def install(self, *, with_type: bool) -> None:
        values = {"namespaces": [self.namespace], "images": {"tag": self.tag}, "crds": {"enabled": with_type}}
        chart = self.folder / "charts" / "metisfl"
        with Config(kubeconfig_path=self.kubeconfig, namespace=self.namespace) as helm:
            helm.install(chart, "metisfl", values, namespace=self.namespace, create_namespace=True)
        self.kubectl("rollout", "status", "deployment/metisfl", "--timeout=600s")

    def seconds_to_first_round(self) -> float:
        """Run the example, and time its start. The controller records when the round began, so the result does not
        depend on how often it is asked."""
        applied = time.time()
        self.kubectl("apply", "-f", self.folder / "examples" / "digits" / "federation.yaml")
        cluster = connect(None, self.namespace, self.kubeconfig)
        began = eventually(lambda: start_time(cluster), "the first round", 600, pause=2)
        self.kubectl("delete", "mfed", "digits", "--cascade=foreground", "--timeout=300s")
        return began - applied


def start_time(cluster: Cluster) -> float | None:
    """When the first round began; None until then. The controller is only asked once the status has a start time,
    because requests would slow its start down."""
    try:
        if not federations.federation(cluster, "digits").get("status", {}).get("startTime"):
            return None
        began = controller.progress(cluster, "digits").start_time
    except ClusterError:
        return None
    return began.timestamp() if began else None


def run(*command: str | Path) -> str:
    return subprocess.run(
        command, cwd=ROOT, stdout=subprocess.PIPE, text=True, timeout=LIMIT_SECONDS, check=True
    ).stdout


def check_out(commit: str, folder: Path) -> Path:
    run("git", "archive", f"--output={folder / 'release.tar'}", commit)
    run("tar", "-x", "-f", folder / "release.tar", "-C", folder)
    return folder


def measure(now: Installation, before: Installation, runs: int) -> None:
    pairs = []
    for number in range(runs + 1):
        pairs.append((now.seconds_to_first_round(), before.seconds_to_first_round()))
        remark = "" if number else ", not counted"
        print(f"  run {number}: {pairs[-1][0]:.2f} s against {pairs[-1][1]:.2f} s{remark}", flush=True)
    ours, theirs = map(statistics.median, zip(*pairs[1:], strict=True))
    print(f"examples/digits  {ours:.2f} s  {before.tag} {theirs:.2f} s  ratio {ours / theirs:.2f}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--runs", type=int, default=5)
    parser.add_argument("--against", metavar="COMMIT", default=RELEASE)
    parser.add_argument("--tag", default="dev", help="of this checkout's images")
    parser.add_argument("--no-build", action="store_true", help="use the images that the cluster already has")
    options = parser.parse_args()
    kubeconfig = Path(run(sys.executable, "hack/cluster", "up").strip())
    try:
        with TemporaryDirectory() as folder:
            release = check_out(options.against, Path(folder))
            now = Installation(ROOT, "start-now", options.tag, kubeconfig)
            before = Installation(release, "start-before", f"commit-{options.against[:8]}", kubeconfig)
            if not options.no_build:
                before.build()
                now.build()
            now.install(with_type=True)
            before.install(with_type=False)
            measure(now, before, options.runs)
    finally:
        run(sys.executable, "hack/cluster", "down")


if __name__ == "__main__":
    main()
