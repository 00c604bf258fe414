"""`table.time` holds out the latest rows, and a site treats its date like any other choice of rows."""

import json
from unittest.mock import Mock

import numpy as np
import pandas as pd
import pytest

from metisfl.differential_privacy.accountant import divergences
from metisfl.display.held_out import held_out_text
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.sites.policy import PolicyFile, PolicySpec
from metisfl.spec import SpecError
from metisfl.spec.derived import read_table
from metisfl.tables.preparation import Preparation
from metisfl_driver.local.inputs.mock import invented
from metisfl_learner.exits import FatalError
from metisfl_learner.privacy.rules import PolicyError
from metisfl_learner.tables.contribution import StatisticsNeeded
from metisfl_site.offers import review
from metisfl_site.offers.conflicts import beyond_record, conflicts
from metisfl_site.offers.table_jobs.site_row_sets import findings
from metisfl_site.offers.text import summary
from tests.unit.learner.tables.visits import ALLOWED, BUDGET, Site, context_of, federation, study, visits

DATE = "2021-03-01"
DAY = {"name": "day", "type": "Date"}


def declared(date=DATE, day=DAY, **fields):
    time = {"time": {"column": "day", "heldOutFrom": date}} if date else {}
    return {"columns": [{"name": "n"}, day], "scaling": "None", "statistics": "Disabled", **time, **fields}


def sides(context, frame, **arguments):
    table = context.table(frame, **arguments)
    return [set(examples.x[:, 0].astype(int).tolist()) for examples in (table.train, table.test)]


def periods(frame):
    return [set(frame.n[frame.day < DATE]), set(frame.n[frame.day >= DATE])]


def test_the_date_decides_whatever_the_share_is():
    frame = visits()
    earlier, later = periods(frame)
    assert sides(context_of(declared()), frame) == [earlier, later]
    assert sides(context_of(declared()), frame, held_out=0.5) == [earlier, later]
    assert sides(context_of(declared()), frame, held_out=0) == [earlier, set()]
    assert sides(context_of(declared()), frame, held_out=1) == [set(), later]
    with pytest.raises(ValueError, match="fold cannot divide"):
        sides(context_of(declared()), frame, fold=(0, 5))


SPREAD = declared(
    columns=[{"name": "n"}, {"name": "y", "auxiliary": True}, {"name": "m"}, {"name": "d"}],
    time={"column": "y", "month": "m", "day": "d", "heldOutFrom": "2021-03-17"},
)


def test_a_date_in_several_columns_divides_the_rows_like_one_in_a_single_column():
    frame = visits()
    frame = frame.assign(y=frame.day.dt.year, m=frame.day.dt.month.mask(frame.index < 9, 99), d=frame.day.dt.day)
    known = frame[9:]
    expected = [set(known.n[known.day < "2021-03-17"]), set(known.n[known.day >= "2021-03-17"])]
    assert all(expected)
    assert sides(context_of(SPREAD), frame) == expected
    assert all(sides(context_of(SPREAD), pd.DataFrame(invented(federation(SPREAD).spec, 0))))
    with pytest.raises(ValueError, match=r"'y/m/d' of table\.time has neither dates nor years"):
        sides(context_of(SPREAD), frame.assign(y=21))


def test_the_last_hour_of_a_day_belongs_to_that_day():
    frame = visits()
    late = frame.assign(day=frame.day + pd.Timedelta(hours=23, minutes=59))
    assert sides(context_of(declared(day=DAY | {"parts": ["Hour"]})), late) == periods(frame)


def test_no_person_is_on_both_sides():
    frame = visits()
    earlier, later = periods(frame)
    of_trained, of_held_out = sides(context_of(declared(None, person="id")), frame)
    context = context_of(declared(person="id"))
    assert sides(context, frame) == [earlier & of_trained, later & of_held_out]
    assert context.tables.taken.usable == 500
    assert not context.warnings.latest


def test_statistics_cover_only_the_earlier_rows():
    with pytest.raises(StatisticsNeeded) as needed:
        context_of(declared(statistics="BeforeTraining")).table(visits())
    assert needed.value.contribution.rows == len(periods(visits())[0])


