"""The parts of a date are those that pandas finds, however a site writes its dates."""

import json
import time
from unittest.mock import Mock

import numpy as np
import pandas as pd
import pytest

from metisfl.federation.terms import table_of
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.proto.v1 import model_pb2
from metisfl.sites.policy import PolicySpec
from metisfl.sites.record import Record
from metisfl.sites.settings import SiteSettings
from metisfl.sites.study_terms import StudyTerms
from metisfl.spec import SpecError
from metisfl.spec.studies import analyses_json
from metisfl.tables.preparation import Preparation
from metisfl.tables.questions import Moments
from metisfl.wire.model_files import PREPARATION_FILE
from metisfl_analyses.runner import AnalysisRunner
from metisfl_analyses.sums import Census
from metisfl_driver.local.inputs import mock
from metisfl_learner.privacy.gate import Gate
from metisfl_learner.privacy.rules import PolicyError
from metisfl_learner.tables import read_inputs
from metisfl_learner.tables.access import TableAccess
from metisfl_learner.tables.contribution import StatisticsNeeded
from metisfl_learner.tables.splitting import Share
from metisfl_learner.terms import Terms
from metisfl_learner.warnings.pending_warnings import PendingWarnings
from metisfl_reader.errors import TableError
from metisfl_reader.options import FileOptions
from metisfl_site.offers.table_jobs.site_columns import described
from tests.support.analyses_in_memory import run
from tests.support.derived_tables import federation, site_of

pytestmark = pytest.mark.extended

DATE = {"name": "seen", "type": "Date", "parts": ["Hour", "Weekday", "Month", "Year"], "min": "1800", "max": "2199"}
UNSCALED = {"statistics": "Disabled", "scaling": "None"}
SPEC = federation([DATE], UNSCALED).spec

INSTANTS = pd.Series(
    [
        *pd.date_range("2019-12-28 00:30", periods=60, freq="211h", tz="UTC"),
        # Berlin changes its clocks in these nights, and the last one is a leap day.
        *pd.date_range("2021-03-27 22:30", periods=5, freq="h", tz="UTC"),
        *pd.date_range("2021-10-30 22:30", periods=5, freq="h", tz="UTC"),
        pd.Timestamp("2020-02-28 23:30", tz="UTC"),
    ]
)
BERLIN = INSTANTS.dt.tz_convert("Europe/Berlin")
LOCAL = BERLIN.dt.tz_localize(None)
IN_BERLIN = {"table.timezone": "Europe/Berlin"}
IN_SAO_PAULO = {"table.timezone": "America/Sao_Paulo"}


def read(source, parameters=None, spec=SPEC, **fields):
    options = FileOptions().overridden_by(parameters or {})
    source = pd.DataFrame({"seen": source, "other": 1}) if isinstance(source, list | pd.Series) else source
    return TableAccess(table_of(spec), **fields).read(source, Share.of(0, None), options, None, Mock(), Mock())


def assert_parts(table, dates):
    expected = {
        "seen_hour": list(map(str, dates.dt.hour)),
        "seen_weekday": list(dates.dt.day_name().str[:3]),
        "seen_month": list(dates.dt.month_name().str[:3]),
        "seen_year": list(dates.dt.year),
    }
    assert table.frame.to_dict("list") == expected


@pytest.mark.parametrize(
    ("cells", "parameters"),
    [
        (LOCAL.dt.strftime("%Y-%m-%d %H:%M:%S"), {}),
        (LOCAL.dt.strftime("%Y-%m-%dT%H:%M:59.999"), {}),
        (LOCAL.dt.strftime("%Y-%m-%d %H:%M"), {"table.timezone": "Asia/Tokyo"}),
        (LOCAL.dt.strftime("%d.%m.%Y %H:%M"), {"table.dates": "DD.MM.YYYY"}),
        (LOCAL.dt.strftime("%m/%d/%Y, %I:%M:%S\u202f%p"), {"table.dates.seen": "MM/DD/YYYY"}),
        (LOCAL.dt.strftime("%d%b%Y:%H:%M:%S"), {"table.dates": "DDMMMYYYY"}),
        (LOCAL.dt.strftime("%B %d, %Y %H:%M"), {"table.dates": "MMM DD, YYYY"}),
        (BERLIN.map(pd.Timestamp.isoformat), {}),
        (BERLIN.dt.strftime("%Y-%m-%d %H:%M:%S %z"), {}),
        (INSTANTS.dt.strftime("%Y-%m-%dT%H:%M:%SZ"), IN_BERLIN),
        (INSTANTS.dt.strftime("%Y-%m-%d %H:%M:%S UTC"), {"table.timezone.seen": "Europe/Berlin"}),
        (INSTANTS.dt.tz_convert("America/St_Johns").map(str), IN_BERLIN),
        (BERLIN.map(str).where(INSTANTS.index % 2 == 0, INSTANTS.map(str)), IN_BERLIN),
        (LOCAL.dt.strftime("%Y-%m-%dT%H:%MZ"), {"table.timezone": "UTC"}),
    ],
)
def test_each_spelling_gives_the_parts_of_local_time(cells, parameters):
    assert_parts(read(cells, parameters), LOCAL)


