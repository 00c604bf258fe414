"""A site compares the rows of each analysis with those of all earlier ones on its data set."""

import json
import re
import shutil
from concurrent.futures import ThreadPoolExecutor
from unittest.mock import Mock

import numpy as np
import pandas as pd
import pytest
from click.testing import CliRunner

from metisfl.extensions import Analysis, Question
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.proto.v1 import model_pb2
from metisfl.sites.ledger import FILE, read_ledger
from metisfl.sites.policy import PolicySpec
from metisfl.sites.record import Record
from metisfl.sites.row_sets import RowSetComparison, Snapshot, UsedRows
from metisfl.sites.settings import SiteSettings
from metisfl.spec.studies import read_analyses
from metisfl_analyses.runner import AnalysisRunner
from metisfl_analyses.sums import Census
from metisfl_cli.main import main
from metisfl_learner.exits import FatalError
from metisfl_learner.privacy.gate import Gate
from metisfl_learner.privacy.ledger import Ledger
from metisfl_learner.privacy.record import SiteRecord
from metisfl_learner.privacy.rules import PolicyError
from metisfl_learner.tables.access import TableAccess
from metisfl_learner.tables.group_rows import GroupRows
from metisfl_learner.terms import Terms
from metisfl_reader.options import FileOptions

pytestmark = pytest.mark.extended

SAYS, SILENT = f"{__name__}:Says", f"{__name__}:Silent"
DISTINCT = {"rowSets": "Distinct"}


class Silent(Analysis):
    """It leaves out incomplete rows, and does not say so."""

    step = None

    def first(self):
        return Question()

    def contribute(self, rows, question):
        return {"sum": rows[self.columns[0]][rows.complete(*self.columns)].sum()}


class Says(Silent):
    def used(self, rows):
        return rows.complete(*self.columns)


def patients(count=200):
    """`one`, `ten` and `eleven` lack so many values."""
    random = np.random.default_rng(1)
    frame = pd.DataFrame({"id": [f"P{n}" for n in range(count)], "income": 20_000 + 7 * np.arange(count)})
    frame["age"] = [97, *random.integers(30, 90, count - 1)]
    return frame.assign(
        **{name: frame.age.mask(frame.index < n) for name, n in (("one", 1), ("ten", 10), ("eleven", 11))}
    )


def total(*columns, code=SAYS):
    return {"name": "-".join(columns), "type": "Custom", "entrypoint": code, "columns": list(columns)}


class Site:
    def __init__(self, folder):
        self.folder, self.log, self.studies = folder, Mock(), 0
        self.record = Record(folder / "records", "patients")
        self.save(patients())

    def save(self, frame):
        frame.to_csv(self.folder / "data.csv", index=False)

    def join(self, *analyses, policy=DISTINCT, uid=None, options=None, group=None, **table):
        """Returns a function that answers the census, or the first step of an analysis."""
        self.studies += 1
        names = dict.fromkeys(
            name for each in analyses for name in each.get("columns") or [each["outcome"], *each["terms"]]
        )
        response = pb.JoinResponse(
            codec=model_pb2.CODEC_FLOAT32,
            federation="study",
            federation_uid=uid or f"uid-{self.studies}",
            table=json.dumps({"columns": [{"name": name} for name in names], **table}),
            analyses=json.dumps(analyses),
        )
        terms, self.state = Terms.of(response), self.folder / f"state-{self.studies}"
        spec = PolicySpec.model_validate({"analyses": [SAYS, SILENT, "Table", "Glm"], **policy})
        record = SiteRecord(self.record, self.record.attach(self.state, {}))
        gate = Gate(SiteSettings(spec, is_group_member=bool(group)), Ledger(self.state), record=record)
        gate.accept(terms, self.log)
        rows = TableAccess(terms.table, analyses=terms.analyses, group=group).analysed_rows(
            str(self.folder / "data.csv"), FileOptions().overridden_by(options or {}), self.log, Mock()
        )
        sums = gate.begin_sums(terms, rows.rows, self.log, Mock(), rows.used_rows)

        def answer(index=None):
            entry = None if index is None else read_analyses(terms.analyses)[index]
            asked = (
                AnalysisRunner(entry, terms.table_spec, masked=False).first(counts_cells=False) if entry else Census()
            )
            question = asked.to_json()
            sums.begin_answer(question, rows.rows)
            sums.release_answer(question, rows.answer(question))

        return answer

    def run(self, *analyses, **how):
        answer = self.join(*analyses, **how)
        for index in (None, *range(len(analyses))):
            answer(index)

    def refuses(self, *analyses, **how):
        with pytest.raises(PolicyError, match=r"spec\.rowSets: the rows of analysis") as refusal:
            self.run(*analyses, **how)
        return str(refusal.value)

    @property
    def told(self):
        """In the last study."""
        entries = read_ledger(self.state / FILE)
        return [f"{each['outcome']}: {each['message']}" for each in entries if each["kind"] == "similarRows"]


