"""Sites apply `where` and `derived` to their files, under their policies."""

import json
from contextlib import nullcontext
from pathlib import Path
from unittest.mock import Mock

import numpy as np
import pandas as pd
import pytest
import yaml

from metisfl.federation.fixed_fields import FixedFieldsError, check_adopted, check_resumed, fixed_values
from metisfl.federation.inheritance import inherited_settings
from metisfl.federation.terms import table_of
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.proto.v1 import model_pb2
from metisfl.sites.policy import PolicySpec
from metisfl.sites.record import Record
from metisfl.sites.settings import SiteSettings
from metisfl.sites.study_terms import StudyTerms
from metisfl.spec import parse_federation
from metisfl.spec.studies import analyses_json
from metisfl.tables.preparation import Preparation, change_of
from metisfl.tables.questions import Excluded
from metisfl.wire.model_files import PREPARATION_FILE
from metisfl.wire.sums import SumError
from metisfl_analyses.runner import AnalysisRunner
from metisfl_analyses.sums import Census, CensusOf, Step
from metisfl_learner.exits import FatalError
from metisfl_learner.privacy.approval import Approval
from metisfl_learner.privacy.gate import Gate
from metisfl_learner.privacy.rules import PolicyError
from metisfl_learner.tables import read_inputs
from metisfl_learner.tables.access import TableAccess
from metisfl_learner.tables.contribution import StatisticsNeeded
from metisfl_learner.tables.splitting import Share
from metisfl_learner.terms import Terms
from metisfl_reader.errors import TableError
from metisfl_reader.options import FileOptions
from metisfl_site.offers.conflicts import conflicts
from tests.support.derived_tables import federation, site_of, total

pytestmark = pytest.mark.extended

EXAMPLE = Path(__file__).parents[4] / "examples/published-study"
EXPECTED = json.loads(Path(__file__).with_name("breast.json").read_text())
"""Coefficients and standard errors of R's coxph, on the pooled rows of the example."""

UNSCALED = {"statistics": "Disabled", "scaling": "None"}
MEAN = {"name": "mean", "type": "Table", "columns": ["weight"]}


def terms_of(spec, **fields):
    fields |= {"table": table_of(spec), "analyses": analyses_json(spec.analyses), "federation_uid": "uid"}
    return Terms.of(pb.JoinResponse(codec=model_pb2.CODEC_FLOAT32, federation="f", **fields))


def table(spec, source, parameters=None, **fields):
    tables, options = TableAccess(table_of(spec), **fields), FileOptions().overridden_by(parameters or {})
    return tables.read(source, Share.of(0, None), options, None, Mock(), Mock())


@pytest.fixture
def file(tmp_path):
    """One person is 83, and five are 65."""
    age = np.repeat([40, 50, 65, 70, 83], [60, 60, 5, 74, 1])
    pd.DataFrame({"age": age, "weight": 60 + np.arange(200) / 7}).to_csv(tmp_path / "site.csv", index=False)
    return tmp_path / "site.csv"


@pytest.mark.parametrize("masked", [False, True])
def test_the_published_study_has_the_values_of_r(masked):
    document = yaml.safe_load((EXAMPLE / "federation.yaml").read_text())
    spec = parse_federation(document).spec
    groups = [group.parameters for group in spec.learner_groups]
    sites = [site_of(spec, EXAMPLE / each["data"], each, masked=masked) for each in groups]
    census = CensusOf(spec.analyses, spec.derived_table)
    for entry in (each for each in spec.analyses if each.name in EXPECTED):
        runner = AnalysisRunner(entry, spec.derived_table, masked=masked)
        found = runner.first()
        while isinstance(found, Step):
            found = runner.after(found, total(sites, found))
        estimates = [[term.estimate, term.standard_error] for term in found.terms]
        np.testing.assert_allclose(estimates, EXPECTED[entry.name], rtol=0, atol=1e-6)
        excluded = census.excluded(total(sites, Census()), entry)
        assert excluded[0].rows == 1436
        assert (found.rows + sum(each.rows for each in excluded), found.rows_left_out) == (2982 + 686, 0)


@pytest.mark.parametrize(
    ("wheres", "message"),
    [(["ward == 0"], "sites have rows for it"), ([None, "ward != 0"], "its rows differ .* at fewer than")],
)
def test_a_criterion_cannot_take_one_site_out_of_the_masks(file, wheres, message):
    analyses = [MEAN | {"name": f"mean-{index}", "where": where} for index, where in enumerate(wheres)]
    spec, sites = federation(["ward", "weight"], analyses=analyses).spec, []
    for ward in range(4):
        pd.read_csv(file).assign(ward=ward).to_csv(file, index=False)
        sites.append(site_of(spec, file, masked=True))
    with pytest.raises(SumError, match=message):
        CensusOf(spec.analyses, spec.derived_table).contributors(total(sites, Census()), spec.analyses[-1], 3)


