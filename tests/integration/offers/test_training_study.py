"""Five confined sites train a generated project with masked metrics, and one of them is away for a while."""

import json
import runpy
import sqlite3
from contextlib import closing
from types import SimpleNamespace

import numpy as np
import pandas as pd
import pytest
import yaml

from metisfl.sites.ledger import file_of, read_ledger
from metisfl_site.confinement.probe import probe
from tests.support.standing_coordinator import NEEDS_LINUX, ServedConsortium

pytestmark = [pytest.mark.slow, pytest.mark.skipif(**NEEDS_LINUX)]

SITES = [f"site-{letter}" for letter in "abcde"]
POLICY = {"metrics": [], "maskedMetrics": ["loss", "auc"], "secureAggregation": {}, "gradientSteps": True}
ROUNDS = 14

OBSERVED = """
import time
from pathlib import Path

import numpy as np
from learner import MyLearner


class Observed(MyLearner):
    def __init__(self, context):
        super().__init__(context)
        table = context.table(context.parameters["data"], held_out=0.2, divide=True)
        np.savez("held-out.npz", x=table.test.x, y=table.test.y, features=table.features, classes=table.classes)

    def train_without_copy(self, weights, task):
        while Path("HOLDS", str(task.round)).exists():
            task.report(0.0)
            time.sleep(0.05)
        return super().train_without_copy(weights, task)
"""


def train(group, holds):
    """Run the study. The last site pauses in round 3, and is back in round 8."""
    (group.project / "risk" / "observed.py").write_text(OBSERVED.replace("HOLDS", str(holds)))
    file = group.project / "risk" / "federation.yaml"
    spec = yaml.safe_load(file.read_text())["spec"]
    document = group.federation(
        "risk",
        **{name: spec[name] for name in ("table", "training", "evaluation")},
        learner={"entrypoint": "observed:Observed", "dataset": "rows"},
        privacy={"secureAggregation": {"metrics": "Masked"}},
        protocol={"synchronous": {"quorumPercent": 80}},
        selection={},
        termination={"maxRounds": ROUNDS},
        controller={"keepVersions": ROUNDS + 1},
    )
    file.write_text(yaml.safe_dump(document))
    for number in ("3", "8"):
        (holds / number).touch()
    group.serve_coordinator()
    group.approve_everywhere("risk", group.coordinator("start", "risk"))

    def has_evaluated(version):
        return any(int(entry.get("modelVersion", 0)) == version for entry in sent(group, SITES[0], "evaluation"))

    log = group.folder.studies / "risk" / "logs" / "controller.log"
    group.until(lambda: 2 in stored_metrics(group).get("loss", {}), "version 2 has its total")
    group.site(SITES[-1], "pause", "risk")
    group.until(lambda: sent(group, SITES[-1], "leave"), "the site has paused")
    (holds / "3").unlink()
    group.until(lambda: has_evaluated(7), "round 8 has begun")
    earlier = log.read_text().count("ready")
    group.site(SITES[-1], "resume", "risk")
    group.until(lambda: log.read_text().count("ready") > earlier, "the site is back")
    (holds / "8").unlink()
    group.until_event("ended", "risk", None)


def sent(group, site, kind):
    return [entry for entry in read_ledger(file_of(group.place(site, "risk") / "state")) if entry["kind"] == kind]


def stored_metrics(group):
    metrics = {}
    with closing(sqlite3.connect(group.folder.study("risk").run.history)) as history:
        for name, version, value in history.execute("SELECT name, version, value FROM evaluations"):
            metrics.setdefault(name, {})[version] = value
        for table in ("learner_evaluations", "participants"):
            assert {row[0] for row in history.execute(f"SELECT metrics FROM {table}")} <= {"{}"}
    return metrics


def plain_scores(group, version, sites):
    """Return the loss and the AUC of a stored version on these sites' held-out rows in one table."""
    import torch
    from safetensors.torch import load_file
    from sklearn.metrics import log_loss, roc_auc_score

    parts = []
    for site in sites:
        with np.load(group.place(site, "risk") / "work" / "held-out.npz") as arrays:
            parts.append(dict(arrays))
    x, y = (np.concatenate([part[name] for part in parts]) for name in "xy")
    table = SimpleNamespace(features=list(parts[0]["features"]), classes=list(parts[0]["classes"]))
    model = runpy.run_path(group.project / "risk" / "learner.py")["build_model"](table).eval()
    model.load_state_dict(load_file(group.folder.study("risk").run.versions / f"v{version:06d}.safetensors"))
    risks = model(torch.from_numpy(x)).detach().double().softmax(1)[:, 1].numpy()
    return log_loss(y, risks), roc_auc_score(y, risks)


def test_the_totals_and_the_result_equal_those_of_a_plain_loop(tmp_path):
    numbers = np.random.default_rng(1)
    (holds := tmp_path / "holds").mkdir()
    with closing(ServedConsortium(tmp_path, SITES)) as group:
        for number, site in enumerate(SITES):
            rows = pd.DataFrame(numbers.normal(size=(150 + 40 * number, 8)).round(2), columns=list("abcdefgh"))
            rows["ill"] = np.where(rows["a"] - rows["b"] > numbers.logistic(size=len(rows)), "yes", "no")
            rows.to_csv(data := tmp_path / f"{site}.csv", index=False)
            settings = {
                "confinement": "Required",
                "acceptedGaps": sorted(map(str, probe().gaps)),
                "datasets": {"rows": {"parameters": {"data": str(data)}, "policy": POLICY, "readable": [str(holds)]}},
            }
            group.edit(site, lambda spec, settings=settings: spec.update(settings))
            group.serve(site)
        group.metisfl("new", "risk", "--data", data, "--target", "ill")
        train(group, holds)

    metrics = stored_metrics(group)
    of_all = {version: plain_scores(group, version, SITES) for version in (0, 1, 2, *range(8, ROUNDS + 1))}
    assert metrics["loss"] == pytest.approx({version: loss for version, (loss, _) in of_all.items()})
    # The scores of an untrained model lie in a few bins.
    assert metrics["auc"] == pytest.approx({version: auc for version, (_, auc) in of_all.items()}, abs=0.005)
    summary = json.loads(group.folder.study("risk").run.summary.read_text())
    assert summary["document"]["best"]["version"] == min(of_all, key=of_all.get)
    for site in SITES:
        for entry in (*sent(group, site, "evaluation"), *sent(group, site, "update")):
            assert {"metrics", "metricsForMeans", "sums"}.isdisjoint({*entry, *entry.get("evaluation", ())})
