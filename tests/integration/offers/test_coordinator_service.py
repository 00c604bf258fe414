"""The coordinator's service with real controllers and sites."""

import json
import os
import shutil
import sqlite3
import subprocess
from contextlib import ExitStack, closing

import numpy as np
import pandas as pd
import pytest
from safetensors.numpy import load_file

from metisfl_site.confinement.probe import probe
from tests.support.consortium import LEARNER
from tests.support.standing_coordinator import NEEDS_LINUX, ServedConsortium
from tests.support.waiting import HANG_SECONDS, eventually

pytestmark = pytest.mark.skipif(**NEEDS_LINUX)

SITES = ["site-a", "site-b", "site-c"]


def mean_of(group, study):
    return load_file(group.folder.study(study).run.model)["mean"][0]


def callers(group, study):
    with closing(sqlite3.connect(group.folder.study(study).run.history)) as database:
        rows = database.execute("SELECT learner, peer FROM audit WHERE action = 'Joined'")
        return {(learner, peer.split(":")[1]) for learner, peer in rows}


def test_a_study_waits_remembers_a_decline_through_a_kill_and_ends_without_that_site(tmp_path):
    with closing(ServedConsortium(tmp_path, SITES)) as group:
        group.serve_coordinator()
        started = group.start_study("one", selection={})
        for site in SITES:
            group.serve(site)
        group.approve("site-a", "one", group.digest("site-a", started))
        group.study("site-b", "one")
        group.site("site-b", "decline", "one")
        group.until_event("declined", "one", "site-b")
        group.until_event("waiting", "one", "site-c")
        group.until(
            lambda: "waited for 1 other site since" in group.site("site-a", "list"), "the steward sees the wait"
        )
        assert "warning" not in group.site("site-b", "report")
        group.until_state("site-b", "one", "declined")
        group.serving["site-b"].kill()

        group.kill_coordinator()
        group.serve_coordinator()
        group.until(lambda: "waiting  for site-c since" in group.coordinator("list"), "the study waits again")
        assert "site-b has declined" in group.coordinator("list")
        assert "site-b-0 has declined" in group.metisfl("status", group.folder.studies / "one")
        group.approve("site-c", "one", group.digest("site-c", started))
        group.until_event("ended", "one", None)

        assert mean_of(group, "one") == pytest.approx((8 + 24) / 2 * (1 - 1 / 8))
        assert group.events().count(("declined", "one", "site-b")) == 1
        assert {kind for kind, *_ in group.events()} <= {"waiting", "declined", "ended", "problem", "resolved"}
        assert "one    complete" in group.coordinator("list")
        assert "nothing to resume" in group.start_study("one", selection={}, status=1)


class Network:
    """The coordinator and each site in namespaces of their own. A site's firewall allows one address and port."""

    ADDRESS = "10.77.0.1"

    def __init__(self, stack, root):
        self.stack, self.hosts = stack, root / "hosts"
        self.hosts.write_text(f"127.0.0.1 localhost\n{self.ADDRESS} fl.example.org\n")
        _, self.coordinator = self.machine()
        self.run(self.coordinator, f"ip address add {self.ADDRESS}/32 dev lo")

    def machine(self):
        """Returns the process that holds the namespaces, and the prefix of commands in them."""
        script = f"mount --bind {self.hosts} /etc/hosts && ip link set lo up && echo ready && exec cat"
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        holder = self.stack.enter_context(
            subprocess.Popen(["unshare", "--net", "--mount", "sh", "-c", script], **pipes)
        )
        assert holder.stdout.readline() == b"ready\n"
        return holder.pid, ["nsenter", f"--target={holder.pid}", "--net", "--mount", "--wd=.", "env", "no_proxy=*"]

    def site(self, number):
        pid, prefix = self.machine()
        self.run(
            self.coordinator,
            f"ip link add site{number} type veth peer name uplink netns {pid}",
            f"ip address add 10.77.{number}.1/24 dev site{number}",
            f"ip link set site{number} up",
        )
        self.run(
            prefix,
            f"ip address add 10.77.{number}.2/24 dev uplink",
            "ip link set uplink up",
            f"ip route add default via 10.77.{number}.1",
            f"iptables -A OUTPUT -p tcp -d {self.ADDRESS} --dport 443 -j ACCEPT",
            "iptables -P OUTPUT DROP",
        )
        return prefix

    def run(self, prefix, *lines):
        return subprocess.check_output([*prefix, "sh", "-ec", "\n".join(lines)], text=True, timeout=HANG_SECONDS)