@pytest.fixture
def site(tmp_path):
    return Site(tmp_path)


def test_sets_pass_if_they_are_equal_or_differ_by_min_count(site):
    site.run(total("income"), total("age"), total("eleven"))
    site.run(total("income", "eleven"))
    assert not site.told
    site.refuses(total("ten"))


def test_a_study_is_refused_before_any_result_and_leaves_no_rows_behind(site):
    analyses = [{"name": "baseline", "type": "Table", "columns": ["income"]}]
    analyses.append({"name": "model", "type": "Glm", "family": "Gaussian", "outcome": "income", "terms": ["one"]})
    with pytest.raises(PolicyError, match=r"fewer than 11 persons; set table\.analysedRows to Complete") as refusal:
        site.join(*analyses)()
    assert "1 person" not in str(refusal.value).replace("11 person", "")
    assert "analysis model of study study differ by 1 person from those of analysis baseline" in site.told[0]
    assert site.record.counts()["sums"] == 1
    site.run(*analyses, analysedRows="Complete")


def test_a_column_of_a_table_is_compared_with_other_sums_of_that_column(site):
    frame = patients()
    site.save(frame.assign(twelve=frame.age.mask(frame.index < 12)))
    baseline = {"name": "baseline", "type": "Table", "columns": ["income", "eleven", "one"]}
    for _ in range(2):
        site.run(baseline)
    site.run(total("income"))
    site.refuses(total("eleven", "twelve"))
    assert "differ by 1 person from those of column eleven in analysis baseline" in site.told[0]
    site.run(total("twelve"))


def test_a_controller_cannot_avoid_the_rule_by_leaving_out_the_census_or_with_its_min_count(site):
    answer = site.join(total("income"), total("one"), minCount=1)
    answer(0)
    with pytest.raises(PolicyError):
        answer(1)


def test_without_distinct_the_steward_is_told(site):
    site.run(total("income"), policy={})
    site.run(total("ten"), policy={})
    assert re.match("answered: the rows of analysis ten .* differ by 10 persons", site.told[0])
    assert "differ by 10 persons" in site.log.warning.call_args.args[-1]
    shown = CliRunner().invoke(main, ["ledger", str(site.state)]).output
    assert re.search("compared rows +answered: the rows", shown)
    assert re.search("similar rows .* answered: the rows", shown)
    site.refuses(total("ten"))


def test_the_steward_allows_one_study_on_these_rows(site):
    site.run(total("income"))
    allowed = DISTINCT | {"rowSetExceptions": re.findall("study/[0-9a-f]+", site.refuses(total("one")))}
    site.run(total("one"), policy=allowed)
    assert site.told[0].startswith("allowed: the rows of analysis one")
    site.refuses(total("one", "age"), policy=allowed)
    site.save(patients().iloc[:-1])
    site.refuses(total("one"), policy=allowed)


def test_consent_to_show_the_sums_of_the_site_does_not_lift_the_rule(site):
    consenting = DISTINCT | {"showOwnSums": True}
    site.run(total("income"), policy=consenting)
    site.refuses(total("one"), policy=consenting)


def test_a_restarted_study_is_not_judged_again(site):
    site.run(total("income"), uid="first")
    site.run(total("one"), policy={})
    site.run(total("income"), uid="first")


def test_a_custom_analysis_that_does_not_name_its_rows_counts_as_using_all_or_the_complete_ones(site):
    for _ in range(2):
        site.run(total("ten", code=SILENT))
    site.refuses(total("income"))
    site.refuses(total("eleven"))


def test_of_two_studies_at_once_only_one_is_answered(site):
    studies = [site.join(total("income")), site.join(total("one"))]
    for answer in studies:
        answer()
    with ThreadPoolExecutor() as pool:
        errors = [each.exception() for each in [pool.submit(answer, 0) for answer in studies]]
    assert sorted(type(each).__name__ for each in errors) == ["NoneType", "PolicyError"]


