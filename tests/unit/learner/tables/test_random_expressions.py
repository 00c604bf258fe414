"""Random expressions on files of several formats, against exact arithmetic in each row. None is a missing value."""

import operator
import random
from datetime import date, timedelta
from fractions import Fraction

import numpy as np
import pandas as pd
import pytest

from metisfl.spec.derived import Recipe
from metisfl_reader.derivation import Derivation
from metisfl_reader.options import FileOptions
from metisfl_reader.reading import read_rows

pytestmark = pytest.mark.extended

NUMBERS = ["-0.3", "0", "0.1", "0.2", "0.3", "0.9", "1", "1.2", "1.6"]
GRADES, ARMS = ["10", "2", "1"], ["placebo", "drug"]
DAYS = [date(2020, 2, 27) + timedelta(each) for each in range(5)]
COLUMNS = [
    *({"name": name} for name in ("a", "b", "flag")),
    {"name": "grade", "type": "Category", "values": GRADES},
    {"name": "arm", "type": "Category", "values": ARMS},
    *({"name": name, "type": "Date"} for name in ("start", "stop")),
]
ARITHMETIC = {"+": operator.add, "-": operator.sub, "*": operator.mul}
ORDER = {"<": operator.lt, "<=": operator.le, "==": operator.eq, "!=": operator.ne, ">=": operator.ge}


def rows_of(chance):
    numbers = list(map(Fraction, NUMBERS))
    choices = [numbers, numbers, [False, True], GRADES, ARMS, DAYS, DAYS]
    return [
        {column["name"]: chance.choice([*own, None]) for column, own in zip(COLUMNS, choices, strict=True)}
        for _ in range(80)
    ]


def write(rows, path):
    frame = pd.DataFrame(rows).astype({"a": float, "b": float, "flag": "boolean"}).assign(row=range(len(rows)))
    if path.suffix == ".csv":
        return frame.astype({"flag": float}).to_csv(path, index=False)
    frame = frame.astype({"a": np.float32, "b": np.float32, "grade": float, "start": "M8[ns]", "stop": "M8[ns]"})
    if path.suffix == ".parquet":
        return frame.to_parquet(path)
    frame = frame.astype({"flag": float, "arm": "category"})
    return frame.to_stata(path, write_index=False, convert_dates={"start": "td", "stop": "tc"})


def column(name):
    return name, operator.itemgetter(name)


def combined(form, function, *parts, sees_missing=False):
    def value(row):
        values = [each(row) for _, each in parts]
        return None if None in values and not sees_missing else function(*values)

    return form.format(*(f"({text})" for text, _ in parts)), value


def number(chance, depth):
    if not depth:
        return column(chance.choice("ab"))
    one, other, text = number(chance, depth - 1), number(chance, chance.randrange(depth)), chance.choice(NUMBERS)
    sign, function = chance.choice(list(ARITHMETIC.items()))
    test = condition(chance, depth - 1)
    return chance.choice(
        [
            combined(f"{{}} {sign} {{}}", function, one, other),
            combined(f"{{}} {sign} {text}", lambda x: function(x, Fraction(text)), one),
            combined(f"{{}} {sign} {{}}", function, one, test),
            combined("abs({}) / 0.1", lambda x: abs(x) * 10, one),
            combined("min({}, {}) ** 2", lambda x, y: min(x, y) ** 2, one, other),
            combined("{} - {}", lambda x, y: (x - y).days, column("stop"), column("start")),
            combined("{} if {} else {}", lambda x, c, y: {1: x, 0: y}.get(c), one, test, other, sees_missing=True),
        ]
    )


def condition(chance, depth):
    one, text, grade = number(chance, depth), chance.choice(NUMBERS), chance.choice(GRADES)
    sign, function = chance.choice(list(ORDER.items()))
    found = [
        combined(f"{{}} {sign} {text}", lambda x: function(x, Fraction(text)), one),
        combined(f"{{}} {sign} {{}}", function, one, column("b")),
        combined(f"{{}} not in (0.3, {text})", lambda x: x not in (Fraction("0.3"), Fraction(text)), one),
        combined("missing({})", lambda x: x is None, one, sees_missing=True),
        combined(f"{{}} == {grade}", lambda x: x == grade, column("grade")),
        combined("{} != 'drug'", lambda x: x != "drug", column("arm")),
        combined(f"{{}} {sign} '2020-02-29'", lambda x: function(x, date(2020, 2, 29)), column("stop")),
        combined("not {}", operator.not_, column("flag")),
    ]
    if depth:
        parts = condition(chance, depth - 1), condition(chance, 0)
        found += [
            combined("{} and {}", lambda *x: False if False in x else x[0] and x[1], *parts, sees_missing=True),
            combined("{} or {}", lambda *x: True in x or (None if None in x else False), *parts, sees_missing=True),
        ]
    return chance.choice(found)


@pytest.mark.parametrize("name", ["site.csv", "site.parquet", "site.dta"])
def test_random_expressions_have_their_exact_values(tmp_path, name):
    write(rows := rows_of(chance := random.Random(name)), tmp_path / name)
    read = read_rows(tmp_path / name, Recipe(table={"columns": COLUMNS}).table.columns, FileOptions(), print)
    for _ in range(25):
        (where, meets), amount = condition(chance, 2), number(chance, 3)
        group = combined("cut({}, 0, 0.3)", lambda x: (x > 0) + (x > Fraction("0.3")), number(chance, 2))
        derived = [{"name": "it", "value": amount[0]}, {"name": "group", "value": group[0], "values": GRADES}]
        derivation = Derivation(read, Recipe(table={"columns": COLUMNS}, derived=derived, where=where))
        assert derivation.selection.kept.tolist() == [bool(meets(row)) for row in rows], where
        amounts, groups = (np.array([value(row) for row in rows], float) for _, value in (amount, group))
        np.testing.assert_allclose(derivation.evaluation.column("it"), amounts, 1e-12, 1e-12, err_msg=amount[0])
        np.testing.assert_array_equal(derivation.evaluation.column("group"), np.nan_to_num(groups, nan=-1), group[0])
