"""A site notices weaker limits in its settings."""

import pytest
from pydantic import BaseModel

from metisfl.sites.policy import PolicySpec
from metisfl_site.offers import weakening
from metisfl_site.offers.journal import Event
from metisfl_site.offers.serving.notices import notice
from metisfl_site.offers.settings import Dataset
from tests.unit.offers.staged import SITE

# In each pair, the first policy is the stricter one.
PAIRS = [
    ({"entrypoints": ["a:A"]}, {"entrypoints": ["a:A", "b:B"]}),
    ({"entrypoints": []}, {}),
    ({"metrics": ["loss"]}, {}),
    ({"parameters": {}}, {}),
    ({"parameters": {"a": ["1"]}}, {"parameters": {"a": ["*"]}}),
    ({"parameters": {"a": ["1"]}}, {"parameters": {"a": ["1"], "b": ["1"]}}),
    ({"minExamples": 50}, {"minExamples": 49}),
    ({"minBatchSize": 1}, {}),
    ({"maxTrainings": 0}, {}),
    ({"maxSums": 9}, {"maxSums": 10}),
    ({}, {"analyses": ["Cox"]}),
    ({}, {"expressions": True}),
    ({}, {"maskedVotes": True}),
    ({}, {"modelStatistics": True}),
    ({}, {"intervals": True}),
    ({}, {"fineScores": True}),
    ({}, {"subgroups": True}),
    ({}, {"gradientSteps": True}),
    ({}, {"sentValues": ["a"]}),
    ({"receivedValues": ["a"]}, {"receivedValues": ["a", "b"]}),
    ({}, {"regressionDetails": "Masked"}),
    ({"regressionDetails": "Masked"}, {"regressionDetails": "Always"}),
    ({"rowSets": "Distinct"}, {"rowSets": "Warn"}),
    ({}, {"rowSets": "Warn"}),
    ({}, {"rowSetExceptions": ["a/4f1c09aa27d3"]}),
    ({"minTimeStep": "10"}, {"minTimeStep": "9"}),
    ({}, {"showOwnSums": True}),
    ({"merge": False}, {}),
    ({"table": {"columns": []}}, {}),
    ({"table": {"person": "id"}}, {"table": {}}),
    ({"table": {"minCount": 20}}, {}),
    ({"table": {"maxColumns": 20}}, {"table": {"maxColumns": 21}}),
    ({"table": {"maxValues": 20}}, {}),
    ({"table": {}}, {"table": {"otherValues": True}}),
    ({"table": {}}, {"table": {"splitByTime": True}}),
    ({"table": {}}, {"table": {"texts": True}}),
    ({"table": {"minTexts": 3}}, {"table": {"minTexts": 2}}),
    ({"table": {}}, {"table": {"minTexts": 1}}),
    ({"table": {}}, {"table": {"fineTuning": True}}),
    ({}, {"languageModels": True}),
    ({}, {"unrelatedTexts": True}),
    ({"table": {}}, {"table": {"reportUnits": True}}),
    ({"secureAggregation": {}}, {}),
    ({"secureAggregation": {"requireAttestations": True}}, {"secureAggregation": {}}),
    ({"differentialPrivacy": {"maxEpsilon": "9"}}, {"differentialPrivacy": {"maxEpsilon": "10"}}),
    ({"differentialPrivacy": {"maxEpsilon": "9", "unit": "Person"}}, {"differentialPrivacy": {"maxEpsilon": "9"}}),
    ({"differentialPrivacy": {"maxEpsilon": "9"}}, {}),
    ({"differentialPrivacy": {"maxEpsilon": "9", "sharedNoise": {}}}, {}),
    *(
        tuple({"differentialPrivacy": {"maxEpsilon": "9", "sharedNoise": each}} for each in (strict, {}))
        for strict in (None, {"minColluders": 2})
    ),
]