@pytest.mark.parametrize("person", [{}, {"person": "id"}])
def test_rows_are_recognised_in_any_order_and_whatever_a_study_declares(site, person):
    site.run(total("income"))
    site.save(patients().sample(frac=1, random_state=0).iloc[:, ::-1])
    site.run(total("age", "income"), **person)
    site.refuses(total("age"), options={"table.missing": "97"}, **person)
    assert "differ by 1 person" in site.told[0]


@pytest.mark.parametrize("person", [{}, {"person": "id"}])
@pytest.mark.parametrize("edit", [{}, {"exported": "today"}], ids=["unchanged", "new column"])
def test_a_file_that_gains_a_few_rows_is_noticed(site, edit, person):
    site.save(patients().iloc[:150])
    site.run(total("income"), **person)
    site.save(patients().iloc[:153].assign(**edit))
    site.refuses(total("income"), **person)
    assert ("may differ by only 3" if edit else "differ by 3") in site.told[0]
    for count in (150, 161):
        site.save(patients().iloc[:count].assign(**edit))
        site.run(total("income"), **person)


def test_persons_are_counted_and_not_their_rows(site):
    site.save(patients(400).assign(id=np.arange(400) // 11))
    site.run(total("income"))
    site.refuses(total("eleven"), person="id")
    site.refuses(total("one"), person="id")  # The person is in both sets.


def test_the_learners_of_a_group_judge_the_rows_of_the_whole_site(site):
    site.run(total("income"))
    for ordinal in range(3):
        site.run(total("eleven"), uid="group", group=GroupRows(site.folder, ordinal, 3))
    site.refuses(total("ten"), group=GroupRows(site.folder, 0, 2))


def test_the_record_has_no_values_and_damage_does_not_empty_it(site):
    site.run(total("income"), person="id")
    files = list((site.record.folder / "patients.sets").iterdir())
    assert len(files) == 3
    for file in files:
        content = file.read_bytes()
        assert not any(each in content for each in (b"P199", np.float64(20_000).tobytes()))
        assert file.stat().st_mode & 0o077 == 0
        for damage in (lambda file=file: file.write_bytes(b"x"), file.unlink):
            damage()
            with pytest.raises(FatalError, match=file.name):
                site.run(total("eleven"))
            site.run(total("eleven"), policy={})
            assert "not recorded" in site.log.warning.call_args.args[0]
        file.write_bytes(content)


def test_the_steward_learns_that_an_earlier_release_has_recorded_no_rows(site):
    site.run(total("income"))
    shutil.rmtree(site.record.folder / "patients.sets")
    site.run(total("one"))
    assert site.log.warning.call_args.args[1:] == ("2 answers",)


@pytest.mark.parametrize("seed", range(40))
def test_differences_agree_with_sets_of_python(seed):
    """Without edits, the difference is exact. With them, a small one is found unless the sets have one size."""
    random = np.random.default_rng(seed)
    persons = random.integers(1, 60, 120).astype(np.uint64) if seed % 2 else None
    in_file = [random.random(120) > 0.03 * (seed % 3 == 0), np.ones(120, bool)]
    edited = random.random(120) < (0, 0.3, 1)[seed % 5 % 3]
    first = random.random(120) < 0.8
    used = [first & in_file[0], first ^ (random.random(120) < random.choice([0, 0.03, 0.08, 0.2]))]
    sides = []
    for side in range(2):
        digests = (np.arange(120) + 1000 * side * edited).astype(np.uint64)[in_file[side]]
        snapshot, order = Snapshot.of(
            UsedRows(digests, None if persons is None else persons[in_file[side]], {}), bytes(32)
        )
        sides.append((Snapshot.from_bytes(snapshot.to_bytes()), used[side][in_file[side]][order]))
    found = RowSetComparison(sides[0][0], sides[1][0]).small_difference(sides[0][1], sides[1][1], 11)
    rows = set(np.flatnonzero(used[0])) ^ set(np.flatnonzero(used[1]))
    true = len(rows if persons is None else {persons[row] for row in rows})
    if not edited.any():
        assert found == ((true, True) if 0 < true < 11 else None)
    elif 0 < true < 11 and used[0].sum() != used[1].sum():
        assert found is not None
