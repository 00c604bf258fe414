"""Which rows of a table are held out."""

from dataclasses import replace

import numpy as np
import pandas as pd
import pytest

from metisfl.federation.partitions import PartitionPlan
from metisfl.logs import logger
from metisfl.spec import parse_federation
from metisfl_learner.tables.access import TableAccess
from metisfl_learner.tables.contribution import StatisticsNeeded
from metisfl_learner.tables.splitting import Splitting
from metisfl_learner.tasks import execution
from metisfl_learner.tasks.local import LocalTerms, local_context
from tests.unit.learner.tables.splits import PLAIN, SEX, N, context_of, held_out, patients


def reasons(context):
    return [warning.reason for warning in context.warnings.latest]


def test_the_split_is_the_same_in_every_release():
    """Runs that continue depend on these rows."""
    frame = pd.DataFrame({"n": range(40), "name": ["Zoë", "", "1,5", "x y"] * 10})
    assert sorted(held_out(frame)) == [2, 6, 11, 14, 23, 24, 26, 27, 30, 35, 36, 37]
    assert sorted(held_out(frame.assign(name=frame["name"] + frame["n"].astype(str)), context_of(person="name"))) == [
        0,
        16,
        20,
        29,
        32,
        39,
    ]


@pytest.mark.parametrize("seed", range(3))
def test_a_row_keeps_its_side_when_others_are_added_removed_or_reordered(seed, tmp_path):
    frame = patients(seed=seed)
    expected, part = held_out(frame), frame.sample(frac=0.6, random_state=seed)
    assert 55 < len(expected) < 105
    assert held_out(part[part.columns[::-1]]) == expected & set(part["n"])
    part.reset_index(drop=True).assign(empty=None).to_csv(tmp_path / "numbered.csv")
    assert held_out(tmp_path / "numbered.csv") == expected & set(part["n"])


def test_format_and_declaration_do_not_matter(tmp_path):
    frame = patients()
    frame.to_csv(tmp_path / "plain", index=False)
    frame.rename(columns=str.upper).to_csv(tmp_path / "german", index=False, sep=";", decimal=",", na_rep="NA")
    frame.astype({"dose": "float32"}).to_parquet(tmp_path / "parquet")
    frame.to_excel(tmp_path / "book.xlsx", index=False)
    expected = held_out(frame)
    for columns in ([N], [N, {"name": "dose", "min": "0", "max": "999e9"}, {"name": "costs"}, SEX]):
        for file in tmp_path.iterdir():
            assert held_out(file, context_of(columns)) == expected, file.name


@pytest.mark.parametrize("marks", [",.", ".,", " ,", "'."])
def test_grouped_digits_and_markers_give_the_same_split_whether_declared_or_not(marks, tmp_path):
    numbers = [-999, 1234, 1234.5, 12.125, 1234567, -1234567.25, 0.5, 2e9] * 30
    texts = [f"{number:,}".translate(str.maketrans(",.", marks)) for number in numbers]
    (file := tmp_path / "table").write_text("n;m\n" + "".join(f"{n};{text}\n" for n, text in enumerate(texts)))
    declared = context_of([N, {"name": "m", "min": "-9e9", "max": "9e9"}])
    expected = held_out(file, decimal=marks[1])
    assert held_out(file, declared, decimal=marks[1], missing=["-999"]) == expected
    unambiguous = {n for n, number in enumerate(numbers) if number != 1234}
    assert held_out(pd.DataFrame({"n": range(240), "m": numbers})) & unambiguous == expected & unambiguous


@pytest.mark.parametrize("by_position", [False, True])
def test_statistics_have_the_same_rows_whatever_the_target_is(by_position):
    def answer(target):
        access = {"splitting": Splitting(by_position=by_position)}
        context = context_of([N, {"name": "dose"}], access, target=target, statistics="Only")
        with pytest.raises(StatisticsNeeded) as needed:
            context.table(patients())
        return needed.value.contribution.answer('{"kind": "Moments"}').words().tolist()

    assert answer("dose") == answer("n") == answer(None)


def test_rows_without_a_target_move_no_others():
    frame = patients()
    with_target = set(frame.dropna()["n"])
    assert held_out(frame, context_of([N, {"name": "dose"}], target="dose")) == held_out(frame) & with_target


def test_identical_rows_are_divided_in_proportion():
    frame = pd.DataFrame({"n": np.random.default_rng(0).permutation(np.repeat(np.arange(4), 250))})
    counts = np.bincount(context_of().table(frame).test.x[:, 0].astype(int))
    np.testing.assert_allclose(counts, [50] * 4, atol=2)


def test_a_persons_rows_stay_together_also_when_they_are_edited():
    frame = patients()
    chosen = held_out(frame, context_of(person="ID"))
    sides = frame["n"].isin(chosen).groupby(frame["id"])
    assert (sides.nunique().max(), 0.1 < sides.first().mean() < 0.3) == (1, True)
    assert held_out(frame.assign(dose=1, new="x", id=frame["id"].str.upper()), context_of(person="id")) == chosen
    with pytest.raises(ValueError, match="row 8, column 'id': the person is missing"):
        held_out(frame.assign(id=frame["id"].where(frame["n"] != 7)), context_of(person="id"))
    with pytest.raises(ValueError, match="person 'N' is one of the columns"):
        context_of(person="N")


