"""Times small sums over lines with a delay, against release 0.3.0: python -m benchmarks.experiments.sums --masks

Three sites grow trees on few rows, so that computing takes little time. They take part with `metisfl join`, and so
write their ledgers. Their connections pass through a relay on loopback.
"""

from __future__ import annotations

import argparse
import json
import re
import socket
import subprocess
import sys
import time
from contextlib import ExitStack
from pathlib import Path
from tempfile import TemporaryDirectory

from benchmarks.experiments.runs import LIMIT_SECONDS, ROOT
from benchmarks.experiments.start import RELEASE, check_out, environment_of
from metisfl_bench import relay

SITES = ("hospital-a", "hospital-b", "hospital-c")
STUDY = ROOT / "examples/study"


def federation(trees: int, *, masks: bool) -> str:
    spec = {
        "table": {"columns": [{"name": name} for name in ("age", "marker", "relapse")]},
        "analyses": [{"name": "risk", "type": "BoostedTrees", "outcome": "relapse", "trees": trees, "maxDepth": 2}],
        "learnerGroups": [{"name": site, "external": True, "maxLearners": 1} for site in SITES],
    }
    if masks:
        spec["privacy"] = {"secureAggregation": {}}
    head = {"apiVersion": "metisfl.dev/v1alpha1", "kind": "Federation", "metadata": {"name": "timed"}}
    return json.dumps(head | {"spec": spec})


def run(document: str, rtt_ms: float, environment: dict[str, str]) -> tuple[float, float]:
    """The milliseconds of a sum, and a site's ledger entries for it, each of which is synced to disk."""
    with ExitStack() as stack:
        folder = Path(stack.enter_context(TemporaryDirectory()))
        (folder / "federation.yaml").write_text(document)
        own = environment | {"XDG_STATE_HOME": str(folder / "records"), "no_proxy": relay.HOST}

        def metisfl(*arguments: str) -> subprocess.Popen[bytes]:
            command = [sys.executable, "-m", "metisfl", *arguments]
            quiet = subprocess.DEVNULL
            process = stack.enter_context(subprocess.Popen(command, cwd=folder, env=own, stdout=quiet, stderr=quiet))
            stack.callback(process.terminate)
            return process

        with socket.create_server((relay.HOST, 0)) as free:
            port = free.getsockname()[1]
        command = [sys.executable, *relay.arguments(port, [relay.Line(10_000, rtt_ms)])]
        line = stack.enter_context(subprocess.Popen(command, stdout=subprocess.PIPE))
        stack.callback(line.terminate)
        assert line.stdout is not None
        addresses = ["--listen", f"{relay.HOST}:{port}"]
        addresses += ["--endpoint", f"{relay.HOST}:{json.loads(line.stdout.readline())[0]}"]
        running = metisfl("run", "federation.yaml", "--output", "run", "--startup-timeout", "120", *addresses)
        for site in SITES:
            bundle = folder / f"run/bundles/{site}.yaml"
            while not bundle.exists() and running.poll() is None:
                time.sleep(0.05)
            metisfl("join", str(bundle), "--state-dir", site, "-p", f"data={STUDY}/data/{site}.csv")
        status = running.wait(LIMIT_SECONDS)
        log = (folder / "run/logs/controller.log").read_text()
        found = re.search(r"has its result after (\d+) steps in ([\d.]+) s", log)
        if status or not found:
            raise RuntimeError(f"the run ended with {status}:\n{log}")
        entries = (folder / SITES[0] / "ledger.jsonl").read_text().splitlines()
        kinds = [json.loads(entry)["kind"] for entry in entries]
        of_sums = sum(kind in ("analysis", "masking", "sums") for kind in kinds)
        return 1000 * float(found[2]) / int(found[1]), of_sums / kinds.count("sums")


def measure(commit: str, document: str, delays: list[float]) -> None:
    with TemporaryDirectory() as name:
        release = check_out(commit, Path(name))
        kernels = Path(name) / "kernels"
        for rtt_ms in delays:
            now, entries = run(document, rtt_ms, environment_of(ROOT, kernels))
            before, _ = run(document, rtt_ms, environment_of(release, kernels))
            times = f"{now:5.1f} ms per query  {commit[:8]} {before:5.1f} ms  ratio {now / before:.2f}"
            print(f"round trip {rtt_ms:3g} ms  {times}  ({entries:.1f} ledger entries per query)")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("rtt_ms", nargs="*", type=float, default=[0, 60])
    parser.add_argument("--trees", type=int, default=20)
    parser.add_argument("--masks", action="store_true")
    parser.add_argument("--against", metavar="COMMIT", default=RELEASE)
    arguments = parser.parse_args()
    measure(arguments.against, federation(arguments.trees, masks=arguments.masks), arguments.rtt_ms)
