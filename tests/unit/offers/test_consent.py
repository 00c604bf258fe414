"""What a site that takes offers allows by default, and how its refusals are foreseen."""

import re
import shutil

import pytest
import yaml

from metisfl.sites.policy import PolicySpec, TablePolicy
from metisfl.sites.study_terms import StudyTerms
from metisfl.spec import parse_federation
from metisfl_site.offers import review, weakening
from metisfl_site.offers.first_policy import POLICY, settings_text
from metisfl_site.offers.settings import Dataset, Site
from metisfl_site.offers.studies import Decider, State
from metisfl_site.offers.text.leaving import leaving
from tests.unit.offers.staged import SITE

POLICY_CONFLICTS = review.policy_conflicts
OPTION = "--allow-plain-updates"
PLAIN = {"privacy": {"secureAggregation": {"type": "None"}}}


@pytest.fixture
def stage(staged, monkeypatch):
    stage = staged(approval="KnownCode", maxRunning=5)
    monkeypatch.setattr(review, "policy_conflicts", POLICY_CONFLICTS)
    return stage


def set_dataset(stage, **fields):
    stage.edit(SITE, lambda spec: spec["datasets"]["values"].update(fields))


def command_of(stage, study):
    stage.settle()
    return stage.learning()[study.id].plan.command


def test_an_approval_in_person_is_a_consent_and_known_code_is_none(stage):
    one = stage.receive("one", **PLAIN)
    assert "by approving this study, you allow" in stage.command("show", "one")
    stage.accept(one)
    assert OPTION in command_of(stage, one)
    stage.command("pause", "one")
    stage.command("resume", "one")
    assert OPTION in command_of(stage, one)

    two = stage.receive("two", **PLAIN)
    stage.service.attend()
    assert stage.state(two) is State.WAITING

    set_dataset(stage, policy={"plainUpdates": True})
    stage.restart()
    stage.service.attend()
    assert OPTION not in command_of(stage, two)


@pytest.mark.parametrize(
    ("spec", "is_plain"),
    [({"topology": {"type": "Swarm"}}, True), ({"privacy": {"secureAggregation": {"type": "Ckks"}}}, False)],
)
def test_the_page_says_whether_an_encrypted_study_hides_the_statistics(spec, is_plain):
    study = {
        "learner": {"entrypoint": "learner:Mean", "dataset": "values"},
        "table": {"columns": [{"name": "age"}]},
        "termination": {"maxRounds": 2},
        "learnerGroups": [{"name": name, "external": True, "maxLearners": 1} for name in "abc"],
    }
    federation = parse_federation(
        {"apiVersion": "metisfl.dev/v1alpha1", "kind": "Federation", "metadata": {"name": "one"}, "spec": study | spec}
    )
    terms = StudyTerms.of(federation, "uid", federation.spec.learner_groups[0])
    rows = leaving(terms, Dataset(policy=PolicySpec()))
    statistics = next(index for index, row in enumerate(rows) if "histograms of the columns" in row)

    assert terms.is_readable == is_plain
    assert ("not masked" in rows[statistics]) == is_plain
    assert [index for index, row in enumerate(rows) if "by approving" in row] == ([statistics + 1] if is_plain else [])


def test_resuming_a_study_that_was_approved_automatically_is_no_consent(stage):
    one = stage.receive("one", **PLAIN)
    stage.folder.decide(one.key, "approve", one.offer.digest, Decider(automatic=True))
    stage.command("pause", "one")
    stage.command("resume", "one")
    assert OPTION not in command_of(stage, one)


@pytest.mark.parametrize(
    ("dataset", "spec", "field"),
    [
        ({"policy": {"plainUpdates": False}}, {}, "plainUpdates"),
        ({}, {"table": {"columns": [{"name": "age"}], "minCount": 1}}, "table.minCount"),
        (
            {"parameters": {}},
            {"learner": {"entrypoint": "learner:Mean", "dataset": "values", "parameters": {"data": "/etc/passwd"}}},
            "parameters",
        ),
    ],
)
def test_author_and_steward_are_told_the_same_refusal(stage, monkeypatch, dataset, spec, field):
    monkeypatch.setattr("metisfl_site.offers.description.read_in_child", lambda *_: "no table")
    set_dataset(stage, **dataset)
    stage.command("describe")
    shutil.copy(stage.root / SITE / f"{SITE}.description.yaml", stage.root / "cards")
    (stage.project / "one.yaml").write_text(yaml.safe_dump(stage.federation("one", **PLAIN, **spec)))
    checked = stage.metisfl("check", "one.yaml", "--sites", stage.root / "cards", status=1)
    reason = re.search(rf"policy ({field}: .*)", checked)[1]

    stage.prepare("one", **PLAIN, **spec)
    assert reason in stage.send("one")
    assert reason in stage.command("show", "one")
    assert reason in stage.command("approve", "one", stage.folder.study("one").offer.short_digest, status=1)


def test_the_first_policy_names_every_field_and_each_example_is_valid():
    uncommented = yaml.safe_load(re.sub(r"(?m)^( *)# (\w+: )", r"\1\2", POLICY))
    policy = PolicySpec.model_validate(uncommented)
    assert policy.model_fields_set == set(PolicySpec.model_fields)
    assert policy.table.model_fields_set == set(TablePolicy.model_fields)


@pytest.mark.parametrize("datasets", [{}, {"no": {"parameters": {"data": "/data/a: #b.csv"}}}])
def test_the_first_settings_can_be_read(stage, datasets):
    document = yaml.safe_load(stage.folder.settings_file.read_text())
    document["spec"]["datasets"] = datasets
    stage.folder.settings_file.write_text(settings_text(Site.model_validate(document)))
    assert "gradientSteps: true" in stage.folder.settings_file.read_text()
    read = stage.folder.settings().spec.datasets
    assert {name: {"parameters": dataset.parameters} for name, dataset in read.items()} == datasets
    assert all(dataset.policy.gradient_steps and not dataset.policy.plain_updates for dataset in read.values())


@pytest.mark.parametrize(
    ("old", "new", "is_weaker"),
    [
        ({"minCount": None}, {"minCount": 5}, True),
        ({"minCount": 0}, {"minCount": None}, False),
        ({"maxColumns": None}, {"maxColumns": 501}, True),
        ({"maxColumns": 501}, {"maxColumns": None}, False),
    ],
)
def test_a_limit_is_compared_with_its_floor(old, new, is_weaker):
    assert bool(list(weakening.weaker(old, new, "policy.table."))) == is_weaker