@pytest.mark.parametrize(("strict", "weak"), PAIRS, ids=str)
def test_only_the_change_to_the_weaker_policy_is_reported(strict, weak):
    strict, weak = (Dataset(policy=each).model_dump(mode="json", by_alias=True) for each in (strict, weak))
    assert list(weakening.weaker(strict, weak))
    assert not list(weakening.weaker(weak, strict))


def test_each_field_of_a_policy_has_a_rule():
    def paths(model, prefix):
        for field in model.model_fields.values():
            kinds = getattr(field.annotation, "__args__", ())
            inner = [kind for kind in kinds if isinstance(kind, type) and issubclass(kind, BaseModel)]
            yield from paths(inner[0], f"{prefix}{field.alias}.") if inner else [prefix + field.alias]

    assert set(paths(PolicySpec, "policy.")) == {path for path in weakening.RULES if path.startswith("policy.")}


def change(stage, **fields):
    stage.edit(SITE, lambda spec: spec["datasets"]["values"].update(fields))


def recorded(stage):
    stage.settle()
    return [entry.text for entry in stage.folder.entries() if entry.kind is Event.WEAKENED]


@pytest.mark.parametrize("restarts", [False, True])
def test_weaker_limits_are_recorded_each_time_and_reported(staged, restarts):
    stage = staged()
    text = "the limits of data set values are weaker than before: "
    text += "policy.minExamples was 50 and is not set; shareSums was false and is true"
    for count in range(2):
        change(stage, policy={"minExamples": 50}, shareSums=False)
        assert recorded(stage) == [text] * count
        change(stage, policy={}, shareSums=True)
        if restarts:
            stage.restart()
        assert recorded(stage) == [text] * (count + 1)
    assert text in stage.command("report")
    stage.command("report", "--html", stage.root / "report.html")
    assert text in (stage.root / "report.html").read_text()
    assert notice(SITE, stage.folder.entries()[-1], [])["event"] == "weakened"


def test_a_weaker_rule_than_the_default_for_expressions_is_reported(staged):
    stage = staged()
    change(stage, policy={"expressions": True, "rowSets": "Distinct"})
    before = recorded(stage)
    change(stage, policy={"expressions": True})
    assert recorded(stage) == before
    change(stage, policy={"expressions": True, "rowSets": "Warn"})
    assert 'policy.rowSets was "Distinct" and is "Warn"' in recorded(stage)[-1]


def test_limits_follow_the_data_to_another_name(staged):
    stage, datasets = staged(), {}
    change(stage, policy={"maxTrainings": 5})
    stage.settle()
    stage.edit(SITE, lambda spec: datasets.update(spec.pop("datasets")))
    assert not recorded(stage)
    stage.edit(SITE, lambda spec: spec.update(datasets={"other": datasets["values"]}))
    (text,) = recorded(stage)
    assert text.endswith('compared with values, record was "values" and is "other"')


def test_a_new_section_without_a_rule_is_reported():
    assert list(weakening.weaker({"later": None}, {"later": {"allows": 1}})) == ["later.allows has changed"]
    assert not list(weakening.weaker({}, {"later": {"allows": 1}}))


@pytest.mark.parametrize("parameter", ["data", "database"])
def test_limits_are_remembered_when_a_data_set_gets_other_data(staged, parameter):
    stage = staged()
    for data in ("first", "second"):
        change(stage, parameters={parameter: data}, policy={"minExamples": 50})
        assert not recorded(stage)
    stage.edit(SITE, lambda spec: spec["datasets"].update(other={"parameters": {parameter: "first"}}))
    (text,) = recorded(stage)
    assert text.endswith("policy.minExamples was 50 and is not set")


def test_no_learner_gets_weaker_limits_before_they_are_recorded(staged):
    stage = staged()
    change(stage, policy={"minExamples": 50})
    stage.accept(stage.receive("study"))
    stage.settle()
    assert stage.learning()
    stage.is_full = True
    change(stage, policy={})
    assert not recorded(stage)
    assert not stage.learning()
    stage.is_full = False
    assert recorded(stage)
