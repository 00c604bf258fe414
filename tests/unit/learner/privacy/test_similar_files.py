"""An external site refuses exact sums of a file that differs by a few persons from one that it has answered for."""

import json
import re
from unittest.mock import Mock

import numpy as np
import pandas as pd
import pytest

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.proto.v1 import model_pb2
from metisfl.sites.ledger import FILE, read_ledger
from metisfl.spec.studies import read_analyses
from metisfl.tables.questions import Presence
from metisfl_analyses.runner import AnalysisRunner
from metisfl_analyses.sums import Census
from metisfl_learner.exits import ExitCode, FatalError
from metisfl_learner.privacy.rules import PolicyError
from metisfl_learner.process.settings import Settings
from metisfl_learner.process.site import site_gate
from metisfl_learner.tables.access import TableAccess
from metisfl_learner.tables.contribution import StatisticsNeeded
from metisfl_learner.tables.splitting import Share
from metisfl_learner.terms import Terms
from metisfl_reader.options import FileOptions
from tests.unit.learner.privacy.private_studies import MEANS, study

ANALYSES = [{"name": "baseline", "type": "Table"}]
POLICY = {"analyses": ["Table"], "dataset": "wards"}


def patients(count, seed=0):
    """The first `count` patients of a hospital."""
    pressures = np.random.default_rng(seed).normal(130, 15, 300).round(2)
    return pd.DataFrame({"id": np.arange(1, 301), "pressure": pressures})[:count]


class Site:
    """Takes part in each study with a new state directory, as `metisfl join` does."""

    def __init__(self, folder, analyses):
        self.folder, self.analyses, self.studies = folder, analyses, 0

    def gate(self, policy=None, **variables):
        self.studies += 1
        self.state = self.folder / f"state-{self.studies}"
        self.state.mkdir()
        variables = {
            "CONTROLLER": "localhost:1",
            "ENTRYPOINT": "learner:Site",
            "LEARNER_GROUP": "site",
            "LEARNER_ORDINAL": "0",
            "STATE_DIR": str(self.state),
            "OUTCOME_FILE": str(self.state / "outcome.json"),
            "BUDGET_DIR": str(self.folder / "records"),
            "ALLOW_PLAIN_UPDATES": "true",
        } | variables
        if policy is not None:
            variables["POLICY"] = str(file := self.folder / "policy.yaml")
            file.write_text(json.dumps({"apiVersion": "metisfl.dev/v1alpha1", "kind": "SitePolicy", "spec": policy}))
        return site_gate(Settings.from_environment({f"METISFL_{name}": value for name, value in variables.items()}))

    def answers(self, frame, file="data.csv", table=None, only_census=False, **settings):
        frame.to_csv(path := self.folder / file, index=False)
        gate = self.gate(**settings)
        response = pb.JoinResponse(
            codec=model_pb2.CODEC_FLOAT32,
            federation="wards",
            federation_uid=f"uid-{self.studies}",
            table=json.dumps({"columns": [{"name": "pressure"}], **(table or {})}),
            analyses=json.dumps(self.analyses) if self.analyses else "",
            stable_split=True,
        )
        gate.accept(terms := Terms.of(response), Mock())
        tables = TableAccess(terms.table, analyses=terms.analyses)
        if self.analyses:
            rows = tables.analysed_rows(str(path), FileOptions(), Mock(), Mock())
            used_rows = rows.used_rows
            runner = AnalysisRunner(read_analyses(terms.analyses)[0], terms.table_spec, masked=False)
            questions = [Census()] if only_census else [Census(), runner.first(counts_cells=False)]
        else:
            with pytest.raises(StatisticsNeeded) as needed:
                tables.read(path, Share.of(None, None), FileOptions(), None, Mock(), Mock())
            rows, used_rows, questions = needed.value.contribution, needed.value.used_rows, [Presence()]

        sums = gate.begin_sums(terms, rows.rows, Mock(), Mock(), used_rows)
        for question in questions:
            sums.begin_answer(question.to_json(), rows.rows)
            sums.release_answer(question.to_json(), rows.answer(question.to_json()))

    def refuses(self, frame, **how):
        with pytest.raises(PolicyError, match=r"spec\.rowSets: the site's rows are similar") as refusal:
            self.answers(frame, **how)
        return str(refusal.value)

    @property
    def told(self):
        """In the last study."""
        entries = read_ledger(self.state / FILE)
        return [f"{each['outcome']}: {each['message']}" for each in entries if each["kind"] == "similarRows"]