def test_neighbouring_ids_are_independent():
    frame = pd.DataFrame({"n": range(5000), "id": 10**14 + np.arange(5000)})
    sides = frame["n"].isin(held_out(frame, context_of(person="id"), held_out=0.5))
    assert (sides.mean(), (sides != sides.shift()).mean()) == pytest.approx((0.5, 0.5), abs=0.03)


@pytest.mark.parametrize("by_position", [False, True])
def test_each_row_is_in_one_fold(by_position):
    context = context_of(access={"splitting": Splitting(by_position=by_position)})
    folds = [held_out(patients(), context, fold=(k, 5)) for k in range(5)]
    assert sorted(n for fold in folds for n in fold) == list(range(400))
    assert folds[0] == held_out(patients(), context)


@pytest.mark.parametrize(
    "arguments",
    [{"fold": (5, 5)}, {"fold": (0, 1)}, {"fold": ("0", "5")}, {"fold": 3}, {"fold": (0, 5), "held_out": 0}],
)
def test_an_invalid_fold_is_refused(arguments):
    with pytest.raises(ValueError, match="fold"):
        held_out(patients(), **arguments)


def test_a_key_changes_the_split():
    one, again, other = (held_out(patients(), context_of(access={"split_key": key})) for key in ("a", "a", ""))
    assert (one == again, len(one & other) < 30) == (True, True)


def test_a_table_with_an_empty_side_causes_a_warning():
    held_out(patients(4)[:1], context := context_of())
    assert reasons(context) == ["SplitOneSided"]


def test_a_continued_run_is_warned_of_rows_that_may_have_moved(tmp_path):
    def warned(frame, uids=("one",), **arguments):
        context = context_of(access={"splitting": Splitting(state_dir=tmp_path, uids=uids)})
        context.table(frame, **arguments)
        return reasons(context) == ["SplitChanged"]

    frame = patients()
    assert not any([warned(frame[:300]), warned(frame[::-1]), warned(frame[50:]), warned(frame)])
    assert warned(frame.assign(costs=frame["costs"] + (frame["n"] < 40)))
    assert warned(frame.assign(new=1), ("two", "one"))
    assert not warned(frame, ("unrelated",))
    assert warned(frame, ("unrelated",), held_out=0.3)
    next(tmp_path.iterdir()).write_bytes(b"PK\x03\x04")
    assert not warned(frame)


def federation_of(evaluator, **table):
    groups = [{"name": "a", "parameters": {"data": "a.csv"}}, {"name": "e", "role": "Evaluator", **evaluator}]
    spec = {"learner": {"entrypoint": "a:B"}, "learnerGroups": groups, "table": {"columns": [N], **PLAIN, **table}}
    kind = {"apiVersion": "metisfl.dev/v1alpha1", "kind": "Federation", "metadata": {"name": "f"}}
    return parse_federation(kind | {"spec": spec | {"termination": {"maxRounds": 1}}})


@pytest.mark.parametrize(
    ("group", "site", "arguments", "uses_all", "is_unsure"),
    [
        ({"parameters": {"data": "./e.csv"}}, {}, {}, True, False),
        ({"parameters": {"data": "e.csv"}}, {}, {"fold": (0, 5)}, False, False),
        ({"parameters": {"data": "e.csv", "table.evaluateOn": "heldOut"}}, {}, {}, False, False),
        ({"parameters": {"data": "./a.csv"}}, {}, {}, False, False),
        ({"parameters": {"data": "../here/a.csv"}}, {}, {}, False, True),
        ({"parameters": {"data": "a.csv"}, "external": True, "maxLearners": 1}, {}, {}, False, True),
        ({}, {}, {}, False, True),
        ({}, {"table.evaluateOn": "all"}, {}, True, False),
        ({}, {"data": "e.csv"}, {}, True, True),
    ],
)
def test_the_rows_of_an_evaluator(group, site, arguments, uses_all, is_unsure, tmp_path, monkeypatch, caplog):
    caplog.set_level("INFO")
    (tmp_path / "here").mkdir()
    monkeypatch.chdir(tmp_path / "here")
    for name in ("a.csv", "e.csv"):
        patients().to_csv(name)
    federation = federation_of(group)
    terms = LocalTerms(federation, PartitionPlan.of(federation.spec)).of("e", 0)
    tables = TableAccess(terms.table, evaluator=True, alone=True)
    context = execution.context_of(terms, logger("test"), tables, state_dir=None, fixed_seeds=True, parameters=site)
    used = held_out(context.parameters.get("data", "e.csv"), context, **arguments)
    assert used == (set(range(400)) if uses_all else held_out(patients()))
    assert (reasons(context), "the evaluator uses" in caplog.text) == ([], is_unsure)
    if "table.evaluateOn" not in site:
        assert len(held_out("e.csv", local_context(replace(terms, stable_split=False), site), **arguments)) == 80


@pytest.mark.parametrize(
    ("column", "value", "message"), [("died", 2, "1 for an event, and 0"), ("n", -1, "must not be negative")]
)
def test_a_survival_target_is_a_time_and_an_event(column, value, message):
    rows = pd.DataFrame({"n": [5, 7, 9], "died": [1, None, 0], "dose": [1, 2, 3]})
    context = context_of([N, {"name": "died"}, {"name": "dose"}], target="n", event="died")
    table = context.table(rows, held_out=0)
    assert (table.features, table.train.y.tolist()) == (["dose"], [[5, 1], [9, 0]])
    rows.loc[2, column] = value
    with pytest.raises(ValueError, match=f"column '{column}': .*{message}"):
        context.table(rows, held_out=0)