@pytest.mark.parametrize(
    ("suffix", "dates", "parameters"),
    [("xlsx", LOCAL, {}), ("parquet", LOCAL, {}), ("parquet", BERLIN, {}), ("parquet", INSTANTS, IN_BERLIN)],
)
def test_stored_times_give_the_same_parts(suffix, dates, parameters, tmp_path):
    frame = pd.DataFrame({"seen": dates, "other": 1})
    (frame.to_excel if suffix == "xlsx" else frame.to_parquet)(tmp_path / f"site.{suffix}", index=False)
    assert_parts(read(tmp_path / f"site.{suffix}", parameters), LOCAL)


@pytest.mark.parametrize("parameters", [{}, IN_BERLIN, IN_SAO_PAULO])
@pytest.mark.parametrize("rows", [1, 20])
def test_a_date_that_is_stored_as_midnight_in_utc_keeps_its_day(parameters, rows):
    dates = pd.Series(pd.date_range("2020-01-01", periods=rows, tz="UTC"))
    derived = [{"name": "days", "value": "seen - '2020-01-01'"}]
    spec = federation([DATE | {"parts": ["Weekday", "Year"]}], UNSCALED, derived=derived).spec
    expected = {"seen_weekday": list(dates.dt.day_name().str[:3]), "seen_year": [2020] * rows, "days": [*range(rows)]}
    for cells in (dates, dates.dt.strftime("%Y-%m-%dT%H:%M:%SZ")):
        assert read(cells, parameters, spec).frame.to_dict("list") == expected


def test_midnight_in_utc_is_converted_if_the_hour_is_a_part():
    assert_parts(read(["2020-01-01T00:00:00Z"], IN_SAO_PAULO), pd.Series([pd.Timestamp("2019-12-31 21:00")]))


def test_the_end_of_a_day_is_the_start_of_the_next():
    expected = pd.Series(pd.to_datetime(["2020-12-31 23:00", "2021-01-01 00:00"]))
    assert_parts(read(["2020-12-31 23:00", "2020-12-31 24:00:00"]), expected)


def test_dates_before_1970_have_the_right_parts():
    dates = pd.Series(pd.date_range("1801-01-01", "2198-01-01", periods=500))
    assert_parts(read(dates), dates)


def test_the_zone_of_the_machine_does_not_matter(monkeypatch):
    try:
        with monkeypatch.context() as patch:
            patch.setenv("TZ", "Pacific/Auckland")
            time.tzset()
            for dates in (LOCAL, BERLIN, INSTANTS):
                assert_parts(read(dates, IN_BERLIN), LOCAL)
    finally:
        time.tzset()


@pytest.mark.parametrize(
    ("cells", "parameters", "message"),
    [
        (["2020-07-01T08:00:00Z"], {}, "row 1, .* is in UTC.*table.timezone=Europe/Berlin"),
        (["2020-07-01 08:00+01:00", "2020-12-01 08:00+00:00"], {}, "row 2, .* is in UTC"),
        (["2020-07-01 08:00"], {"table.timezone": "Berlin"}, "must be the name of a time zone"),
        (["2020-07-01 08:00"], {"table.timezone.seen": "localtime"}, "must be the name of a time zone"),
        (["2020-07-01 08:00"], {"table.timezone": "../UTC"}, "must be the name of a time zone"),
        (["03/04/2020 08:00"], {}, "is not a date .*table.dates.seen"),
        (["03/04/2020 08:00", "04/25/2020 08:00"], {"table.dates": "DD/MM/YYYY"}, "row 2, .* is not a date"),
        (["2020-07-01 24:30"], {}, "is not a date"),
        (["1 Marsh 2020 08:00"], {"table.dates": "D MMM YYYY"}, "is not a date"),
        (["2020-07-01 08:00", "unknown"], {}, "table.missing.seen=unknown"),
        ([f"0{day}/04/2020 08:00" for day in range(1, 9)], {}, "table.dates.seen=DD.MM.YYYY$"),
        (["2020-07-01 13:00 AM"], {}, "is not a date"),
        (["2020-07-01 08:00 EST"], {}, "is not a date"),
        ([44013.33], {}, "is not a date"),
        (["2020-07-01", "2020-07-02"], {}, "no time of day; .* remove the part Hour"),
        (list(pd.date_range("2020-07-01", periods=10)), {}, "no time of day"),
        (list(pd.date_range("2020-07-01", periods=10, tz="UTC")), IN_SAO_PAULO, "no time of day"),
    ],
)
def test_a_doubtful_time_is_refused(cells, parameters, message):
    with pytest.raises(TableError, match=message):
        read(cells, parameters)