def test_rows_without_a_date_and_an_empty_side_are_reported(caplog):
    caplog.set_level("INFO")
    frame = visits()
    frame.loc[:2, "day"] = pd.NaT
    context = context_of(declared("2022-01-01"))
    assert sides(context, frame) == [set(range(3, 500)), set()]
    (one_sided,) = (warning.message for warning in context.warnings.latest)
    assert "3 of 500 rows have no value in column 'day'" in caplog.text
    assert "no rows from 2022-01-01 on" in one_sided
    with pytest.raises(ValueError, match=r"no rows before 2019-01-01.*evaluator"):
        context_of(declared("2019-01-01", statistics="BeforeTraining")).table(frame)


def test_the_elapsed_time_counts_months_and_stops_before_the_date():
    frame = visits()
    day = DAY | {"parts": ["Elapsed"], "min": "2019", "max": "2021"}
    elapsed = context_of(declared(day=day)).table(frame).frame["day_elapsed"]
    stopped = frame.day.clip(upper="2021-02-28")
    np.testing.assert_allclose(elapsed, stopped.dt.year + (stopped.dt.month - 1) / 12, rtol=0, atol=1e-9)


def test_a_model_with_elapsed_time_is_validated_only_with_its_own_date():
    first, second = (
        read_table(json.dumps(declared(date, DAY | {"parts": ["Elapsed"]}))) for date in (DATE, "2022-01-01")
    )
    stored = Preparation.of(first, None).to_json()
    assert Preparation.for_model(first, stored).features == ["n", "day_elapsed"]
    with pytest.raises(ValueError, match=f"stops before {DATE}"):
        Preparation.for_model(second, stored)


@pytest.mark.parametrize(
    ("table", "spec", "message"),
    [
        (declared("2021-02-30"), {}, "not a date"),
        (declared(time={"column": "day", "month": "n", "heldOutFrom": DATE}), {}, "'day' has dates"),
        (declared(time={"column": "n", "day": "n", "heldOutFrom": DATE}), {}, "day requires month"),
        (declared(target="n", time={"column": "n", "heldOutFrom": DATE}), {}, "or predicted"),
        (declared(day=DAY | {"optional": True}), {}, "not optional"),
        (declared(None, DAY | {"parts": ["Elapsed"]}), {}, "only the column of table.time"),
        (declared(), {"analyses": [{"name": "a", "type": "Table"}]}, "cannot be combined with spec.analyses"),
        (declared(), {"privacy": {"differentialPrivacy": BUDGET}}, "cannot be combined with differential privacy"),
    ],
)
def test_a_spec_that_cannot_work_is_refused(table, spec, message):
    with pytest.raises(SpecError, match=message):
        federation(table, **spec)


def test_a_study_without_a_split_by_time_has_none_of_its_fields():
    assert "time" not in json.loads(study(declared(None)).declaration)


@pytest.mark.parametrize(
    ("table", "text"),
    [
        (declared(), f"from {DATE} on"),
        (declared(person="id"), f"by person and from {DATE} on"),
        (declared(None, {"name": "dose"}), "at random"),
        (declared(None, {"name": "dose"}, person="id"), "by person"),
    ],
)
def test_the_split_is_described(table, text):
    assert held_out_text(federation(table).spec) == text


def test_a_random_split_of_dates_names_the_option():
    text = held_out_text(federation(declared(None)).spec)
    assert all(words in text for words in ("at random", "do not describe a later period", "--time"))


def test_mock_rows_lie_on_both_sides():
    days = pd.Series(invented(federation(declared()).spec, 0)["day"])
    assert 0.1 < (days >= DATE).mean() < 0.3


