"""What a learner knows and sends about the size of its data."""

import json

import numpy as np
import pandas as pd
import pytest
from PIL import Image

from metisfl import logs
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.proto.v1 import model_pb2
from metisfl.sites.policy import PolicySpec
from metisfl.sites.settings import SiteSettings
from metisfl_learner import partitioning
from metisfl_learner.context.row_tally import DataSize
from metisfl_learner.images import class_folders
from metisfl_learner.privacy.budgets import Budgets
from metisfl_learner.privacy.gate import Gate
from metisfl_learner.tables.access import TableAccess
from metisfl_learner.tasks.execution import context_of, prepare
from metisfl_learner.terms import Terms
from tests.support.row_learners import TABLE, IdleLearner

LOG = logs.logger(__name__)
FRAME = pd.DataFrame({"x": range(90), "y": [None, *range(89)]})
LABELS = np.arange(90) % 6


def terms_of(**response):
    """The terms of the second of three learners."""
    partition = pb.Partition(index=1, count=3)
    return Terms.of(pb.JoinResponse(codec=model_pb2.CODEC_FLOAT32, partition=partition, stable_split=True, **response))


def size_of(load, table=""):
    """Return the size of the data of a learner whose constructor gets its number of examples from `load`."""

    class Loading(IdleLearner):
        def __init__(self, context):
            super().__init__(context)
            self.train_examples = load(context)
            self.test_examples = 0

    tables = TableAccess(table, alone=True)
    context = context_of(terms_of(), LOG, tables, state_dir=None, fixed_seeds=True, parameters={})
    return prepare("test:Loading", Loading, context).description.data_size


def rows(context, frame=FRAME, divide=False):
    return len(context.table(frame, held_out=0, divide=divide).train.x)


@pytest.mark.parametrize(
    ("load", "expected"),
    [
        pytest.param(rows, (89, None), id="whole table"),
        pytest.param(lambda context: rows(context, divide=True), (89, 3), id="divided table"),
        pytest.param(lambda context: rows(context) + rows(context, FRAME[50:]), (129, None), id="two tables"),
        pytest.param(lambda context: rows(context) - 2, (None, None), id="table that the code filters"),
        pytest.param(lambda context: rows(context, divide=True) - 2, (None, 3), id="partition that the code filters"),
        pytest.param(lambda context: len(partitioning.iid(rows(context), 1, 3)), (89, 3), id="table and iid"),
        pytest.param(
            lambda context: len(partitioning.iid(rows(context, divide=True), 1, 3)), (89, 3), id="divided twice"
        ),
    ],
)
def test_the_count_of_a_table_is_true_or_missing(load, expected):
    assert size_of(load, json.dumps(TABLE)) == DataSize(*expected)


@pytest.mark.parametrize(
    ("load", "expected"),
    [
        pytest.param(lambda _: len(partitioning.by_quantity(90, 1, 3, 1.0)), (90, 3), id="by_quantity"),
        pytest.param(lambda _: len(partitioning.by_column(LABELS, 1, 3)), (90, 3), id="by_column"),
        pytest.param(lambda _: len(partitioning.dirichlet(LABELS, 1, 3, 1.0)), (90, 3), id="dirichlet"),
        pytest.param(lambda _: 7 * len(partitioning.iid(90, 1, 3)), (None, 3), id="persons with several rows"),
        pytest.param(lambda _: 90 - len(partitioning.iid(90, 0, 5)), (None, None), id="folds"),
        pytest.param(lambda context: 90 // context.partition_of("data").count, (None, 3), id="partition_of"),
        pytest.param(lambda _: 90, (None, None), id="own code"),
    ],
)
def test_the_count_of_data_that_the_code_loads_is_true_or_missing(load, expected):
    assert size_of(load) == DataSize(*expected)


@pytest.mark.parametrize(
    ("take", "expected"),
    [
        pytest.param(lambda _: 6, (6, None), id="all"),
        pytest.param(lambda context: 6 // context.partition_of("data").count, (6, 3), id="a partition"),
        pytest.param(lambda _: 5, (None, None), id="filtered"),
        pytest.param(lambda _: 12, (None, None), id="augmented"),
    ],
)
def test_the_images_of_a_folder_are_counted(tmp_path, take, expected):
    (tmp_path / "cat").mkdir()
    (tmp_path / "cat" / "notes.txt").write_text("no image")
    for number in range(6):
        Image.new("RGB", (1, 1)).save(tmp_path / "cat" / f"{number}.png")

    def load(context):
        class_folders(context, tmp_path, ["cat"])
        return take(context)

    assert size_of(load) == DataSize(*expected)


@pytest.mark.parametrize("evaluator", [False, True])
def test_with_differential_privacy_only_the_number_of_partitions_is_sent(tmp_path, evaluator):
    budget = pb.DifferentialPrivacy(epsilon=1, delta=1e-5, clip_norm=1)
    gate = Gate(budgets=Budgets(tmp_path))
    gate.accept(terms_of(differential_privacy=budget, evaluator=evaluator), LOG)
    assert gate.release_size(DataSize(90, 3, 20)) == DataSize(None, 3)


def test_under_a_policy_only_the_number_of_partitions_is_sent():
    assert Gate(SiteSettings(PolicySpec())).release_size(DataSize(90, 3, 20)) == DataSize(None, 3)