def test_midnight_can_be_left_out_and_a_missing_date_has_no_parts():
    table = read(["2020-07-01", "2020-07-01 01:00", None])
    assert list(table.frame["seen_hour"][:2]) == ["0", "1"]
    assert table.frame.iloc[2].isna().all()
    assert not table.train.x[2, :-1].any()
    assert list(read(["2020-07-01 00:00:00"]).frame["seen_hour"]) == ["0"]


def test_expressions_read_parts_and_still_count_whole_days():
    derived = [
        {"name": "days", "value": "seen - '2020-01-01'"},
        {"name": "night", "value": "seen_hour in (0, 1, 2) and seen_weekday != 'Sun'"},
    ]
    spec = federation([DATE | {"auxiliary": True}], UNSCALED, derived=derived, where="seen_year == 2020").spec
    frame, dates = read(LOCAL, spec=spec).frame, LOCAL[LOCAL.dt.year == 2020]
    assert list(frame) == ["days", "night"]
    assert list(frame["days"]) == list(dates.dt.day_of_year - 1)
    assert list(frame["night"]) == list((dates.dt.hour < 3) & (dates.dt.day_of_week != 6))


def test_an_exported_model_prepares_each_row_as_the_training_did(tmp_path):
    (tmp_path / PREPARATION_FILE).write_text(Preparation.of(SPEC.derived_table, None).to_json())
    trained = read(LOCAL).train.x
    # This row alone would not show its day order.
    row = int(np.flatnonzero((LOCAL.dt.day <= 12) & (LOCAL.dt.day != LOCAL.dt.month))[0])
    batch = pd.DataFrame({"seen": [LOCAL[row].strftime("%d/%m/%Y %H:%M")]})
    np.testing.assert_array_equal(read_inputs(tmp_path, batch, dates="DD/MM/YYYY"), trained[[row]])
    np.testing.assert_array_equal(read_inputs(tmp_path, pd.DataFrame({"seen": BERLIN}), strict=False), trained)
    with pytest.raises(TableError, match="name the column's format"):
        read_inputs(tmp_path, batch)


def test_the_bounds_of_a_date_are_years():
    spec = federation([DATE | {"min": "2020", "max": "2021"}], {"statistics": "Disabled", "scaling": "Range"}).spec
    with pytest.raises(TableError, match="the year of seen is below its min of 2020"):
        read(LOCAL, spec=spec)
    np.testing.assert_array_equal(
        read(LOCAL, spec=spec, clips=True).train.x[:, -1], np.where(LOCAL.dt.year > 2020, 1, -1)
    )
    invented = pd.to_datetime(mock.invented(spec, 0)["seen"])
    assert (set(invented.year), len(set(invented.hour))) == ({2020, 2021}, 24)
    assert len(invented) >= 600


@pytest.mark.parametrize(
    ("columns", "table", "message"),
    [
        ([DATE, "Seen hour"], {}, "there already is a column 'seen_hour'"),
        ([DATE | {"parts": ["Year", "Year"]}], {}, "has the part Year twice"),
        ([DATE | {"parts": ["Hour"]}], {}, "require the part Year"),
        ([{"name": "seen", "parts": ["Hour"]}], {}, "no other type has parts"),
        ([{"name": "seen", "type": "Date", "parts": ["Year"]}], {"scaling": "Range"}, "every date with the part Year"),
    ],
)
def test_a_wrong_declaration_is_refused(columns, table, message):
    with pytest.raises(SpecError, match=message):
        federation(columns, table)