@pytest.fixture(params=[ANALYSES, None], ids=["analyses", "statistics"])
def site(tmp_path, request):
    return Site(tmp_path, request.param)


@pytest.mark.parametrize("policy", [None, POLICY], ids=["no policy", "policy"])
def test_a_file_must_be_unchanged_or_differ_by_min_count_from_every_earlier_one(site, policy):
    site.answers(patients(100), policy=policy)
    refusal = site.refuses(patients(101), policy=policy)
    assert "differ by 1 person from those of the file of study wards" in site.told[0]
    assert "1 person" not in refusal.replace("11 person", "")
    for count in (90, 110):
        site.refuses(patients(count), policy=policy, file="renamed.csv")
    site.answers(patients(100).sample(frac=1, random_state=0), policy=policy)
    site.answers(patients(111), policy=policy)
    site.refuses(patients(95), policy=policy)


def test_edited_rows_count_once_and_a_new_column_hides_no_new_patient(site):
    site.answers(frame := patients(100))
    site.refuses(frame.assign(pressure=frame.pressure + (frame.id <= 10)))
    site.refuses(patients(101).assign(exported="today"))
    site.answers(frame.assign(exported="today"))


def test_persons_are_counted_and_not_their_rows(tmp_path):
    site = Site(tmp_path, None)
    visits = patients(300).assign(id=np.arange(300) // 10)
    site.answers(visits[:150], table={"person": "id"})
    site.refuses(visits[:250], table={"person": "id"})
    site.answers(visits[:260], table={"person": "id"})


@pytest.mark.parametrize("table", [{}, {"person": "id"}])
def test_unrelated_files_of_nearly_the_same_size_share_a_record(site, table):
    for seed in range(3):
        site.answers(patients(100 + seed, seed), file=f"{seed}.csv", table=table)
        assert not site.told


def test_the_steward_allows_a_file_with_an_option_or_an_exception(site):
    site.answers(patients(100))
    site.answers(patients(101), ALLOW_SIMILAR_ROWS="true")
    site.answers(patients(101))
    site.refuses(patients(111))

    unnamed = {"analyses": ["Table"]}
    allowing = unnamed | {"rowSetExceptions": re.findall("wards/[0-9a-f]+", site.refuses(patients(102)))}
    site.refuses(patients(103), policy=allowing)
    site.answers(patients(102), policy=allowing)
    assert site.told[0].startswith("allowed: the rows of the file")
    site.refuses(patients(103), policy=unnamed | {"rowSets": "Distinct"}, ALLOW_SIMILAR_ROWS="true")


def test_with_warn_the_site_answers_and_remembers_the_file(site):
    for count in (100, 109):
        site.answers(patients(count), policy=POLICY | {"rowSets": "Warn"})
    assert site.told[0].startswith("answered: the rows of the file")
    site.refuses(patients(118), policy=POLICY)


def test_the_learners_behind_an_aggregator_compare_their_files(site):
    site.answers(patients(100), GROUP_MEMBER="true")
    site.refuses(patients(101), GROUP_MEMBER="true")
    site.refuses(patients(101), BEHIND_AGGREGATOR="true")


def test_a_studys_own_learners_keep_no_record(site):
    for count in (100, 101):
        site.answers(patients(count), OUTCOME_FILE="")
    assert not (site.folder / "records").exists()


def test_a_file_can_be_corrected_after_a_study_has_ended_with_its_census(tmp_path):
    site = Site(tmp_path, ANALYSES)
    site.answers(patients(100), only_census=True)
    site.answers(patients(99))
    site.refuses(patients(100), only_census=True)


def test_private_statistics_are_exempt(tmp_path):
    site = Site(tmp_path, None)
    site.answers(patients(100))
    patients(101).to_csv(file := tmp_path / "data.csv", index=False)
    with pytest.raises(StatisticsNeeded) as needed:
        TableAccess('{"columns": [{"name": "pressure"}]}').read(
            file, Share.of(None, None), FileOptions(), None, Mock(), Mock()
        )
    gate = site.gate()
    gate.accept(terms := study(), Mock())
    gate.begin_sums(terms, 100, Mock(), Mock(), needed.value.used_rows).begin_answer(MEANS.to_json(), 100)
    assert not site.told


def test_a_damaged_record_does_not_lift_the_rule(site):
    site.answers(patients(100))
    (site.folder / "records" / "_user.sets" / "index.json").write_text("x")
    with pytest.raises(FatalError, match=r"index\.json") as error:
        site.answers(patients(101))
    assert error.value.code == ExitCode.SETTINGS
