"""A site's options change only the column that they name, and the advice of each refusal is safe to follow."""

import json
import re
import shlex

import pytest

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.proto.v1 import model_pb2
from metisfl.sites.policy import PolicySpec
from metisfl.spec.learner import LearnerSpec
from metisfl_learner.privacy.rules import PolicyError, PolicyRules
from metisfl_learner.tables.contribution import StatisticsNeeded
from metisfl_learner.terms import Terms
from metisfl_reader.errors import TableError
from metisfl_reader.options import FileOptions
from tests.unit.learner.tables.sites import category, context_for, read, text_file, workbook

CHOL = {"name": "chol", "min": "50", "max": "700"}
COLUMNS = [CHOL, "vessels", category("sex", "0", "1")]
EXPECTED = {"chol": [210.5, None, None, 180], "vessels": [0, 2, 0, -1], "sex": ["0", "1", None, "0"]}
CLEAN = "chol,vessels,sex\n210.5,0,0\n,2,1\n,0,\n180,-1,0\n"


def following_advice(path, columns, choice=-1, **placeholders):
    """Sets the parameter that each refusal names, as a shell and a Federation would take it, until the file is read."""
    parameters = {}
    for _ in range(5):
        try:
            return read(path, columns, parameters)
        except TableError as error:
            advised = re.findall(r"parameter ('table\.[^']*'|table\.\S+=[^\s,]+)", str(error))
        assert advised, f"no advice with {parameters}"
        key, _, value = shlex.split(advised[choice])[0].partition("=")
        parameters[key] = placeholders.get(value, value)
        LearnerSpec(entrypoint="m:C", parameters=parameters)
    raise AssertionError(f"still refused with {parameters}")


@pytest.mark.parametrize(
    "text",
    [
        CLEAN.replace("\n,", "\n0,"),
        CLEAN.replace("\n,2", "\n0.0,2").replace("\n,0", "\n-1,0"),
        CLEAN.replace("\n,2", "\n9999,2").replace("\n,0", "\nnot done,0"),
        CLEAN.replace("\n,", "\ninf,"),
        CLEAN.replace(",0,\n", ",0,2\n"),
        CLEAN.replace(",0,\n", ",0,-1\n"),
        CLEAN.replace("vessels", "Vessel #"),
        CLEAN.replace(",", ";").replace(".", ",").replace(";2;", ";2.0;").replace(";-1;", ";-1.0;"),
    ],
)
def test_following_the_advice_gives_the_clean_values(text, tmp_path):
    assert following_advice(text_file(tmp_path, text), COLUMNS) == EXPECTED


@pytest.mark.parametrize("name", ["Größe", "pre/post wt", "体重", "a.b c", "long name " * 9 + "x"])
def test_advice_can_be_followed_for_any_name(name, tmp_path):
    path = text_file(tmp_path, f"{name},身長\n0,0\n60,1\n")
    assert following_advice(path, [CHOL | {"name": name}, "身長"]) == {name: [None, 60], "身長": [0, 1]}


@pytest.mark.parametrize(("choice", "number"), [(0, 1.234), (1, 1234)])
def test_advice_on_a_decimal_mark_decides_one_column(choice, number, tmp_path):
    assert following_advice(text_file(tmp_path, "a;b\n1.234;7\n"), ["a", "b"], choice) == {"a": [number], "b": [7]}


def test_advice_on_headings_and_spellings(tmp_path):
    path = text_file(tmp_path, CLEAN.replace("vessels", "ca"))
    assert following_advice(path, COLUMNS, HEADING="ca") == EXPECTED
    path = text_file(tmp_path, CLEAN.partition("\n")[2])
    assert following_advice(path, COLUMNS, **{"age|sex|…": "chol|vessels|sex"}) == EXPECTED
    path = text_file(tmp_path, CLEAN.replace(",1\n", ",m\n"))
    assert following_advice(path, COLUMNS, 0, **{"m->VALUE": "m->1"}) == EXPECTED


