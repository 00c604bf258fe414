"""Expressions against Python's own evaluation of each row, their mistakes, and the counts of excluded rows."""

import math
import random
import re

import numpy as np
import pytest

from metisfl.spec import SpecError, parse_federation
from metisfl.spec.derived import Recipe, read_table
from metisfl.tables import flow
from metisfl.tables.evaluation import DerivedColumns

NAN = math.nan
COLUMNS = [
    {"name": "a"},
    {"name": "b"},
    {"name": "größe (cm)"},
    {"name": "stage", "type": "Category", "values": ["I", "II", "3"]},
    {"name": "seen", "type": "Date"},
]


def computed(value, values=None, **columns):
    recipe = Recipe(table={"columns": COLUMNS}, derived=[{"name": "it", "value": value, "values": values}])
    arrays = {name: np.array(each, np.int32 if name == "stage" else float) for name, each in columns.items()}
    evaluation = DerivedColumns(recipe, arrays, size := len(next(iter(arrays.values()))))
    faults = evaluation.trace(["it"], np.ones(size, bool)).faults
    return evaluation.column("it"), {place.node.text: np.flatnonzero(rows).tolist() for place, rows in faults.items()}


def drawn(chance, depth, *, condition=False):
    if not depth and not condition:
        return chance.choice(["a", "b", "2", "0.5", "-1"])
    numbers = ["{n} + {n}", "{n} - {n}", "{n} * {n}", "min(a - {n}, {n})", "max(a, {n}, b)", "abs({n})", "-{n}", "{c}"]
    forms = ["a * {n} < {n}", "{n} == b", "{n} <= a * {n} != {n}", "a * {n} in (1, -1)", "b * {n} not in [2]"]
    forms += ["{c} and {c}", "{c} or {c} or {c}", "not {c}"] * bool(depth)
    form = chance.choice(forms if condition else [*numbers, "{n} if {c} else {n}"])
    return re.sub(r"\{(.)\}", lambda part: f"({drawn(chance, max(depth - 1, 0), condition=part[1] == 'c')})", form)


def test_complete_rows_get_the_values_of_python():
    a, b = (each.ravel().tolist() for each in np.meshgrid([-1.0, 0.0, 0.5, 2.0], [-2.0, 1.0, 2.0]))
    for seed in range(200):
        text = drawn(random.Random(seed), 3)
        expected = [eval(text, {"a": x, "b": y}) for x, y in zip(a, b, strict=True)]
        np.testing.assert_array_equal(computed(text, a=a, b=b)[0], expected, text)


@pytest.mark.parametrize(
    ("value", "expected"),
    [
        ("a > 0", [NAN, NAN, NAN, 1]),
        ("not a in (1, 2)", [NAN, NAN, NAN, 0]),
        ("a and b", [0, NAN, NAN, NAN]),
        ("b and a", [0, NAN, NAN, NAN]),
        ("a or b", [NAN, 1, NAN, 1]),
        ("min(a, 5) ** 0", [NAN, NAN, NAN, 1]),
        ("5 if b else None", [NAN, 5, NAN, NAN]),
        ("b if missing(a) else a", [0, 1, NAN, 1]),
    ],
)
def test_a_result_is_missing_if_it_depends_on_a_missing_value(value, expected):
    np.testing.assert_array_equal(computed(value, a=[NAN, NAN, NAN, 1], b=[0, 1, NAN, NAN])[0], expected)


def test_categories_cuts_dates_and_backticks():
    assert computed("cut(a, 20, 50)", ["s", "m", "l"], a=[20, 20.5, 50, 51, NAN])[0].tolist() == [0, 1, 1, 2, -1]
    merged = computed("'late' if stage in ('II', 3) else stage", ["late", "3", "II", "I"], stage=[0, 1, 2, -1])
    assert merged[0].tolist() == [3, 0, 0, -1]
    assert computed("min(seen + 1, '1970-01-11') - '1970-01-02'", seen=[3, 30])[0].tolist() == [3, 9]
    assert computed("`größe (cm)` /\n 100 + `a`", **{"größe (cm)": [150], "a": [1]})[0].tolist() == [2.5]