DATES = [{"name": "in.dt", "type": "Date"}, {"name": "out", "type": "Date"}]
DAYS = {"table": UNSCALED, "derived": [{"name": "days", "value": "out - `in.dt`"}]}


@pytest.mark.parametrize(
    ("form", "cells"),
    [
        (None, ["1968-02-28 23:00:00", "1968-03-01"]),
        (None, [pd.Timestamp("1968-02-28"), pd.Timestamp("1968-03-01 01:00")]),
        ("dd.mm.yyyy", ["28.02.1968", " 1.3.1968"]),
        ("M/D/YYYY", ["2/28/1968 1:30 PM", "1968-03-01"]),
        ("DDMMMYYYY", ["28FEB1968", "01mar1968"]),
        ("YYYYMMDD", [19680228, 19680301]),
    ],
)
def test_dates_give_days(form, cells):
    frame = pd.DataFrame([cells], columns=["in.dt", "out"])
    assert table(federation(DATES, **DAYS).spec, frame, form and {"table.dates": form}).train.x.tolist() == [[2]]


@pytest.mark.parametrize("cell", ["03/04/2020", "2021-02-29", "9999-12-31", 43831])
def test_a_doubtful_date_is_refused(cell):
    with pytest.raises(TableError, match=r"row 1, column 'out': .* is not a date .*table.dates.out"):
        table(federation(DATES, **DAYS).spec, pd.DataFrame({"in.dt": ["2020-01-01"], "out": [cell]}))


@pytest.mark.parametrize(
    ("form", "cells", "message"),
    [
        ("DD/MM/YYYY", ["2020-03-04", "25/04/2020"], "may have swapped its day and month"),
        ("DD/MM/YYYY", ["2020-03-14", "25/04/2020"], None),
        ("YYYY-DD-MM", ["2020-02-01", "2020-13-01"], "cannot be told from YYYY-MM-DD"),
        (None, ["2020-03-04", "1899-12-30"], "write for an empty one.*table.missing.out"),
        (None, ["1901-01-01", "1900-01-01"], None),
        (None, ["2020-03-04", "1970-01-01"], "write for an empty one"),
        (None, ["1950-03-04", "1970-01-01"], None),
        (None, ["2020-01-01T23:00:00.000Z", "2020-07-01T22:00:00.000Z"], "one day too early"),
        (None, pd.to_datetime(["2020-01-01 18:30", None], utc=True), "one day too early"),
        (None, ["2020-01-01T23:00:00Z", "2020-07-01T22:17:00Z"], None),
        (None, ["2020-01-01T00:00:00+01:00", "2020-07-01T00:00:00+02:00"], None),
    ],
)
def test_a_column_of_dates_with_two_readings_is_refused(form, cells, message):
    frame = pd.DataFrame({"in.dt": "2020-01-01", "out": cells})
    with pytest.raises(TableError, match=message) if message else nullcontext():
        table(federation(DATES, **DAYS).spec, frame, form and {"table.dates": form})


def test_training_and_prediction_get_the_same_inputs(file, tmp_path):
    derived = [{"name": "heavy", "value": "weight > 80"}, {"name": "years", "value": "log(age - 39)"}]
    columns = [{"name": name, "auxiliary": True} for name in ("age", "weight")]
    spec = federation(columns, {**UNSCALED, "target": "heavy"}, derived=derived, where="age > 40").spec
    rows, found = pd.read_csv(file), table(spec, file)
    assert found.features == ["years"]
    np.testing.assert_allclose(found.train.x[:, 0], np.log(rows.age[60:] - 39), rtol=1e-6)
    np.testing.assert_array_equal(found.train.y, rows.weight[60:] > 80)
    (tmp_path / PREPARATION_FILE).write_text(stored := Preparation.of(spec.derived_table, None).to_json())
    np.testing.assert_array_equal(read_inputs(tmp_path, rows[["age"]])[60:], found.train.x)
    np.testing.assert_array_equal(table(spec, file, evaluator=True, preparation=stored).frame, found.frame)


