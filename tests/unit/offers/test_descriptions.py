"""A site's description, as its steward writes it and as the coordinator uses it."""

import json
import shutil

import pytest
import yaml

from metisfl_site.offers.description import read_descriptions
from tests.unit.offers.staged import SITE


@pytest.mark.extended
def test_a_folder_of_images_is_described_without_a_remark_and_counts_beside_an_old_public_file(staged):
    stage = staged()
    (image := stage.root / "scans" / "healthy" / "1.png").parent.mkdir(parents=True)
    image.write_bytes(b"\x89PNG")
    stage.edit(SITE, lambda spec: spec.update(datasets={"scans": {"parameters": {"data": str(stage.root / "scans")}}}))
    assert "Parquet" not in stage.command("describe")

    stage.prepare("one", learner={"entrypoint": "learner:Mean", "dataset": "scans"})
    assert "lists no data set scans" in stage.send("one")
    shutil.copy(stage.root / SITE / f"{SITE}.description.yaml", stage.root / "cards")
    assert "lists no data set" not in stage.send("one")


@pytest.mark.parametrize(
    ("own", "policy", "advice"),
    [
        ({}, {}, {"languageModels", "parameter person"}),
        ({}, {"languageModels": True, "table": {"person": "patient"}}, {"parameter person"}),
        ({"person": "patient"}, {"languageModels": True}, set()),
        ({}, {"languageModels": True, "unrelatedTexts": True}, set()),
    ],
)
def test_conversations_get_advice_that_applies_to_them_and_no_columns(staged, own, policy, advice):
    stage = staged()
    records = ({"patient": n, "prompt": f"Is it {n}?", "completion": ("Surely", "Never")[n % 2]} for n in range(60))
    (file := stage.root / "chats.jsonl").write_text("\n".join(map(json.dumps, records)))
    dataset = {"parameters": {"data": str(file), **own}, "policy": policy}
    stage.edit(SITE, lambda spec: spec.update(datasets={"chats": dataset}))

    told = stage.command("describe")
    assert {words for words in ("languageModels", "parameter person", "table.person") if words in told} == advice
    assert "Surely" not in (stage.root / SITE / f"{SITE}.description.yaml").read_text()


def described(stage, release, policy=None):
    dataset = {"policy": policy or {}}
    spec = {"written": "2027-01-01T00:00:00Z", "datasets": {"values": dataset}, "modules": "numpy metisfl_learner"}
    spec["packages"] = {"metisfl-operator": release}
    head = {"apiVersion": "metisfl.dev/v1alpha1", "kind": "SiteDescription", "metadata": {"name": SITE}}
    return stage.root / "cards" / f"{SITE}.description.yaml", head | {"spec": spec}


def test_a_site_before_the_oldest_peer_gets_no_offer_and_is_told_what_to_install(staged):
    stage = staged()
    file, description = described(stage, "0.10.0")
    file.write_text(yaml.safe_dump(description))
    (stage.project / "study.yaml").write_text(yaml.safe_dump(stage.federation("one")))
    stage.prepare("one")
    refusal = f"{SITE} has release 0.10.0 of metisfl-operator, and needs 0.11.0 or later"
    assert refusal in stage.metisfl("check", "study.yaml", "--sites", file.parent, status=1)
    assert refusal in stage.send(stage.root / "one", status=1)
    assert stage.folder.names() == []

    file.write_text(yaml.safe_dump(described(stage, "0.11.0")[1]))
    stage.send("one")
    assert stage.folder.names() == ["one"]


def test_fields_of_a_later_release_are_ignored_in_a_description_but_not_in_the_sites_own_policy(staged):
    stage = staged()
    policy = {"maxLater": 1, "table": {"minCount": 7, "maxLater": 1}, "differentialPrivacy": {"maxEpsilon": 2.5}}
    file, description = described(stage, "9.0.0", policy)
    for part in (description, description["spec"], description["spec"]["datasets"]["values"]):
        part["later"] = 1
    file.write_text(yaml.safe_dump(description))
    read = read_descriptions(file.parent)[SITE].spec.datasets["values"].policy
    assert (read.table.min_count, read.differential_privacy.max_epsilon) == (7, "2.5")

    stage.edit(SITE, lambda spec: spec["datasets"]["values"].update(policy=policy))
    assert "maxLater" in stage.command("list", status=1)