def test_only_a_difference_that_is_due_to_rounding_is_ignored():
    a, b = [1.2, 1.4, 1.2 - 1e-9, 1e15], [0.9, 1.1, 0.9, 1e15 - 1]
    assert computed("a - b >= 0.3", a=a, b=b)[0].tolist() == [1, 1, 0, 1]
    assert computed("a > 0", a=[1e-300, 0])[0].tolist() == [1, 0]


def test_only_rows_that_reach_an_operation_can_fail_in_it():
    assert computed("log(a)", a=[1, 0, NAN, -1])[1] == {"log(a)": [1, 3]}
    assert not any(computed("log(a) if a > 0 else 0", a=[1, 0])[1].values())
    assert not any(computed("a != 0 and 1 / a > 2", a=[1, 0])[1].values())
    assert computed("not a", a=[1, 2])[1] == {"a": [1]}


def federation(**fields):
    spec = {"table": {"columns": COLUMNS}, "learnerGroups": [{"name": "sites"}], **fields}
    spec |= {} if "analyses" in fields else {"learner": {"entrypoint": "own:Learner"}}
    document = {"apiVersion": "metisfl.dev/v1alpha1", "kind": "Federation", "metadata": {"name": "f"}, "spec": spec}
    return parse_federation(document)


@pytest.mark.parametrize(
    ("where", "message"),
    [
        ("`größe (cm)` > 1 and stagee == 'I'", r"character 22 of .*and ▶stagee.*did you mean stage\?"),
        ("stage == 'IV'", r"▶'IV'\": 'IV' is none of the values"),
        ("stage > 'I'", "have no order"),
        ("a = 1", "a ▶= 1.*write '=='"),
        ("a > 1 & b > 1", "write 'and'"),
        ("a == 1 or 2", r"or ▶2.*COLUMN in \(1, 2\)"),
        ("a == 0 or 1", r"or ▶1.*COLUMN in \(1, 2\)"),
        ("stage in ('I' 'I')", "'I'▶ 'I'.*a comma is missing"),
        ("min(a, 100,000) > 1", "100,▶000.*without commas"),
        ("a > 1,5", "decimals have a point"),
        ("a == None", "write missing"),
        ("fu.date > 1", "backticks"),
        ("seen > 2020-01-01", "character"),
        ("seen > 2020", "a date is needed"),
        ("seen * 2 > a", "subtract another date"),
        ("a > 1 # or b", "comments"),
        ("a > max(a)", "no function looks at other rows"),
        ("__import__('os')", "no such function"),
        ("[a for a in b]", "not allowed"),
        ("a > 1e999", "finite"),
        ("-" * 900 + "a", "50 levels"),
        ("(" * 400 + "a" + ")" * 400, "nested"),
        ("0<(" * 40 + "a" + ")<1" * 40, "2000 operations"),
        ("a" * 1001, "at most 1000 characters"),
    ],
)
def test_a_mistake_is_shown_with_its_place(where, message):
    with pytest.raises(SpecError, match=f"spec.where: .*{message}"):
        federation(where=where)


def test_any_text_is_accepted_or_explained():
    words = [*"ab1()(),+-*<", "stage", "seen", "'I'", "'2020-01-01'", "None", "==", "in", "not", "and", "if", "else"]
    words += ["min(", "cut(", "missing(", "`", "é", "\0", "b''", "1j", "...", "*a", "'"]
    for chance in map(random.Random, range(3000)):
        text = " ".join(chance.choices(words, k=chance.randint(1, 6)))
        derived = [{"name": "it", "value": text, "values": chance.choice([None, ["I", "II"]])}]
        try:
            Recipe(table={"columns": COLUMNS}, derived=derived).resolved()
        except ValueError as error:
            message = str(error)
        else:
            message = "spec.derived[0].value: character"
        assert message.startswith("spec.derived[0].value: character"), text


NOISE = {"privacy": {"differentialPrivacy": {"epsilon": "3"}}}
UNSCALED = {"statistics": "Disabled", "scaling": "None"}