@pytest.mark.parametrize(("role", "target"), [("input", None), ("outcome", "old")])
def test_another_expression_is_refused_for_validation_and_named_for_further_training(role, target):
    columns, fields = [{"name": "age", "auxiliary": True}, "weight"], UNSCALED | {"target": target}
    one, same, other = (
        federation(columns, fields, derived=[{"name": "old", "value": value}]).spec.derived_table
        for value in ("age>60", "age > 60.0", "age>65")
    )
    stored = Preparation.of(one, None).to_json()
    with pytest.raises(ValueError, match=f"derives the {role} 'old' as age>60"):
        Preparation.for_model(other, stored)
    assert f"the {role} 'old' as age>60" in change_of(stored, Preparation.of(other, None).to_json())
    assert change_of(stored, Preparation.for_model(same, stored).to_json()) is None


@pytest.mark.parametrize("fields", [{"where": "age > 45"}, {"derived": [{"name": "it", "value": "age"}]}])
def test_a_run_of_an_earlier_release_does_not_gain_expressions_unnoticed(fields):
    stored = {path: value for path, value in fixed_values(federation()).items() if path not in ("where", "derived")}
    assert check_resumed(stored, federation(), has_model=True) == []
    with pytest.raises(FixedFieldsError, match="was not set and is now"):
        check_resumed(stored, federation(**fields), has_model=True)
    assert len(check_adopted(stored, federation(**fields))) == 1


def test_statistics_count_the_excluded_rows(file):
    spec = federation(where="age > 40 and age != 65 and age < 80").spec
    with pytest.raises(StatisticsNeeded) as needed:
        table(spec, file)
    found = Excluded().totals(spec.derived_table, total([needed.value.contribution] * 2, Excluded()))
    assert [(each.criteria, each.rows) for each in found] == [(["age > 40"], 120), (["age != 65", "age < 80"], 12)]


def test_a_value_that_cannot_be_computed_is_refused_unless_answers_have_noise(file):
    derived = [{"name": "it", "value": "log(age - 40)", "min": "0", "max": "3"}]
    spec = federation(table=UNSCALED, derived=derived).spec
    with pytest.raises(TableError, match=r"row 2 \(the first of 60 such rows\): log\(age - 40\) is not a finite"):
        table(spec, file)
    assert set(table(spec, file, clips=True).train.x[:, 2].round(1).tolist()) == {1.5, np.float32(2.3).item(), 3}


def test_with_noise_only_the_log_of_the_site_names_replaced_values(file):
    spec = federation(table=UNSCALED, derived=[{"name": "it", "value": "age + 0", "min": "0", "max": "80"}]).spec
    log, warn = Mock(), Mock()
    TableAccess(table_of(spec), clips=True).read(file, Share.of(0, None), FileOptions(), None, log, warn)
    assert "in 1 row, age + 0 is above its max of 80" in log.warning.call_args.args
    warn.assert_not_called()


def test_a_limit_means_the_same_for_float32():
    frame = pd.DataFrame({"age": np.float32([0.1, 0.2]), "weight": [1, 2]})
    assert table(federation(table=UNSCALED, where="age <= 0.1").spec, frame).frame.weight.tolist() == [1]


def test_a_limit_of_one_analysis_means_the_same_for_float32(tmp_path):
    pd.DataFrame({"age": np.float32([0.1, 0.2] * 20), "weight": range(40)}).to_parquet(file := tmp_path / "a.parquet")
    spec = federation(analyses=[MEAN | {"where": "age <= 0.1"}]).spec
    census = total([site_of(spec, file)], Census())
    assert [each.rows for each in CensusOf(spec.analyses, spec.derived_table).excluded(census, *spec.analyses)] == [20]


def test_a_criterion_does_not_take_a_value_that_is_not_valid_as_missing(file):
    fields = {"table": UNSCALED, "derived": [{"name": "it", "value": "log(age - 40)"}]}
    with pytest.raises(TableError, match=r"log\(age - 40\) is not a finite"):
        table(federation(where="not missing(it)", **fields).spec, file)
    assert len(table(federation(where="not missing(it) and age > 40", **fields).spec, file).frame) == 140


def test_rounding_does_not_take_a_value_beyond_its_bound():
    spec = federation(table=UNSCALED, derived=[{"name": "it", "value": "age + weight", "max": "0.3"}]).spec
    assert table(spec, pd.DataFrame({"age": [0.1], "weight": [0.2]})).frame.it.tolist() == [0.3]


def take_part(file, policy=None, person=None, questions=2, min_count=11, **fields):
    spec = federation(table=UNSCALED | {"person": person, "minCount": min_count}, **fields).spec
    allowed = PolicySpec.model_validate({"analyses": ["Table"], "expressions": True, **(policy or {})})
    gate = Gate(SiteSettings(allowed), row_record=Record(file.parent / "records", "patients"))
    gate.accept(terms := terms_of(spec), Mock())
    if spec.analyses is None:
        tables = TableAccess(terms.table)
        tables.read(file, Share.of(None, None), FileOptions(), None, Mock(), Mock())
        gate.accept_rows(tables.used_rows, Mock())
        return
    site = site_of(spec, file)
    sums = gate.begin_sums(terms, site.rows, Mock(), Mock(), site.used_rows)
    for question in (Census(), AnalysisRunner(spec.analyses[0], spec.derived_table, masked=False).first())[:questions]:
        sums.release_answer(question.to_json(), site.answer(question.to_json()))


