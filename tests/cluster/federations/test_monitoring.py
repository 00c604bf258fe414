"""A plain Prometheus with the manual's scrape configuration finds the operator and a controller."""

import json
import re
import shutil
import subprocess
import time
from pathlib import Path

import pytest
import yaml

from tests.support.prometheus import running

ROOT = Path(__file__).resolve().parents[3]
CHART_FILES = ROOT / "charts" / "metisfl" / "files"


def prometheus_with_discovery(folder):
    """Install the build of conda-forge, because Debian's cannot discover pods."""
    installer = next(filter(None, map(shutil.which, ("micromamba", "mamba", "conda"))))
    create = [installer, "create", "--yes", "--quiet", "--prefix", folder, "--channel", "conda-forge", "prometheus"]
    subprocess.run(create, check=True, timeout=300)
    return folder / "bin" / "prometheus"


@pytest.mark.slow
def test_a_plain_prometheus_has_what_the_dashboard_and_the_alerts_need(cluster, tiny, tmp_path):
    if not cluster.is_ours:
        pytest.skip("Prometheus runs on this machine, which only reaches the pods of hack/cluster")
    configuration = yaml.safe_load((ROOT / "examples" / "monitoring" / "prometheus.yaml").read_text())
    (job,) = configuration["scrape_configs"]
    job["scrape_interval"] = "2s"
    job["kubernetes_sd_configs"][0]["kubeconfig_file"] = str(cluster.kubeconfig)
    configuration["rule_files"] = [str(CHART_FILES / "alerts.yaml")]

    lab = tiny.lab
    tiny.code("scraped")
    tiny.start("scraped", {"replicas": 1}, seconds=1, termination={"maxRounds": 10_000})
    with running(tmp_path, configuration, prometheus_with_discovery(tmp_path / "conda")) as prometheus:

        def labels_of(query):
            return [series["metric"] for series in lab.until(query, lambda: prometheus.query(query, time.time()), 240)]

        (controller,) = labels_of(f'metisfl_round{{namespace="{lab.namespace}", federation="scraped"}} > 1')
        assert controller["pod"] == "scraped-controller-0"
        assert labels_of("metisfl_operator_leader == 1")[0]["namespace"] == "metisfl-system"
        targets = labels_of(f'up{{namespace="{lab.namespace}", pod=~"scraped-.*"}}')
        assert {target["pod"] for target in targets} == {"scraped-controller-0"}

        # The dashboard offers the federation in its list.
        variables = json.loads((CHART_FILES / "dashboards" / "metisfl-federation.json").read_text())["templating"]
        (query,) = (each["query"]["query"] for each in variables["list"] if each["name"] == "federation")
        query = re.fullmatch(r"query_result\((.*)\)", query)[1].replace("$namespace", lab.namespace)
        query = query.replace("$__range", "5m")
        lab.until("the dashboard lists it", lambda: {"federation": "scraped"} in labels_of(query))
    lab.discard("scraped")