@pytest.mark.parametrize(
    ("table", "fields", "message"),
    [
        ({}, {"derived": [{"name": "A", "value": "b"}]}, "already is a column"),
        ({}, {"derived": [{"name": "c", "value": "c"}]}, "no column 'c'"),
        ({}, {"derived": [{"name": "c", "value": "a > 65", "values": ["Yes", "No"]}]}, "'Yes' must be the second"),
        ({"target": "seen"}, {}, "target must be the name"),
        ({"target": "d"}, {"derived": [{"name": "c", "value": "a"}]}, "target must be the name"),
        ({"target": "c"}, {"derived": [{"name": "c", "value": "a > b"}]}, "follows from the model's inputs"),
        ({"target": "a"}, {"derived": [{"name": "c", "value": "a > b"}]}, "is derived from 'a'"),
        (UNSCALED, {"where": "a > 1", **NOISE}, "where cannot be combined with differential privacy"),
        ({**UNSCALED, "target": "c"}, {"derived": [{"name": "c", "value": "seen - seen"}], **NOISE}, "derived target"),
        (UNSCALED, {"derived": [{"name": "c", "value": "None if a == 83 else 1"}], **NOISE}, "'c' needs min and max"),
        ({}, {"analyses": [{"name": "t", "type": "Table", "where": "c"}]}, "analysis 't': where: character 1"),
        ({}, {"analyses": [{"name": "t", "type": "Table", "columns": ["seen"]}]}, "only expressions can read it"),
    ],
)
def test_a_spec_that_cannot_work_is_refused(table, fields, message):
    with pytest.raises(SpecError, match=message):
        federation(table={"columns": COLUMNS, **table}, **fields)


def test_the_declaration_gives_the_same_table():
    spec = federation(derived=[{"name": "old", "value": "a > 65"}], where="old").spec
    assert read_table(spec.recipe.declaration()) == spec.derived_table
    assert [column.name for column in spec.derived_table.columns] == ["a", "b", "größe (cm)", "stage", "old"]


def test_no_exclusion_shows_a_small_count():
    criteria = Recipe(table={"columns": COLUMNS}, where="a > 0 and a > 1 and (a > 2 or b > 0)").criteria
    for chance in map(np.random.default_rng, range(300)):
        rows = chance.choice([0, 0, 1, 4, 10, 11, 50], 4)
        found = flow.exclusions(criteria, np.repeat(rows, 2), 11)
        assert sorted(text for each in found for text in each.criteria) == ["a > 0", "a > 1", "a > 2 or b > 0"]
        if 0 < rows.sum() < 11:
            assert [each.rows for each in found] == [None]
        else:
            assert sum(each.rows for each in found) == rows.sum()
            assert not any(0 < each.rows < 11 for each in found)


def test_many_rows_of_a_few_persons_are_a_small_count():
    criteria, first = Recipe(table={"columns": COLUMNS}, where="a > 0").criteria, np.arange(60) < 30
    counts = flow.counts([first, ~first], np.arange(60, dtype=np.uint64) % 6)
    assert [each.rows for each in flow.exclusions(criteria, np.array(counts), 11)] == [None]


def merged(value):
    table = {"columns": [{"name": "x", "type": "Category", "values": ["colon", "heart", "other"]}, {"name": "age"}]}
    recipe = Recipe(table=table, derived=[{"name": "y", "value": value, "values": ["heart", "other"]}])
    return DerivedColumns(recipe, {"x": np.array([0, 1, 2, -1], np.int32), "age": np.ones(4)}, 4).column("y").tolist()


@pytest.mark.parametrize(
    "value",
    [
        "'other' if x == 'colon' else x",
        "x if 'colon' != x else 'other'",
        "x if x not in ('colon', 'other') else 'other'",
        "'other' if x == 'colon' or age > 5 else x",
        "'other' if x == 'colon' else 'heart' if age > 5 else x",
    ],
)
def test_a_value_can_be_merged_into_another(value):
    assert merged(value) == [1, 0, 1, -1]


@pytest.mark.parametrize("condition", ["x != 'colon'", "x == 'colon' and age > 5"])
def test_a_value_that_a_condition_lets_through_must_be_declared(condition):
    with pytest.raises(ValueError, match="it can be 'colon'"):
        merged(f"'other' if {condition} else x")
