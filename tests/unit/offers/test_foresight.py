"""What a steward and an author learn before a study is approved, and the limits on the size of a table."""

import html
import shutil

import pytest
import yaml

from metisfl.extensions import foresight
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.sites.policy import PolicySpec
from metisfl.spec.table import TableSpec
from metisfl_cli.offer_making import OfferedCode, OfferedFederation
from metisfl_coordinator.folder import CoordinatorFolder
from metisfl_driver.local.folder.origin import Origin, continuing_command
from metisfl_learner.privacy.rules import PolicyError, PolicyRules
from metisfl_site.offers import description, review
from metisfl_site.offers.serving.learners import JoinEnding
from metisfl_site.offers.settings import Dataset
from metisfl_site.offers.studies import State
from metisfl_site.offers.table_jobs.site_table import problems
from metisfl_site.offers.text import leaving, summary
from tests.unit.offers.samples import NOISE, federation, study
from tests.unit.offers.staged import SITE

pytestmark = pytest.mark.extended

POLICY_CONFLICTS = review.policy_conflicts
READ_IN_CHILD = review.read_in_child
CUSTOM = {"rule": "Custom", "custom": {"entrypoint": "rule:Rule"}}
RULE = """
from metisfl.extensions import Aggregation, Instruction

print("importing", end="")

class Rule(Aggregation):
    def instruct(self, learner):
        return Instruction(values={"rate": 0.5})

    def aggregate(self, model, updates):
        return model
"""
STEPS = {"training": {"gradientSteps": {"localRounds": 1}}}
NO_PERMISSION = "gradientSteps: the site cannot take the study's gradient steps: set gradientSteps: true"
TORCH_CLASSES = """
from metisfl_learner.adapters.torch import TorchLearner

class Plain(TorchLearner):
    pass

class OwnLoop(TorchLearner):
    def train(self, weights, task):
        return super().train(weights, task)
"""
STAGE = {"name": "stage", "type": "Category", "values": ["I", "II", "III"]}


def set_dataset(stage, **fields):
    stage.edit(SITE, lambda spec: spec["datasets"]["values"].update(fields))


def page_of(stage, name):
    stage.command("show", name, "--html", stage.root / "show.html")
    return html.unescape((stage.root / "show.html").read_text(encoding="utf-8"))


@pytest.mark.parametrize(
    ("policy", "dataset", "is_sent"),
    [
        ({}, {}, True),
        ({"metrics": list(leaving.METRICS)}, {}, True),
        ({"metrics": []}, {}, False),
        ({"metrics": ["auc"]}, {}, False),
        ({}, {"shareSums": False}, False),
    ],
)
def test_both_lists_say_whether_private_metrics_leave(policy, dataset, is_sent):
    terms, _ = study(privacy=NOISE)
    private = terms.differential_privacy.model_copy(update={"metrics": "Private"})
    terms = terms.model_validate(terms.model_dump() | {"differential_privacy": private.model_dump(warnings=False)})
    settings = Dataset.model_validate({"policy": policy, **dataset})
    assert (PolicyRules(settings.policy).allows_histogram(100) and settings.share_sums) == is_sent
    assert ("a histogram of predictions" in " ".join(leaving.leaving(terms, settings))) == is_sent
    assert ("Measures of how well" in " ".join(leaving.in_plain_words(terms, settings))) == is_sent
    assert terms.planned_evaluations == 1


def test_the_report_says_that_masked_metrics_are_masked(staged):
    stage = staged()
    groups = [{"name": SITE, "external": True, "maxLearners": 3}]
    privacy = {"secureAggregation": {"metrics": "Masked"}}
    stage.receive("one", privacy=privacy, learnerGroups=groups, selection={"minLearners": 3})
    stage.command("report", "--html", stage.root / "report.html")
    report = (stage.root / "report.html").read_text(encoding="utf-8")
    assert "They are masked, so the coordinator reads only totals" in report
    assert "not masked" not in report


def test_a_steward_sees_the_values_of_a_rule_and_cannot_approve_those_that_the_policy_lacks(staged, monkeypatch):
    stage = staged()
    monkeypatch.setattr(review, "policy_conflicts", POLICY_CONFLICTS)
    (stage.project / "rule.py").write_text(RULE)
    offered = stage.receive("one", aggregation=CUSTOM)
    shown = stage.command("show", "one")
    assert "gives the code the values 'rate' in round 1" in shown
    assert "may give each site another model" in shown
    assert "policy sentValues: it allows none" in shown
    refusal = stage.command("approve", "one", offered.offer.short_digest, status=1)
    assert "receivedValues: the federation's rule may not give the value 'rate'" in refusal

    set_dataset(stage, policy={"receivedValues": ["r*"], "sentValues": ["sums"]})
    assert "Consider" not in stage.command("show", "one")
    stage.accept(offered)