@pytest.mark.parametrize(
    ("text", "message"),
    [
        (CLEAN.replace("180", "180 mg"), "'180 mg' is not a number; correct it$"),
        (
            CLEAN.replace("180", "<60"),
            "'<60' is not a number; .*'table.values.chol=<60->NUMBER'. A new study .* detectionLimits: true",
        ),
        (CLEAN.replace("180", "No"), "'No' is not a number; write no as 0 and yes as 1, .* table.values.chol$"),
        (CLEAN.replace("180", "2024-05-01"), "is a date or a time"),
        (CLEAN.replace("180", '"180,5"').replace(",2,", ",2.5,"), "write all numbers with one mark$"),
        (CLEAN.replace("sex\n", "sex\nmg/dl,count,\n"), "row 2 has words such as 'mg/dl' in place of numbers"),
        (CLEAN.replace("sex\n", "sex\n-,-,-\n"), "row 2 has only dashes"),
        (CLEAN + CLEAN, "row 6 repeats the headings"),
        (CLEAN + "390.5,1,Total\n", "row 6 has 'Total'"),
        (CLEAN + "Mean,,\n", "row 6 begins with 'Mean'"),
    ],
)
def test_no_marker_is_advised_that_would_lose_a_measurement_or_add_a_row(text, message, tmp_path):
    with pytest.raises(TableError, match=message) as raised:
        read(text_file(tmp_path, text), COLUMNS)
    assert "table.missing" not in str(raised.value)


def test_options_of_columns_in_python_and_as_parameters(tmp_path):
    path = text_file(tmp_path, "Cholesterin,vessels,sex\n210.5,0,1\n0,2,2.0\n0,0,9\n180,-1,1\n")
    columns = {"chol": {"heading": "cholesterin", "missing": [0]}, "sex": {"values": {1: 0, 2: 1}, "missing": 9}}
    assert read(path, COLUMNS, columns=columns) == EXPECTED
    parameters = {"table.values.SEX": "1->0|2->1"}
    assert read(path, COLUMNS, parameters, columns=columns | {"sex": {"missing": "9"}}) == EXPECTED


def test_spellings_ignore_case_unless_it_tells_values_apart(tmp_path):
    path = text_file(tmp_path, "g,pay\nAA,HIGH\naa,low \nAa,>50k\n")
    parameters = {"table.values.g": "aa->Aa", "table.values.pay": "high->>50K|low-><=50K"}
    found = read(path, [category("g", "AA", "Aa"), category("pay", "<=50K", ">50K")], parameters)
    assert found == {"g": ["AA", "Aa", "Aa"], "pay": [">50K", "<=50K", ">50K"]}


@pytest.mark.parametrize(
    ("parameters", "message"),
    [
        ({"table.missing.chl": "0"}, "options for a column 'chl'"),
        ({"table.sheet.chol": "0"}, "no parameter table.sheet.chol"),
        ({"table.values.sex": "m=1"}, "must name each spelling once"),
        ({"table.values.sex": "m->male"}, "maps to 'male', which is none of the values"),
        ({"table.values.chol": "a->b"}, "can only map texts to numbers"),
        ({"table.values.chol": "999->0"}, "can only map texts to numbers"),
        ({"table.heading.chol": "vessels"}, "would both be read from column 2"),
        ({"table.names": "vessels,chol,sex"}, "row 1 has headings, which differ"),
        ({"table.limit": "nan"}, "must be a number of GiB"),
    ],
)
def test_mistakes_in_options_are_refused(parameters, message, tmp_path):
    with pytest.raises(TableError, match=message):
        read(text_file(tmp_path, CLEAN), COLUMNS, parameters)


def test_names_must_fit_the_file(tmp_path):
    rows = [[210.5, 0, 0], [None, 2, 1], [None, 0], [180, -1, 0]]
    names = ["chol", "vessels", "sex"]
    assert read(workbook(tmp_path, data=rows), COLUMNS, names=names) == EXPECTED
    assert read(text_file(tmp_path, CLEAN), COLUMNS, names=names) == EXPECTED
    with pytest.raises(TableError, match="has 4 names, and the rows have 3 cells"):
        read(workbook(tmp_path, data=rows), COLUMNS, names=["id", *names])
    with pytest.raises(TableError, match=r"units or headings, remove parameter table\.names"):
        read(workbook(tmp_path, data=[["a", "b", "c"], *rows]), COLUMNS, names=names)


@pytest.mark.parametrize(("marker", "named"), [("0", ["'vessels'"]), ("-999", [])])
def test_a_marker_for_all_columns_warns_if_it_is_a_possible_value(marker, named, tmp_path):
    context = context_for(COLUMNS, {"table.missing": marker})
    context.table(text_file(tmp_path, CLEAN.replace("\n,", f"\n{marker},") + f"99,{marker},1\n"))
    warnings = [each.message for each in context.warnings.latest if each.reason == "ValuesTakenAsMissing"]
    assert re.findall("'.*'", "".join(warnings)) == named