@pytest.mark.parametrize("evaluator", [False, True])
@pytest.mark.parametrize("policy", [{}, {"expressions": True}, {"table": {"columns": ["n", "day"]}}])
def test_an_earlier_policy_allows_no_date(tmp_path, policy, evaluator):
    Site(tmp_path).join(declared(None), policy, evaluator=evaluator)
    with pytest.raises(PolicyError, match=r"table\.splitByTime"):
        Site(tmp_path).join(declared(), policy, evaluator=evaluator)
    with pytest.raises(ValueError, match="only the column of"):
        Site(tmp_path).join(declared(None, DAY | {"parts": ["Elapsed"]}), policy, evaluator=evaluator)


def test_two_dates_that_are_a_few_rows_apart_are_refused(tmp_path):
    site = Site(tmp_path)
    site.join(declared())
    site.join(declared(), federation_uid="again")
    for date in ("2021-03-11", "2021-02-19", "2021-05-10"):  # The last one leaves five rows.
        with pytest.raises(PolicyError, match=r"rowSets: the date in table\.time"):
            site.join(declared(date))
    site.join(declared("2021-03-12"))
    site.join(declared("2021-03-13"), ALLOWED | {"rowSets": "Warn"})


def test_two_dates_that_are_a_few_held_out_persons_apart_are_refused(tmp_path):
    site = Site(tmp_path)
    site.join(declared("2020-09-01", person="id"))
    with pytest.raises(PolicyError, match="rowSets"):
        site.join(declared("2020-09-16", person="id"))
    site.join(declared("2021-01-01", person="id"))


def test_rows_that_were_trained_on_with_noise_are_never_held_out(tmp_path):
    site = Site(tmp_path)
    noise = pb.DifferentialPrivacy(epsilon=3, delta=1e-5, clip_norm=1)
    with pytest.raises(FatalError, match="cannot be combined with differential privacy"):
        site.join(declared(), differential_privacy=noise)
    with pytest.raises(PolicyError, match="rows that the budget protects"):
        site.join(declared(), ALLOWED | {"differentialPrivacy": {"maxEpsilon": "8"}}, evaluator=True)

    site.record.share("earlier", "source", 2.0, divergences(0.1, 1.0, 10))
    with pytest.raises(PolicyError, match="were trained on with differential privacy"):
        site.join(declared())
    (conflict,) = beyond_record(PolicySpec.model_validate(ALLOWED), study(declared()), site.record)
    assert "were trained on with differential privacy" in conflict


def test_a_steward_sees_the_conflict_only_without_the_permission():
    pooled = {"name": "n", "type": "Category", "values": ["a", "b"], "other": "b"}
    offered = study(declared(columns=[pooled, DAY]))
    allowing = {"table": {"splitByTime": True, "otherValues": True}, "minExamples": 1}
    assert conflicts(PolicySpec.model_validate(allowing), offered, {}) == []
    (conflict,) = conflicts(PolicySpec(min_examples=1), offered, {})
    assert conflict.startswith("table.splitByTime")


def test_a_steward_sees_the_date_and_the_refusal_before_approving(tmp_path):
    site = Site(tmp_path)
    visits().to_csv(tmp_path / "visits.csv", index=False)
    site.join(declared(), source=tmp_path / "visits.csv")
    offered = study(declared("2021-03-04"))
    assert "rows with 'day' from 2021-03-04 on" in "".join(summary._columns(offered))

    policy = PolicySpec.model_validate(ALLOWED | {"dataset": "visits"})
    file = PolicyFile(api_version="metisfl.dev/v1alpha1", kind="SitePolicy", spec=policy, approved=offered)
    policy_json = file.model_dump_json(by_alias=True, exclude_none=True)
    parameters = {"data": str(tmp_path / "visits.csv")}
    exception, (refusal,), _, _ = findings(policy_json, parameters, str(site.record.folder))
    assert "differ by 3 persons" in refusal
    excepting = ALLOWED | {"rowSetExceptions": [exception]}
    site.join(json.loads(offered.declaration), excepting, source=tmp_path / "visits.csv")


def test_known_code_needs_approval_for_each_new_date():
    offers = [Mock(terms=study(declared(date)), files={}, statement=None) for date in (None, DATE, "2021-04-01")]
    known = [[review.is_known(offer, [approved]) for approved in offers] for offer in offers]
    assert known == np.eye(3, dtype=bool).tolist()
