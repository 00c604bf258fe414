"""Measures what waiting federations cost the operator: python -m benchmarks.experiments.idle_operator

The benchmark starts the API server of `make apiserver`, installs the chart, and runs two replicas as processes. Half of
the federations are suspended, and the others wait for Kueue, of which only the types are installed. It counts the
requests of an idle minute in the server's audit log. Then it kills the leader while that creates certificates.
It needs Linux.
"""

import argparse
import re
import time
from collections import Counter
from pathlib import Path
from tempfile import TemporaryDirectory

import psutil
from helm_python import Config

from tests.integration.operator import kueue
from tests.integration.operator.control_plane import Server, running_control_plane
from tests.integration.operator.installation import CHART, Replica, replica
from tests.support.waiting import eventually

FEDERATIONS = "/apis/metisfl.dev/v1alpha1/namespaces/default/federations"
SECRETS = "/api/v1/namespaces/default/secrets"
PASSES = "metisfl_operator_reconciles_total"
NEWCOMERS = 10


def install(server: Server) -> None:
    with Config(kubeconfig_path=server.kubeconfig, namespace="default") as helm:
        if not helm.list():
            kueue.install(server)
            code = {"metadata": {"name": "code"}, "data": {"learner.py": "class Learner: ..."}}
            server.request("POST", "/api/v1/namespaces/default/configmaps", code)
            helm.install(CHART, "metisfl", {"crds": {"enabled": False}, "replicas": 2}, namespace="default")


def create(server: Server, number: int, **labels: str) -> None:
    is_queued = bool(number % 2)
    if is_queued:
        labels[kueue.QUEUE] = "team"
    metadata = {"name": f"f{number}", "labels": labels}
    learner = {"entrypoint": "learner:Learner", "sourceRef": {"name": "code"}}
    spec = {"learner": learner, "learnerGroups": [{"name": "a", "replicas": 4}], "suspend": not is_queued}
    head = {"apiVersion": "metisfl.dev/v1alpha1", "kind": "Federation"}
    server.request("POST", FEDERATIONS, {**head, "metadata": metadata, "spec": spec})


def wait_until_idle(leader: Replica, count: int) -> None:
    passes = [0.0]

    def is_idle() -> bool:
        states = (f'metisfl_operator_federations{{state="{state}"}}' for state in ("queued", "suspended"))
        waiting = sum(leader.total(state) or 0 for state in states)
        passes.append(leader.total(PASSES) or 0)
        print(f"  {waiting:.0f} of {count} federations wait, after {passes[-1]:.0f} passes", flush=True)
        return waiting == count and passes[-1] == passes[-2] >= count

    eventually(is_idle, "the operator is idle", 60 + count, pause=6)


def memory(each: Replica) -> str:
    found = dict(re.findall(r"Vm(RSS|HWM):\s*(\d+)", Path(f"/proc/{each.process.pid}/status").read_text()))
    return f"{int(found['RSS']) >> 10} MiB, at most {int(found['HWM']) >> 10} MiB"


def measure_idle_minute(server: Server, replicas: dict[str, Replica]) -> None:
    def cpu_seconds(each: Replica) -> float:
        return sum(psutil.Process(each.process.pid).cpu_times()[:2])

    print("  measuring for a minute", flush=True)
    earlier = len(server.audited())
    used = {role: cpu_seconds(each) for role, each in replicas.items()}
    for _ in range(2):
        for each in replicas.values():
            each.total(PASSES)  # Prometheus scrapes twice a minute.
        time.sleep(30)
    for role, each in replicas.items():
        print(f"{role}: {(cpu_seconds(each) - used[role]) / 60:.1%} of a core, {memory(each)}")
    requests = Counter(
        f"{each['verb']} {each.get('objectRef', {}).get('resource', 'discovery')}"
        for each in server.audited()[earlier:]
    )
    print(f"requests of both replicas: {requests.total()} {dict(requests)}", flush=True)


def measure_takeover(server: Server, leader: Replica, standby: Replica, count: int) -> None:
    def listed(path: str, label: str) -> list[dict]:
        return server.request("GET", f"{path}?labelSelector={label}")["items"]

    for number in range(count, count + NEWCOMERS):
        create(server, number, batch=str(count))
    eventually(lambda: listed(SECRETS, f"metisfl.dev/federation=f{count}"), "the first Secret")
    leader.process.kill()
    killed = time.monotonic()
    eventually(standby.has_led, "a new leader", 120, pause=0.2)
    print(f"new leader after {time.monotonic() - killed:.0f} s", flush=True)
    eventually(
        lambda: all("status" in each for each in listed(FEDERATIONS, f"batch={count}")), "statuses", 300, pause=1
    )
    print(f"new federations served after {time.monotonic() - killed:.0f} s, {memory(standby)}")
    writes = server.writes(SECRETS)
    print(f"Secrets written twice: {sum(times > 1 for times in writes.values())} of {len(writes)}", flush=True)


def measure(count: int, folder: Path) -> None:
    with running_control_plane(folder) as server:
        install(server)
        existing = len(server.request("GET", FEDERATIONS)["items"])
        count = max(count, existing)
        print(f"  creating {count - existing} federations", flush=True)
        for number in range(existing, count):
            create(server, number)
        with replica(server, "default", folder) as one, replica(server, "default", folder) as two:
            eventually(lambda: one.has_led() or two.has_led(), "a leader", 120)
            leader, standby = (one, two) if one.has_led() else (two, one)
            wait_until_idle(leader, count)
            measure_idle_minute(server, {"leader": leader, "standby": standby})
            measure_takeover(server, leader, standby, count)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--federations", type=int, default=1000)
    parser.add_argument(
        "--state", type=Path, metavar="FOLDER", help="keep the cluster there, and reuse its federations"
    )
    arguments = parser.parse_args()
    with TemporaryDirectory() as temporary:
        state = (arguments.state or Path(temporary)).resolve()
        state.mkdir(parents=True, exist_ok=True)
        measure(arguments.federations, state)
