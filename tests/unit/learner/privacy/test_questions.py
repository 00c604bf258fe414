"""A site's policy for the questions behind statistics."""

from unittest.mock import Mock

import pytest

from metisfl.sites.policy import PolicySpec
from metisfl.sites.record import Record
from metisfl.sites.settings import SiteSettings
from metisfl.spec.table import TableSpec
from metisfl.tables.questions import Grid, Histograms, Moments, Presence, Ranges
from metisfl_learner.privacy.gate import Gate
from metisfl_learner.privacy.record import SiteRecord
from metisfl_learner.privacy.rules import PolicyError

TABLE = TableSpec.model_validate({"columns": [{"name": "n"}, {"name": "g", "names": [f"g{n}" for n in range(600)]}]})


def new_terms():
    return Mock(differential_privacy=None, private_statistics=False, analyses="", table="", table_spec=TABLE)


TERMS = new_terms()


def gate_of(folder, **policy):
    return Gate(
        SiteSettings(PolicySpec.model_validate(policy)), record=SiteRecord(Record(folder, "patients"), "source")
    )


def histograms(centre, column="n"):
    return Histograms(grids={column: Grid(centre=centre, width=1)})


def ask(gate, question, terms=TERMS, rows=100):
    gate.begin_sums(terms, rows, Mock(), Mock()).begin_answer(question.to_json(), rows)


def collect(gate, terms=TERMS, rows=100):
    for question in (Presence(), Moments(), histograms(0), *(Ranges(ranges={"n": [(0, n)]}) for n in range(1, 7))):
        ask(gate, question, terms, rows)


@pytest.mark.parametrize(
    "again",
    [
        lambda gate, folder: collect(gate_of(folder, maxStatistics=1)),
        lambda gate, _: collect(gate, new_terms()),
        lambda gate, _: collect(gate, rows=101),
        lambda gate, _: ask(gate, histograms(1)),
        lambda gate, _: ask(gate, Ranges(ranges={"n": [(0, 7)]})),
    ],
    ids=["process", "terms", "rows", "histogram", "range"],
)
def test_one_collection_counts_once_and_anything_more_counts_again(again, tmp_path):
    gate = gate_of(tmp_path, maxStatistics=1)
    collect(gate)
    collect(gate)
    with pytest.raises(PolicyError, match=r"spec\.maxStatistics: all 1 statistics have been used"):
        again(gate, tmp_path)


def test_each_batch_of_a_wide_table_gets_one_histogram_in_a_collection(tmp_path):
    gate = gate_of(tmp_path, maxStatistics=1)
    for column in ("n", "g0", "g599"):
        ask(gate, histograms(0, column))
    with pytest.raises(PolicyError, match=r"spec\.maxStatistics"):
        ask(gate, histograms(1, "g1"))


def test_the_site_judges_the_contributors_of_each_column(tmp_path):
    gate = gate_of(tmp_path, secureAggregation={"minContributors": 4})
    for question in (Presence(), Moments(contributors={"age": 4})):
        ask(gate, question)
    with pytest.raises(PolicyError, match="column 'marker' need 4 learners"):
        ask(gate, histograms(0).among({"age": 5, "marker": 3}))
    with pytest.raises(PolicyError, match="has not counted the learners that have each column"):
        ask(gate, Moments())
