"""A local run recognises the rows of a table by their content, and does not mistake rows that agree by chance."""

import secrets
from dataclasses import replace

import numpy as np
import pandas as pd
import pytest

from metisfl.host.row_hashes import prepare_folder, read_key
from metisfl_learner.checks.example_sets.table_rows import (
    compare_counted_rows,
    compare_with_initial_model,
    describe_trained,
    keep_trained_rows,
)
from metisfl_learner.exits import FaultError
from metisfl_learner.tables.row_hashes import HashedTables
from tests.unit.learner.tables.splits import context_of

KEY = secrets.token_bytes(32)


def measured(seed, rows=400):
    chance = np.random.default_rng(seed)
    return pd.DataFrame(chance.normal(size=(rows, 3)).round(2), columns=list("abc")).assign(
        y=chance.integers(2, size=rows)
    )


def few_values(seed, rows=400):
    return pd.DataFrame(np.random.default_rng(seed).integers(2, size=(rows, 4)), columns=list("abcy"))


def days(seed, rows=400):
    """No site has a row twice, yet most rows of two sites agree."""
    return pd.DataFrame({"a": range(rows), "b": 0, "c": 0, "y": np.random.default_rng(seed).random(rows) < 0.1}) * 1


def related(seed, rows=400):
    """The columns have many values, but only 300 combinations of them."""
    return measured(99, 300).sample(rows, replace=True, random_state=seed)


def oversampled(seed):
    rows = measured(seed)
    return pd.concat([rows, *[rows.head(40)] * 8])


def read(rows, name="a-0", key=KEY, **arguments):
    """Return the context of a learner that has read these rows, and its hashes."""
    hashed = HashedTables(key)
    context = context_of([{"name": column} for column in "abcy"], {"hashed": hashed}, target="y")
    context.table(rows, **arguments)
    return replace(context, learner_id=name), hashed


def train(rows, folder, name="a-0"):
    context, hashed = read(rows, name)
    keep_trained_rows(hashed.used, context, folder)


def scored(rows, folder, key=KEY):
    return describe_trained(read(rows, key=key, held_out=1)[1].held_out, folder)


def count(rows, folder, name):
    context, hashed = read(rows, name, held_out=0)
    compare_counted_rows(hashed.used, context, folder)


@pytest.mark.parametrize("table", [measured, few_values, days, related, oversampled])
def test_a_copy_of_a_table_is_recognised_and_another_sample_is_not(table, tmp_path):
    copy = table(0).sample(frac=1, random_state=0).assign(exported="july")
    train(table(0), tmp_path)
    assert scored(copy, tmp_path)
    assert [seed for seed in range(1, 11) if scored(table(seed), tmp_path)] == []

    for seed in range(6):
        count(table(seed), tmp_path, f"site-{seed}")
    with pytest.raises(FaultError, match="RowsRepeated: this learner and site-0 have the same rows"):
        count(copy, tmp_path, "copy-0")


def test_a_part_of_the_training_rows_is_counted(tmp_path):
    rows = measured(0)
    trained = pd.DataFrame(np.column_stack(read(rows)[0].table(rows).train), columns=list("abcy"))
    train(rows, tmp_path)
    assert scored(pd.concat([trained.head(150), measured(1, 850)]), tmp_path) == "150 of 1,000"


@pytest.mark.parametrize("sizes", [(2000, 50), (50, 2000)])
def test_a_small_file_is_found_in_a_large_one(sizes, tmp_path):
    first, second = (measured(0, 2000).head(size) for size in sizes)
    count(first, tmp_path, "a-0")
    with pytest.raises(FaultError, match="RowsRepeated"):
        count(second, tmp_path, "b-0")


def test_the_hashes_mean_nothing_without_their_key(tmp_path):
    train(measured(0), tmp_path)
    assert not scored(measured(0), tmp_path, secrets.token_bytes(32))


def test_rows_that_were_removed_during_a_run_are_remembered(tmp_path):
    train(measured(0), tmp_path)
    train(measured(0).head(200), tmp_path)
    assert scored(measured(0).tail(200), tmp_path)


def test_a_run_holds_out_no_row_that_has_trained_any_model_before_it(tmp_path):
    model = None
    for month, rows in (("january", measured(0)), ("july", measured(1)), ("december", None)):
        folder = tmp_path / month / "row-hashes"
        folder.parent.mkdir()
        prepare_folder(folder, model)
        if rows is not None:
            train(rows, folder)
        model = folder.with_name("model.safetensors")
    assert read_key() is not None

    context, hashed = read(pd.concat([measured(0), measured(1), measured(2)]))
    compare_with_initial_model(hashed.held_out, context, folder)
    context, hashed = read(measured(0).assign(exported="december"))
    with pytest.raises(FaultError, match="HeldOutExamplesTrained: the initial model was trained on rows that are now"):
        compare_with_initial_model(hashed.held_out, context, folder)
