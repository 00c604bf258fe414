"""The floors of an external site count persons, if its table or its code names them."""

import json
from types import SimpleNamespace
from unittest.mock import Mock

import numpy as np
import pandas as pd
import pytest

from metisfl.disclosure.persons import histogram
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.proto.v1 import model_pb2
from metisfl.sites.policy import PolicySpec
from metisfl.sites.settings import SiteSettings
from metisfl_learner.context.persons import PersonIds
from metisfl_learner.privacy.gate import Gate
from metisfl_learner.privacy.rules import PolicyError
from metisfl_learner.tables.access import TableAccess
from metisfl_learner.tables.contribution import StatisticsNeeded
from metisfl_learner.tasks.execution import context_of
from metisfl_learner.terms import Terms
from tests.unit.learner.privacy.policy_terms import LOG

EXTERNAL = SiteSettings(is_external=True)
LOSS = [{"name": "loss", "value": 0.3}]


@pytest.mark.parametrize(
    ("site", "persons", "is_sent"),
    [
        (EXTERNAL, 10, False),
        (EXTERNAL, 11, True),
        (SiteSettings(is_external=True, allows_metric_details=True), 3, False),
        (SiteSettings(PolicySpec(min_examples=20), is_external=True), 19, False),
        (SiteSettings(PolicySpec(min_examples=3), is_external=True), 3, True),
        (SiteSettings(is_group_member=True), 3, False),
        (SiteSettings(), 3, True),
    ],
)
def test_metrics_of_a_few_persons_stay_however_many_rows_these_have(site, persons, is_sent):
    sums = [{"name": "rmse", "values": [200, 31.5]}]
    evaluation = pb.Evaluation(examples=200, metrics=LOSS, local_baseline=LOSS, sums=sums)
    warn = Mock()
    Gate(site).release_evaluation(evaluation, warn, protected=False, persons=histogram(np.arange(200) % persons))
    assert [bool(part) for part in (evaluation.metrics, evaluation.local_baseline, evaluation.sums)] == [is_sent] * 3
    assert warn.called != is_sent


@pytest.mark.parametrize(("persons", "is_sent"), [(10, False), (11, True), (None, True)])
def test_the_loss_of_a_training_needs_as_many_persons(persons, is_sent):
    report = pb.TrainingReport(examples=200, metrics=LOSS)
    Gate(EXTERNAL).release_update(report, Mock(), persons)
    assert bool(report.metrics) == is_sent


def test_so_do_statistics_without_masks():
    table = json.dumps({"columns": [{"name": "age"}], "person": "id", "statistics": "Only"})
    terms = Terms.of(pb.JoinResponse(codec=model_pb2.CODEC_FLOAT32, table=table))
    gate = Gate(SiteSettings(is_external=True, allows_plain_updates=True))

    def contribute(persons):
        context = context_of(terms, LOG, TableAccess(table), state_dir=None, fixed_seeds=True, parameters={})
        with pytest.raises(StatisticsNeeded) as needed:
            context.table(pd.DataFrame({"age": range(100), "id": np.arange(100) % persons}), held_out=0)
        gate.accept_persons_in_sums(terms, needed.value.persons)

    contribute(11)
    with pytest.raises(PolicyError, match="minExamples"):
        contribute(10)


def test_a_person_in_two_tables_counts_once_and_declared_ids_come_first():
    ids = PersonIds()
    assert ids.histograms() == (None, None)
    for train, test in (([1, 1, 2], [7, 7]), ([2, 3], [7])):
        ids.note_table(SimpleNamespace(train_persons=np.array(train), test_persons=np.array(test)))
    assert [each.sum() for each in ids.histograms()] == [3, 1]
    ids.declare(["a", "b", "a"], None)
    assert [each.sum() for each in ids.histograms()] == [2, 1]