@pytest.mark.slow
@pytest.mark.skipif(os.geteuid() != 0 or not shutil.which("iptables"), reason="the firewalls need root and iptables")
def test_confined_sites_behind_firewalls_run_two_studies_through_a_killed_service(tmp_path):
    from statsmodels.formula.api import logit

    numbers = np.random.default_rng(1)
    rows = pd.DataFrame({"site": np.repeat(SITES, 200), "age": numbers.normal(60, 9, 600).round(1)})
    rows["ill"] = (numbers.random(600) < 1 / (1 + np.exp((60 - rows["age"]) / 10))).astype(int)
    analysis = {
        "learner": {"dataset": "rows"},
        "table": {"columns": [{"name": "age"}, {"name": "ill"}]},
        "analyses": [{"name": "odds", "type": "Glm", "family": "Binomial", "outcome": "ill", "terms": ["age"]}],
        "termination": {},
    }

    with ExitStack() as stack:
        network = Network(stack, tmp_path)
        group = stack.enter_context(closing(ServedConsortium(tmp_path, SITES, "fl.example.org:443")))
        # A confined learner sees neither the test's files nor its variables.
        code = LEARNER.replace('Path(os.environ["IMPORTS"]).open("a").write(f"{__file__}\\n")', "")
        code = code.replace('Path(os.environ["HOLD"]).exists()', f'Path("{tmp_path}/shared/hold").exists()')
        (group.project / "learner.py").write_text(code)
        (tmp_path / "shared").mkdir()
        (hold := tmp_path / "shared" / "hold").touch()
        group.prefix["coordinator"] = network.coordinator
        for number, site in enumerate(SITES, 1):
            group.prefix[site] = network.site(number)
            rows[rows["site"] == site].to_csv(tmp_path / f"{site}.csv", index=False)

            def confine(spec, site=site):
                spec.update(confinement="Required", acceptedGaps=sorted(map(str, probe().gaps)))
                spec["datasets"]["values"]["readable"] = [str(hold.parent)]
                spec["datasets"]["rows"] = {
                    "parameters": {"data": f"{tmp_path / site}.csv"},
                    "policy": {"analyses": ["Glm"]},
                }

            group.edit(site, confine)
            group.serve(site)

        group.serve_coordinator()
        group.approve_everywhere("training", group.start_study("training"))
        started = group.start_study("analysis", **analysis)
        for site in SITES[:2]:
            group.approve(site, "analysis", group.digest(site, started))
        for site in SITES:
            group.until(lambda site=site: len(group.ledger(site, "training", "training")) == 2, "round 2 has begun")
        group.until(lambda: list(group.folder.study("analysis").attendance().awaited) == SITES[2:], "two have joined")

        group.kill_coordinator()
        eventually(lambda: not network.run(network.coordinator, "ss -Hltn"), "no controller is left")
        group.serve_coordinator()
        group.approve("site-c", "analysis", group.digest("site-c", started))
        hold.unlink()
        for study in ("training", "analysis"):
            group.until_event("ended", study, None)

        assert mean_of(group, "training") == pytest.approx(16 * (1 - 1 / 8))
        group.metisfl("results", group.folder.studies / "analysis", "-o", tmp_path / "tables")
        odds = pd.read_csv(tmp_path / "tables" / "odds.csv").set_index("name")["estimate"]
        assert odds["age"] == pytest.approx(logit("ill ~ age", rows).fit(disp=False).params["age"], abs=1e-6)
        for study in ("training", "analysis"):
            assert json.loads(group.folder.study(study).run.summary.read_text())["warnings"] == []
            assert callers(group, study) == {(f"{site}-0", f"10.77.{n}.2") for n, site in enumerate(SITES, 1)}
        for site in SITES:
            assert "studies are confined" in (tmp_path / f"{site}.log").read_text()
            assert "policy DROP 0 packets" in network.run(group.prefix[site], "iptables -nvL OUTPUT")