def test_a_date_without_parts_is_sent_without_the_field():
    without = federation([{"name": "seen", "type": "Date"}, "age"])
    assert json.loads(table_of(without.spec))["columns"][0] == {"name": "seen", "type": "Date"}
    assert "parts" not in StudyTerms.of(without, "uid", without.spec.learner_groups[0]).declaration


def terms_of(spec):
    fields = {"table": table_of(spec), "analyses": analyses_json(spec.analyses), "federation_uid": "uid"}
    return Terms.of(pb.JoinResponse(codec=model_pb2.CODEC_FLOAT32, federation="f", **fields))


def test_a_policy_allows_parts_exactly_if_it_allows_their_column():
    def accept(*allowed):
        policy = PolicySpec.model_validate({"table": {"columns": list(allowed)}})
        Gate(SiteSettings(policy)).accept(terms_of(SPEC), Mock())

    accept("seen")
    with pytest.raises(PolicyError, match="may not read the column 'seen'"):
        accept(*SPEC.recipe.parts)


def analyse(folder, dates, analysis):
    """Answer the first questions of an analysis, at a site whose policy refuses similar sets of rows."""
    pd.DataFrame({"seen": dates, "age": 20 + np.arange(len(dates)) % 61}).to_csv(folder / "site.csv", index=False)
    spec = federation([DATE, "age"], analyses=[{"name": "it", "type": "Table", **analysis}]).spec
    policy = PolicySpec.model_validate({"analyses": ["Table"], "expressions": True})
    gate = Gate(SiteSettings(policy), row_record=Record(folder / "records", "patients"))
    gate.accept(terms := terms_of(spec), Mock())
    site = site_of(spec, folder / "site.csv")
    sums = gate.begin_sums(terms, site.rows, Mock(), Mock(), site.used_rows)
    for question in (Census(), AnalysisRunner(spec.analyses[0], spec.derived_table, masked=False).first()):
        sums.release_answer(question.to_json(), site.answer(question.to_json()))
    return site.used_rows()


def test_the_rules_on_sets_of_rows_cover_parts(tmp_path):
    with pytest.raises(PolicyError, match="single out fewer than 11 persons"):
        analyse(tmp_path, LOCAL, {"columns": ["age"], "where": "seen_hour == 3"})
    used = analyse(tmp_path, LOCAL, {"columns": ["seen_weekday"]})
    assert used.sources["seen_weekday"] == ["seen"]
    np.testing.assert_array_equal(used.sets["it"][-1], True)


def test_a_rare_hour_does_not_follow_from_the_missing_values_of_another_part():
    hours = np.repeat([8, 9, 20, np.nan], [103, 62, 1, 17])
    dates = pd.Series(pd.Timestamp("2020-07-01") + pd.to_timedelta(hours, unit="h"))
    frame = read(dates).frame[["seen_hour", "seen_weekday"]].astype("category")
    lines = run(frame, type="Table", masked=False).characteristics
    exact = {line.value: line.cells[0].count for line in lines if line.cells[0].count and not line.cells[0].rounded}
    assert exact == {"9": 62, "Wed": 166, None: 17}


def test_a_sites_description_names_no_type_that_earlier_coordinators_lack(tmp_path):
    pd.DataFrame({"seen": LOCAL, "age": 50.5}).to_csv(tmp_path / "site.csv", index=False)
    columns = described({"data": str(tmp_path / "site.csv")}, PolicySpec())["columns"]
    assert columns[0] == {"name": "seen", "type": "Other"}


@pytest.mark.parametrize(("step", "named"), [("5h", "'dose';"), ("1s", "'seen_year', 'dose';")])
def test_a_short_period_and_the_name_of_the_site_are_no_constant_columns(step, named):
    spec = federation([DATE, {"name": "Site", "type": "Category", "values": ["north", "south"]}, "dose"]).spec
    frame = pd.DataFrame({"seen": pd.date_range("2020-07-01 08:00", periods=50, freq=step), "site": "north", "dose": 0})
    with pytest.raises(StatisticsNeeded) as needed:
        read(frame, spec=spec)
    gate, warnings, question = Gate(), PendingWarnings(), Moments().to_json()
    gate.accept(terms := terms_of(spec), Mock())
    sums = gate.begin_sums(terms, 50, Mock(), warnings, None)
    sums.release_answer(question, needed.value.contribution.answer(question))
    (warning,) = warnings.latest
    assert f"rows: {named}" in warning.message
    assert "Site" not in warning.message
