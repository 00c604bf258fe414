"""A team member with only the role edit works in a new namespace that has a company's rules."""

import json
from pathlib import Path

import pytest
import yaml
from click.testing import CliRunner
from safetensors.numpy import load_file

from metisfl_cli.main import main

ROWS = 450
LEARNER = """
import numpy as np
from metisfl_learner import Evaluation, Learner, TrainingResult

PATH = "/common/rows.txt"

class Mean(Learner):
    def __init__(self, context):
        super().__init__(context)
        place = context.partition_of(PATH)
        self.rows = np.loadtxt(PATH)[place.index :: place.count]
        self.train_examples = self.test_examples = len(self.rows)

    def initial_weights(self):
        return {"w": np.zeros(500_000, np.float32)}

    def train(self, weights, task):
        return TrainingResult({"w": weights["w"] + float(self.rows.mean())}, examples=len(self.rows))

    def evaluate(self, weights):
        return Evaluation(len(self.rows), {"w": float(weights["w"][0])})
"""
RESOURCES = {"requests": {"cpu": "50m", "memory": "128Mi"}, "limits": {"cpu": "2", "memory": "1Gi"}}


def metisfl(*arguments):
    result = CliRunner().invoke(main, arguments)
    assert result.exit_code == 0, result.output
    return result.stdout


@pytest.fixture
def team(restricted_lab, tmp_path, monkeypatch):
    """The namespace, with a quota on limits and a policy that denies all traffic. Commands run as the member."""
    lab = restricted_lab

    def kubectl(*arguments):
        return lab.kubectl(*arguments, "-n", lab.namespace)

    kubectl("create", "quota", "team", "--hard=limits.cpu=16,limits.memory=16Gi,requests.cpu=4,requests.memory=8Gi")
    kubectl("wait", "quota/team", "--for=jsonpath={.status.used}", "--timeout=50s")
    deny = {"metadata": {"name": "deny"}, "spec": {"podSelector": {}, "policyTypes": ["Ingress", "Egress"]}}
    lab.apply({"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", **deny})
    kubectl("create", "serviceaccount", "member")
    kubectl("create", "rolebinding", "member", "--clusterrole=edit", f"--serviceaccount={lab.namespace}:member")

    settings = yaml.safe_load(kubectl("config", "view", "--minify", "--flatten", "--raw"))
    settings["users"][0]["user"] = {"token": kubectl("create", "token", "member").strip()}
    settings["contexts"][0]["context"]["namespace"] = lab.namespace
    (tmp_path / "kubeconfig").write_text(yaml.safe_dump(settings))
    monkeypatch.setenv("KUBECONFIG", str(tmp_path / "kubeconfig"))
    monkeypatch.chdir(tmp_path)
    return lab


def group(name):
    """Each group mounts the common claim, and a ConfigMap of its own."""
    volumes = [
        {"name": "common", "persistentVolumeClaim": {"claimName": "common"}},
        {"name": "settings", "configMap": {"name": name, "optional": True}},
    ]
    mounts = [{"name": volume["name"], "mountPath": f"/{volume['name']}"} for volume in volumes]
    return {"name": name, "volumes": volumes, "volumeMounts": mounts, "resources": RESOURCES}


def submit(name, rounds, **controller):
    spec = {
        "learner": {"entrypoint": "mean:Mean"},
        "controller": {"resources": RESOURCES, **controller},
        "termination": {"maxRounds": rounds},
        "learnerGroups": [group("a"), group("b")],
    }
    document = {"apiVersion": "metisfl.dev/v1alpha1", "kind": "Federation", "metadata": {"name": name}, "spec": spec}
    Path("project").mkdir(exist_ok=True)
    Path("project", "mean.py").write_text(LEARNER)
    Path("project", "federation.yaml").write_text(json.dumps(document))
    metisfl("submit", "project")


def test_a_member_puts_data_trains_exports_and_restores(team, operator):
    Path("rows.txt").write_text("\n".join(map(str, range(ROWS))))
    metisfl("data", "put", "rows.txt", "--claim", "common", "--create", "1Gi")
    submit("first", rounds=1)
    team.until_complete("first", 300)
    assert [site["examples"] for site in json.loads(metisfl("status", "first", "--sites", "--json"))] == [ROWS / 2] * 2
    assert "first--learners-to-dns" in team.kubectl("get", "networkpolicies", "-n", team.namespace)

    metisfl("export", "first")
    metisfl("restore", "first.tar")
    submit("second", rounds=2, storage={"existingClaim": "first-restored"})
    team.until_complete("second", 300)
    assert team.rounds("second")[0].ended_at == team.rounds("first")[0].ended_at
    metisfl("model", "get", "second", "-o", "model.safetensors")
    assert (load_file("model.safetensors")["w"] == 2 * sum(range(ROWS)) / ROWS).all()

    pulls = json.loads(team.kubectl("get", "events", "-n", team.namespace, "--field-selector=reason=Pulled", "-ojson"))
    messages = {event["involvedObject"]["fieldPath"]: event["message"] for event in pulls["items"]}
    assert operator.values["images"]["controller"] in messages["spec.containers{put}"]
    assert "metisfl-command" not in metisfl("status")