def test_a_steward_is_told_which_setting_of_the_site_has_stopped_a_study(staged):
    stage = staged()
    offered = stage.receive("one")
    stage.accept(offered)
    with pytest.raises(PolicyError) as refusal:
        PolicyRules(PolicySpec()).check_received_values([pb.Value(name="rate")])
    stage.settle()
    stage.learners.pop().ending = lambda: JoinEnding(State.REFUSED, str(refusal.value))
    stage.settle()
    advice = "change spec.datasets.values.policy.receivedValues in site.yaml, and run `metisfl site resume one`"
    assert advice in stage.command("show", "one")

    set_dataset(stage, policy={"receivedValues": ["rate"]})
    stage.command("resume", "one")
    stage.settle()
    assert stage.learning()
    assert "to allow this" not in stage.command("show", "one")


def test_a_study_of_the_coordinators_service_continues_with_its_own_command(tmp_path):
    study = CoordinatorFolder(tmp_path).study("one")
    for folder in (study.run.root, study.revision(1)):
        folder.mkdir(parents=True)
    Origin(directory=study.revision(1), project=study.revision(1)).save(study.run)
    assert continuing_command(study.run, "metisfl resume") == "metisfl resume"
    study.request_file.touch()
    assert continuing_command(study.run, "metisfl resume") == "metisfl coordinator start FILE"


def test_an_author_sees_which_site_would_refuse_the_values_of_a_rule(staged, monkeypatch):
    stage = staged()
    monkeypatch.setattr(description, "read_in_child", lambda *_: "no table")
    stage.command("describe")
    card = stage.root / "cards" / f"{SITE}.description.yaml"
    shutil.copy(stage.folder.root / card.name, card)
    (stage.project / "study.yaml").write_text(yaml.safe_dump(stage.federation("study", aggregation=CUSTOM)))

    def check(status):
        return stage.metisfl("check", "study.yaml", "--sites", card.parent, status=status)

    assert "not certain: the rule could not be asked which values it gives: entrypoint rule:Rule" in check(0)
    (stage.project / "rule.py").write_text(RULE)
    printed = check(1)
    assert "policy receivedValues: the federation's rule may not give the value 'rate'" in printed
    assert not (stage.project / "__pycache__").exists()


@pytest.mark.parametrize(
    ("entrypoint", "policy", "status", "told"),
    [
        ("classes:Plain", {"gradientSteps": True, "plainUpdates": True}, 0, f"{SITE}: no conflict found\n"),
        ("classes:OwnLoop", {"gradientSteps": True}, 1, "the class classes:OwnLoop cannot take the study's gradient"),
        ("lacking:Class", {"gradientSteps": True}, 0, "not certain: the class could not be asked whether it takes"),
        ("lacking:Class", {}, 1, f"policy {NO_PERMISSION}"),
    ],
)
def test_an_author_sees_what_rules_out_gradient_steps(staged, monkeypatch, entrypoint, policy, status, told):
    stage = staged()
    set_dataset(stage, policy=policy)
    monkeypatch.setattr(description, "read_in_child", lambda *_: "no table")
    stage.command("describe")
    card = stage.root / "cards" / f"{SITE}.description.yaml"
    shutil.copy(stage.folder.root / card.name, card)
    if entrypoint.startswith("classes"):
        (stage.project / "classes.py").write_text(TORCH_CLASSES)
    (stage.project / "lacking.py").write_text("")
    document = stage.federation("study", learner={"entrypoint": entrypoint, "dataset": "values"}, **STEPS)
    (stage.project / "study.yaml").write_text(yaml.safe_dump(document))
    assert told in stage.metisfl("check", "study.yaml", "--sites", card.parent, status=status)


def test_a_steward_sees_that_a_study_needs_gradient_steps_and_cannot_approve_it_without(staged, monkeypatch):
    stage = staged()
    monkeypatch.setattr(review, "policy_conflicts", POLICY_CONFLICTS)
    offer = stage.receive("one", **STEPS).offer
    assert NO_PERMISSION in stage.command("show", "one")
    assert NO_PERMISSION in stage.command("approve", "one", offer.short_digest, status=1)
    assert review.conflicts(stage.folder, stage.folder.settings(), offer, started=True) == []

    stage.receive("local", transport={"codec": "Float16"}, **STEPS)
    assert NO_PERMISSION not in stage.command("show", "local")
    set_dataset(stage, policy={"gradientSteps": True})
    stage.command("approve", "one", offer.short_digest)


@pytest.mark.parametrize(
    "rule",
    ["import a_missing_package", "class Rule(", "import os; os._exit(0)", "import time; time.sleep(600)"],
    ids=["missing package", "syntax error", "exit", "hang"],
)
def test_a_study_is_offered_although_its_rule_cannot_be_imported(staged, monkeypatch, rule):
    if "sleep" in rule:
        monkeypatch.setattr(foresight, "LONG_WORK_SECONDS", 0.1)
    stage = staged()
    (stage.project / "rule.py").write_text(rule)
    assert stage.receive("one", aggregation=CUSTOM).offer.rule_values is None


