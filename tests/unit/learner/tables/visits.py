"""A site with a table of visits, and the studies that declare it."""

import json

import numpy as np
import pandas as pd

from metisfl import logs
from metisfl.sites.policy import PolicySpec
from metisfl.sites.record import Record
from metisfl.sites.settings import SiteSettings
from metisfl.sites.study_terms import StudyTerms
from metisfl.spec import parse_federation
from metisfl_learner.learner import LearnerContext, PartitionPlace
from metisfl_learner.privacy.gate import Gate
from metisfl_learner.privacy.record import SiteRecord
from metisfl_learner.tables.access import TableAccess
from tests.unit.learner.privacy.policy_terms import LOG, terms

ALLOWED = {"table": {"splitByTime": True}}
BUDGET = {"epsilon": "3", "delta": "0.00001", "clipNorm": "1"}


def visits():
    """Return one row for each of 500 days, which belong to 100 persons."""
    days = pd.date_range("2020-01-01", periods=500)
    return pd.DataFrame({"n": range(500), "day": days, "id": np.arange(500) % 100})


def context_of(table, **access):
    tables = TableAccess(json.dumps(table), **access)
    return LearnerContext("a-0", "f", {}, PartitionPlace(0, 1), None, logs.logger("test"), tables=tables)


def federation(table, **spec):
    learner = {"entrypoint": "a:B", "dataset": "visits"}
    groups = [{"name": "site", "external": True, "maxLearners": 1}]
    spec = {"learner": learner, "learnerGroups": groups, "termination": {"maxRounds": 1}, "table": table, **spec}
    return parse_federation(
        {"apiVersion": "metisfl.dev/v1alpha1", "kind": "Federation", "metadata": {"name": "f"}, "spec": spec}
    )


def study(table):
    parsed = federation(table)
    return StudyTerms.of(parsed, "uid", parsed.spec.learner_groups[0])


class Site:
    def __init__(self, folder):
        self.folder = folder
        self.record = Record(folder / "records", "visits")

    def join(self, table, policy=ALLOWED, source=None, **fields):
        """Accept a study and its rows as a learner does."""
        record = SiteRecord(self.record, self.record.attach(self.folder, {}))
        gate = Gate(SiteSettings(PolicySpec.model_validate(policy)), record=record)
        gate.accept(terms(federation="f", table=json.dumps(table, separators=(",", ":")), **fields), LOG)
        context = context_of(table)
        context.table(visits() if source is None else source)
        gate.accept_rows(context.tables.used_rows, LOG)