KINDS = pytest.mark.parametrize("kind", [{}, {"analyses": [{"name": "all", "type": "Table"}]}], ids=["trains", "sums"])


@KINDS
@pytest.mark.parametrize(
    "value",
    [
        "(age == 83) * weight + 5",
        "weight if age != 83 else 0",
        "min(age, 82)",
        "(age >= 65) - (age >= 66)",
        "(age < 45) * (weight > 68) * weight",
        "age < 45 and weight > 68",
        "weight * exp(age - 50)",
        "weight + 0 ** ((age - 83) ** 2) / 1000",
        "1 / (1 + 1e9 * (age - 65) ** 2)",
    ],
)
def test_a_condition_that_singles_out_a_few_persons_is_refused(file, kind, value):
    derived = [{"name": "it", "value": value, "auxiliary": True}, {"name": "shown", "value": "it + weight"}]
    with pytest.raises(PolicyError, match=r"spec\.rowSets: the expressions"):
        take_part(file, derived=derived, **kind)
    take_part(file, {"rowSets": "Warn"}, derived=derived, **kind)


@KINDS
def test_arithmetic_is_judged_in_the_rows_that_are_used(file, kind):
    usual = ("weight / (age / 100) ** 2", "log(weight) * age", "exp(age / 10)", "weight ** 3")
    take_part(file, derived=[{"name": f"it{at}", "value": each} for at, each in enumerate(usual)], **kind)
    with pytest.raises(PolicyError, match=r"spec\.rowSets: the expressions"):
        take_part(file, derived=[{"name": "it", "value": "exp(age - 70)"}], where="age < 70", **kind)


@pytest.mark.parametrize("visits", [20, 3000])
def test_arithmetic_that_singles_out_a_person_with_many_rows_is_refused(file, visits):
    rows = pd.read_csv(file)
    rows.assign(id=rows.index).loc[rows.index.repeat([12] * 199 + [visits])].to_csv(file, index=False)
    take_part(file, person="id", derived=[{"name": "it", "value": "weight * age ** 2"}])
    for kind in ({}, {"analyses": [{"name": "all", "type": "Table"}], "questions": 1}):
        with pytest.raises(PolicyError, match=r"spec\.rowSets: the expressions"):
            take_part(file, person="id", derived=[{"name": "it", "value": "weight * exp(age - 50)"}], **kind)


def test_arithmetic_is_judged_in_fewer_than_ten_rows(file):
    pd.read_csv(file)[-9:].to_csv(file, index=False)
    with pytest.raises(PolicyError, match=r"spec\.rowSets: the expressions"):
        take_part(file, derived=[{"name": "it", "value": "weight * exp(age - 50)"}])


def test_arithmetic_may_not_single_out_fewer_persons_than_a_large_min_count(file):
    pd.DataFrame({"age": np.repeat([40, 83], [185, 15]), "weight": 60 + np.arange(200) / 7}).to_csv(file, index=False)
    derived = [{"name": "it", "value": "weight * exp(age - 50)"}]
    with pytest.raises(PolicyError, match="single out fewer than 20 persons"):
        take_part(file, min_count=20, derived=derived)
    take_part(file, derived=derived)


@pytest.mark.parametrize("first", ["Distinct", "Warn"])
def test_criteria_are_remembered_once_their_rows_were_counted(file, first):
    def count(limit, where=None, rule="Distinct"):
        analysis, derived = {"name": "all", "type": "Table", "where": where}, {"name": "it", "value": f"weight>{limit}"}
        take_part(file, {"rowSets": rule}, questions=1, derived=[derived], analyses=[analysis])

    count(70, "age >= 65", first)
    count(70.2)  # No sum has used the first limit.
    with pytest.raises(PolicyError, match=r"spec\.rowSets"):
        count(70, "age >= 66")


def test_the_rows_of_a_column_are_compared_under_its_new_name(file):
    rows = pd.read_csv(file)
    rows.assign(one=rows.age[30:], other=rows.age[31:]).to_csv(file, index=False)

    def describe(name):
        derived, analysis = {"name": f"with-{name}", "value": f"weight + 0 * {name}"}, {"columns": [f"with-{name}"]}
        take_part(file, columns=["weight", name], derived=[derived], analyses=[MEAN | analysis])

    describe("one")
    with pytest.raises(PolicyError, match=r"spec\.rowSets"):
        describe("other")


