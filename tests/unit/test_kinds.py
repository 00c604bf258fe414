"""Every kind of federation is described as what it is."""

from types import SimpleNamespace

import pytest
from click.testing import CliRunner

from metisfl.api import FederationState
from metisfl.api.reasons import RunReason
from metisfl.federation.continuation import continues, how_to_continue
from metisfl.spec.kinds import Kind
from metisfl.spec.termination import TerminationSpec
from metisfl_cli.main import main
from metisfl_driver.cluster import formatting
from metisfl_driver.local.folder.ending import RunEnding
from metisfl_operator.reconcile import conditions, status
from metisfl_reports.page.content import settings_document
from tests.support.grouped_federations import federation

LEARNERS = {"name": "a", "replicas": 3}
TABLE = {"columns": [{"name": "age"}]}
FEDERATIONS = {
    Kind.TRAINING: federation(LEARNERS, table=TABLE),
    Kind.VALIDATION: federation(
        {**LEARNERS, "role": "Evaluator"},
        initialModel={"from": "Federation", "federation": "earlier"},
    ),
    Kind.STATISTICS: federation(LEARNERS, table={**TABLE, "statistics": "Only"}),
    Kind.ANALYSES: federation(
        LEARNERS, learner={}, table=TABLE, analyses=[{"name": "ages", "type": "Table", "columns": ["age"]}]
    ),
}
# The shape, the goal, and the rounds in `metisfl status`.
DESCRIPTIONS = {
    Kind.TRAINING: ("3 learners in 1 group, Synchronous, FedAvg", "at most 10 rounds", "0/10"),
    Kind.VALIDATION: ("3 evaluators in 1 group", "evaluates the initial model", ""),
    Kind.STATISTICS: ("3 learners in 1 group", "collects the statistics of the table", ""),
    Kind.ANALYSES: ("3 learners in 1 group", "analyses ages", ""),
}
WITHOUT_ROUNDS = [kind for kind in Kind if kind is not Kind.TRAINING]


@pytest.mark.parametrize("kind", Kind)
def test_only_training_is_described_with_rounds_and_a_rule(kind):
    found = FEDERATIONS[kind]
    assert found.spec.kind is kind
    page = settings_document(found)
    rounds = formatting.rounds(found.model_dump(mode="json", by_alias=True, exclude_none=True))
    assert (page.shape, page.goal, rounds) == DESCRIPTIONS[kind]
    assert page.has_rounds is (kind is Kind.TRAINING)
    assert status._max_rounds(SimpleNamespace(federation=found)) == (10 if kind is Kind.TRAINING else None)


@pytest.mark.parametrize("kind", WITHOUT_ROUNDS)
def test_more_rounds_neither_continue_other_kinds_nor_are_advised(kind, monkeypatch):
    reason, before = RunReason(kind.facts.reason), TerminationSpec()
    assert not continues(reason, 0, before, TerminationSpec(max_rounds=99))
    advice = how_to_continue(reason, 0, before)
    assert advice
    assert "maxRounds" not in advice

    monkeypatch.setattr(conditions.Ending, "of", lambda *_: SimpleNamespace(reason=reason, rounds=0))
    message = conditions._completed(SimpleNamespace(federation=FEDERATIONS[kind], document=None, previous=None))
    assert message.startswith("The federation is complete")
    assert "maxRounds" not in message


def test_check_reads_the_table_of_statistics_and_trains_nothing(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    learner = {"entrypoint": "metisfl_learner.adapters.statistics:StatisticsLearner", "parameters": {"data": "t.csv"}}
    found = federation(LEARNERS, learner=learner, table={**TABLE, "statistics": "Only"})
    (tmp_path / "federation.yaml").write_text(found.model_dump_json(by_alias=True, exclude_unset=True))
    for column, exit_code, told in (("age", 0, "trains no model"), ("height", 1, "age")):
        (tmp_path / "t.csv").write_text("\n".join([column, *map(str, range(90))]))
        result = CliRunner().invoke(main, ["check", "federation.yaml"])
        assert (result.exit_code, told in result.output) == (exit_code, True), result.output


def test_a_run_that_has_collected_statistics_is_only_resumed_to_train():
    document = SimpleNamespace(state=FederationState.COMPLETE, reason="StatisticsCollected", committed_rounds=0)
    ending, more = RunEnding(document, TerminationSpec()), {"maxRounds": 11}
    again = federation(LEARNERS, table={**TABLE, "statistics": "Only"}, termination=more)
    assert ending.obstacle(again) == "create another federation: this one only collects statistics"
    assert ending.obstacle(federation(LEARNERS, table=TABLE, termination=more)) is None