def check_policy(parameters, own=None, /, **policy):
    rules = PolicyRules(PolicySpec.model_validate({"table": {"columns": ["age"]}, **policy}), own or {})
    table = json.dumps({"columns": [{"name": "age"}]})
    rules.check_terms(Terms.of(pb.JoinResponse(codec=model_pb2.CODEC_FLOAT32, table=table, parameters=parameters)))


@pytest.mark.parametrize(
    ("parameters", "own"),
    [
        ({"table.heading.age": "hiv"}, {}),
        ({"table.heading.AGE": "hiv"}, {"table.heading.age": "Alter"}),
        ({"table.names": "hiv|age"}, {}),
        ({"table.missing.hiv": "0"}, {}),
        ({"table.values.age": "1->2"}, {}),
        ({"table.labels.age": "ignore"}, {}),
        ({"table.sheet": "Results"}, {"table.names": "age|hiv"}),
        ({"table.separator": ","}, {"table.names": "age|hiv"}),
    ],
)
def test_a_federation_cannot_give_an_allowed_name_to_another_column(parameters, own):
    for policy in ({}, {"parameters": {name: ["*"] for name in parameters}}):
        with pytest.raises(PolicyError, match=r"spec\.table\.columns: only the site may set"):
            check_policy(parameters, own, **policy)
    check_policy(parameters, own, parameters={name: [value] for name, value in parameters.items()})
    check_policy(parameters, own | dict.fromkeys(parameters, "the site's"))


@pytest.mark.parametrize("option", ["missing", "sheet", "decimal", "separator", "encoding", "of-a-later-release"])
def test_a_federation_cannot_drop_rows_or_values_under_a_policy(option):
    given = {f"table.{option}": "97"}
    for policy in ({}, {"parameters": {f"table.{option}": ["*"]}}):
        with pytest.raises(
            PolicyError, match=rf"table\.columns: only the site may set the parameter 'table\.{option}'"
        ):
            check_policy(given, {}, **policy)
    check_policy(given, {}, parameters={f"table.{option}": ["97"]})
    check_policy(given, {f"table.{option}": "the site's"})


def test_a_federation_may_set_harmless_options_under_a_policy():
    check_policy({"table.limit": "8", "table.summaries": "none", "table.evaluateOn": "all"}, {})


def test_an_evaluators_choice_of_rows_does_not_change_how_a_file_is_read():
    assert FileOptions().overridden_by({"table.evaluateOn": "heldOut", "table.decimal": ","}) == FileOptions(
        decimal=","
    )


@pytest.mark.parametrize("units", [",-,-", "-,-,-", "-,,", " ,–,"])
def test_dashes_below_the_headings_are_no_row_of_missing_values(units, tmp_path):
    with pytest.raises(TableError, match="row 2 has only dashes"):
        read(text_file(tmp_path, f"a,b,c\n{units}\n1,2,3\n"), ["a", "b", "c"])


@pytest.mark.parametrize(("values", "own"), [(("-", "+"), {}), (("no", "+"), {"table.values.c": "- ->no"})])
def test_a_dash_can_be_a_value_in_the_first_row(values, own, tmp_path):
    path = text_file(tmp_path, "a,b,c\n,-,-\n1,2,+\n")
    assert read(path, ["b", category("c", *values)], own) == {"b": [None, 2], "c": list(values)}


def test_the_person_can_have_another_heading(tmp_path):
    path = text_file(tmp_path, "Fall,n\n" + "".join(f"P{n // 2},{n // 2}\n" for n in range(100)))
    table = context_for(["n"], {"table.heading.patient": "Fall"}, person="patient").table(path)
    assert len(table.test.x)
    assert not set(table.train.x[:, 0]) & set(table.test.x[:, 0])


def test_a_warning_outlasts_the_wait_for_the_statistics(tmp_path):
    path = text_file(tmp_path, CLEAN)
    first, second = (context_for(COLUMNS, {"table.missing": "0"}, statistics="BeforeTraining") for _ in range(2))
    second.tables.kept, second.tables.alone = first.tables.kept, True
    with pytest.raises(StatisticsNeeded):
        first.table(path, held_out=0)
    path.unlink()
    second.table(path, held_out=0)
    assert "ValuesTakenAsMissing" in [each.reason for each in second.warnings.latest]
