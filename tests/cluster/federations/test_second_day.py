"""What operators of a platform do after the first run: pipelines in pods, logs, deleted claims and restores."""

import json
from pathlib import Path
from typing import Any

import pytest
from helm_python import Config

from metisfl_driver.cluster.access import connect
from metisfl_driver.cluster.federations import identity

ROOT = Path(__file__).parents[3]
EXAMPLE = ROOT / "examples" / "monthly" / "cronjob.yaml"
TINY = '{entrypoint: "tiny:Tiny", sourceRef: {name: code}}'


def found(lab: Any, kind: str, name: str) -> dict[str, Any]:
    return json.loads(lab.kubectl("get", kind, name, "-n", lab.namespace, "-o", "json", "--ignore-not-found") or "{}")


@pytest.mark.slow
def test_a_job_continues_from_a_restored_federation_whose_logs_were_kept(tiny: Any, images: Any) -> None:
    """One story, because each federation takes half a minute to start."""
    lab, name = tiny.lab, "monthly-2020-01"
    tiny.code(name)
    tiny.start(name, {"storage": {}})
    assert tiny.until_ended(name, 2) == 2
    lab.until("its learner is gone", lambda: lab.pods(name) == [f"{name}-controller-0"])
    assert "[learner=a-0" in lab.metisfl("logs", name, "--learner", "a-0")

    root, claim = found(lab, "secret", f"{name}-ca")["data"], found(lab, "pvc", f"metisfl-state-{name}-a-0")
    original = lab.federation(name)["metadata"]["uid"]
    lab.kubectl("delete", "mfed", name, "-n", lab.namespace, "--cascade=orphan", timeout=120)
    lab.kill(f"{name}-controller-0")
    tiny.start(name, {"storage": {}})
    lab.until_complete(name)
    lab.edit(name, termination={"maxRounds": 3})
    assert tiny.until_ended(name, 3) == 3
    assert found(lab, "secret", f"{name}-ca")["data"] == root
    # Sites refuse an offer that names another UID than the controller does.
    assert identity(connect(None, lab.namespace), lab.federation(name)) == lab.controller(name).uid == original
    taken = found(lab, "pvc", claim["metadata"]["name"])["metadata"]
    assert taken["uid"] == claim["metadata"]["uid"]
    assert taken["ownerReferences"][0]["uid"] == lab.federation(name)["metadata"]["uid"]
    assert "NameConflict" not in [reason for _, reason, _ in lab.events(name)]

    # The example, with a learner that starts fast.
    code = json.dumps(Path(__file__).with_name("tiny.py").read_text())
    job = (
        EXAMPLE.read_text()
        .replace("localhost/metisfl-operator:dev", images["operator"])
        .replace('{entrypoint: "metisfl_learner.examples.digits:DigitsLearner"}', TINY)
        .replace("replicas: 2", "replicas: 1")
        .replace("{metric: loss, goal: Minimise}", "{metric: w, goal: Maximise}")
        .replace(
            "  retrain.py: |",
            f"    ---\n    {{kind: ConfigMap, metadata: {{name: code}}, data: {{tiny.py: {code}}}}}\n  retrain.py: |",
        )
    )
    lab.kubectl("apply", "-n", lab.namespace, "-f", "-", input=job)
    lab.kubectl("create", "job", "now", "--from=cronjob/monthly", "-n", lab.namespace)
    ended = lab.until("the Job ends", lambda: found(lab, "job", "now")["status"].get("conditions"), 300)
    printed = lab.kubectl("logs", "job/now", "-n", lab.namespace)
    assert "Complete" in str(ended) or "SuccessCriteriaMet" in str(ended), printed
    this_month = printed.split()[0]
    assert f"{this_month} starts from {name}" in printed
    assert float(lab.status(this_month)["metrics"][0]["value"]) == 3 + 5


@pytest.mark.parametrize("times", [1, pytest.param(20, marks=pytest.mark.slow)])
def test_a_deleted_claim_comes_back_with_its_owner(tiny: Any, times: int) -> None:
    """The operator and the StatefulSet race to create it again."""
    lab, claim, nowhere = tiny.lab, "metisfl-state-race-a-0", {"storage": {"storageClassName": "nowhere"}}
    tiny.code("race")
    tiny.start("race", nowhere, controller=nowhere)
    lab.until("the learner's pod exists", lambda: "race-a-0" in lab.pods("race"))
    uid = lab.federation("race")["metadata"]["uid"]

    seen: list[str] = []

    def new_claim_with_owner() -> str | None:
        meta = found(lab, "pvc", claim).get("metadata", {})
        owners = [each["uid"] for each in meta.get("ownerReferences", [])]
        return meta["uid"] if owners == [uid] and meta["uid"] not in seen else None

    seen.append(lab.until("the claim exists", new_claim_with_owner))
    for _ in range(times):
        # kubectl can mistake the new claim for the old one, and wait forever.
        lab.kubectl("delete", "pvc", claim, "-n", lab.namespace, "--wait=false")
        seen.append(lab.until("the new claim belongs to the federation", new_claim_with_owner, 60))
    assert "NameConflict" not in [reason for _, reason, _ in lab.events("race")]


def test_the_api_server_may_reach_controllers_and_the_operator(tiny: Any) -> None:
    """Without this rule, `metisfl model get` fails if the network enforces policies and the cluster has two nodes."""
    lab = tiny.lab
    tiny.code("open")
    tiny.start("open", {}, suspend=True)
    policy = lab.until("the policy exists", lambda: found(lab, "networkpolicy", "open-controller"))
    addresses = lab.kubectl("get", "endpoints", "kubernetes", "-n", "default", "-o", "jsonpath={..addresses[*].ip}")
    of_operator = json.loads(
        lab.kubectl("get", "networkpolicy", "metisfl-ingress", "-n", "metisfl-system", "-o", "json")
    )
    assert addresses
    for spec, port in ((policy["spec"], 8080), (of_operator["spec"], 8082)):
        (rule,) = (each for each in spec["ingress"] if each["ports"][0]["port"] == port)
        allowed = {peer["ipBlock"]["cidr"].partition("/")[0] for peer in rule["from"] if "ipBlock" in peer}
        assert allowed == set(addresses.split())


@pytest.mark.slow
def test_a_refusal_by_a_policy_is_not_blamed_on_the_code(tiny: Any, images: Any, tmp_path: Path) -> None:
    lab, bundle = tiny.lab, tmp_path / "bundle.yaml"
    tiny.code("refused")
    tiny.start("refused", {"external": True, "maxLearners": 1}, training={"batchSize": 1})
    lab.until("the controller serves", lambda: lab.condition("refused", "ControllerAvailable")[0] == "True")
    lab.metisfl("bundle", "refused", "--endpoint", f"refused-controller.{lab.namespace}.svc:50051", "-o", str(bundle))
    values = {
        "bundle": {"content": bundle.read_text()},
        "image": {"name": images["learner"]},
        "sourceConfigMap": "refused",
        "policy": {"minBatchSize": 16, "plainUpdates": True},
    }
    with Config(kubeconfig_path=lab.kubectl.kubeconfig, namespace=lab.namespace) as helm:
        helm.install(ROOT / "charts" / "metisfl-site", "clinic", values, namespace=lab.namespace)
    lab.until("the refusal is reported", lambda: "refused by the site's policy" in str(lab.status("refused")), 120)
    advice = lab.metisfl("describe", "refused").partition("What to do:")[2].partition("Conditions:")[0]
    assert "ask the site" in advice
    assert "code" not in advice