@KINDS
def test_criteria_are_compared_with_those_of_earlier_studies(file, kind):
    for where in ("age >= 65", "age > 64", "age >= 50"):
        take_part(file, where=where, **kind)
    with pytest.raises(PolicyError, match=r"spec\.rowSets"):
        take_part(file, where="age >= 66", **kind)


@pytest.mark.parametrize(
    "fields",
    [{"where": "age > 45"}, {"derived": [{"name": "it", "value": "age"}]}, {"analyses": [MEAN | {"where": "age>45"}]}],
)
def test_policy_and_approval_must_allow_expressions(file, fields):
    study, plain = federation(**fields), federation(analyses=[MEAN] if "analyses" in fields else None)
    with pytest.raises(PolicyError, match=r"spec\.expressions"):
        take_part(file, {"expressions": None}, **fields)
    offered, approved = (StudyTerms.of(each, "uid", each.spec.learner_groups[0]) for each in (study, plain))
    assert (
        conflicts(PolicySpec(analyses=["Table"], expressions=True, table={"columns": ["age", "weight"]}), offered, {})
        == []
    )
    assert conflicts(PolicySpec(analyses=["Table"]), offered, {})[0].startswith("expressions")
    Approval(offered, {}).check_terms(terms_of(study.spec))
    with pytest.raises(PolicyError, match="has not approved these"):
        Approval(approved, {}).check_terms(terms_of(study.spec))


def test_the_policy_judges_columns_that_only_expressions_read(file):
    with pytest.raises(PolicyError, match="may not read the column 'age'"):
        take_part(file, {"table": {"columns": ["weight"]}}, columns=[{"name": "age", "auxiliary": True}, "weight"])


@pytest.mark.parametrize(("value", "is_refused"), [("min(age, 90)", False), ("age * 2", True), ("age + age", True)])
def test_a_derived_time_cannot_make_steps_finer(value, is_refused):
    curves = {"name": "curves", "type": "KaplanMeier", "time": "time", "event": "weight", "timeStep": "7"}
    study = federation(derived=[{"name": "time", "value": value, "max": "200"}], analyses=[curves])
    policy = PolicySpec(analyses=["KaplanMeier"], expressions=True, min_time_step="7")
    assert bool(conflicts(policy, StudyTerms.of(study, "uid", study.spec.learner_groups[0]), {})) == is_refused


def test_a_site_refuses_criteria_with_noise_although_the_controller_has_not():
    noise = pb.DifferentialPrivacy(epsilon=1, delta=1e-5, clip_norm=1)
    with pytest.raises(FatalError, match="where cannot be combined with differential privacy"):
        Gate().accept(terms_of(federation(table=UNSCALED, where="age > 1").spec, differential_privacy=noise), Mock())


def test_prediction_can_take_an_unknown_category_as_missing(tmp_path, caplog):
    spec = federation([{"name": "port", "type": "Category", "values": ["C", "S"]}], UNSCALED).spec
    (tmp_path / PREPARATION_FILE).write_text(Preparation.of(spec.derived_table, None).to_json())
    rows = pd.DataFrame({"port": ["S", "Q", "C"]})
    with pytest.raises(TableError, match="'Q' is none of the values"):
        read_inputs(tmp_path, rows)
    assert read_inputs(tmp_path, rows, strict=False).tolist() == [[0, 1], [0, 0], [1, 0]]
    assert "1 in 'port'" in caplog.text


@pytest.mark.parametrize("fields", [{}, {"where": "age > 45"}])
def test_sites_get_the_same_terms_with_and_without_labels_of_values(fields):
    def study(**labels):
        coded = {"name": "coded", "type": "Category", "values": ["0", "1"], **labels}
        document = federation(analyses=[MEAN], **fields).model_dump(mode="json", by_alias=True, exclude_none=True)
        document["spec"]["table"]["columns"].insert(0, coded)
        return parse_federation(document)

    def sent(study):
        offered = StudyTerms.of(study, "uid", study.spec.learner_groups[0])
        Approval(offered, {}).check_terms(terms_of(study.spec))
        preparation = Preparation(table=study.spec.derived_table, numbers={})
        return table_of(study.spec), offered, inherited_settings(study.spec, at_site=True), preparation.to_json()

    labelled = study(valueLabels={"0": "Female"})
    assert sent(labelled) == sent(study())
    assert labelled.spec.derived_table.columns[0].value_labels == {"0": "Female"}