def test_the_rule_in_a_clusters_config_map_is_not_run():
    source = OfferedFederation(
        federation(learner={"entrypoint": "a:B"}, aggregation=CUSTOM), "uid", {}, {"rule.py": RULE}, is_local=False
    )
    code = OfferedCode.of(source, None, ())
    assert (code.rule_values, code.rule_problem) == ({}, "")


def test_a_steward_sees_what_is_left_of_the_limits(staged):
    stage = staged()
    stage.receive("one")
    assert "Limits of the data set" not in stage.command("show", "one")
    set_dataset(stage, policy={"maxTrainings": 4, "maxEvaluations": 4})
    for _ in range(2):
        stage.record.count("trainings", 4, "earlier")
    shown = stage.command("show", "one")
    too_few = "maxTrainings: the study plans up to 3, with 2 of 4 left, so this site may have to stop before its end"
    assert f"  {too_few}\n  maxEvaluations: the study plans up to 4, with 4 of 4 left\n" in shown
    page = page_of(stage, "one")
    assert too_few in page
    assert "maxEvaluations" not in page


def test_a_steward_is_warned_of_a_category_whose_values_are_single_rows(staged, monkeypatch):
    stage = staged()
    monkeypatch.setattr(review, "read_in_child", READ_IN_CHILD)
    postcodes = [f"P{number}" for number in range(1000)]
    (file := stage.root / "table.csv").write_text("postcode,stage\n" + "".join(f"P{n % 90},I\n" for n in range(100)))
    set_dataset(stage, parameters={"data": str(file)})
    stage.receive("one", table={"columns": [{"name": "postcode", "type": "Category", "values": postcodes}, STAGE]})
    shown = stage.command("show", "one")
    assert "2 columns; 'postcode' has 1000 values; 'stage' has 3 values" in shown
    assert "Problems with the data: none" in shown
    assert "most values of 'postcode' occur in one row here, so what it sends can show single rows (80 of the" in shown
    assert "most values of 'stage'" not in shown


@pytest.mark.parametrize(("rows", "is_warned"), [(2, True), (3, False)])
def test_a_steward_is_warned_of_more_columns_than_rows(tmp_path, rows, is_warned):
    (file := tmp_path / "table.csv").write_text("a,b,c\n" + "".join(f"{n},2,3\n" for n in range(rows)))
    table = TableSpec.model_validate({"columns": [{"name": "genes", "names": ["a", "b", "c"]}]})
    warnings = []
    assert not problems(table, {"data": str(file)}, clips=False, warn=lambda _, detail: warnings.append(detail))
    assert [warning.endswith("(3 columns, 2 rows)") for warning in warnings] == [True] * is_warned


def test_the_columns_that_pool_their_values_alike_share_a_line():
    pooling = {"a": "rest", "b": "x", "c": "rest", "d": None}
    columns = [{"name": name, "type": "Category", "values": ["x", "rest"], "other": to} for name, to in pooling.items()]
    approved, _ = study(table={"columns": columns})
    lines = [line.partition(" count as ")[2] for line in summary._columns(approved) if "pooled" in line]
    assert lines == ["'rest' in 'a', 'c'", "'x' in 'b'"]


@pytest.mark.parametrize(
    ("spec", "columns", "values"),
    [
        ({"table": {"columns": [{"name": "genes", "names": ["a", "b", "c"]}, STAGE]}}, 4, 3),
        ({"table": {"columns": [{"name": "seen", "type": "Date", "parts": ["Hour"]}]}}, 2, 24),
        (
            {
                "table": {"columns": [{"name": "age"}]},
                "derived": [{"name": "old", "value": "age > 65", "values": ["no", "yes"]}],
            },
            2,
            2,
        ),
    ],
)
def test_a_learner_limits_the_columns_and_values_that_a_steward_sees(spec, columns, values):
    approved, terms = study(**spec)
    assert summary.table_size(approved).startswith(f"{columns} columns; ")
    assert summary.table_size(approved).endswith(f" has {values} values")

    def check(**limits):
        policy = PolicySpec.model_validate({"expressions": True, "table": limits})
        for rules in (PolicyRules(policy), PolicyRules.of_member(policy)):
            rules.check_terms(terms)

    check(maxColumns=columns, maxValues=values)
    with pytest.raises(PolicyError, match=rf"table\.maxColumns: the federation has {columns}, and may have"):
        check(maxColumns=columns - 1)
    with pytest.raises(PolicyError, match=rf"table\.maxValues: column '\w+' has {values}, and may have"):
        check(maxValues=values - 1)
    with pytest.raises(PolicyError, match=r"table\.maxColumns: .*; table\.maxValues: column"):
        check(maxColumns=columns - 1, maxValues=values - 1)
