"""Which numbers get an indicator of missing values, and that a model keeps the ones that it was trained with."""

from typing import Any

import numpy as np
import pytest

from metisfl.api.statistics import StatisticsDocument
from metisfl.spec.table import TableSpec
from metisfl.tables.counted import Counted
from metisfl.tables.kept_scaling import with_scaling_of
from metisfl.tables.preparation import Preparation
from metisfl.tables.statistics import statistics_of_rows

ROWS = np.arange(40)


def declared(lactate: dict[str, Any] | None = None, **fields: Any) -> TableSpec:
    columns = [{"name": "y"}, {"name": "lactate", "min": "0", "max": "40", **(lactate or {})}]
    return TableSpec.model_validate({"columns": columns, "target": "y", **fields})


def with_missing(table: TableSpec, count: int) -> StatisticsDocument:
    """Return the statistics that learners get if both columns have so many missing values."""
    values = np.where(count > ROWS, np.nan, ROWS)
    document = statistics_of_rows(Counted(table, {"y": values, "lactate": values}, ROWS))
    return StatisticsDocument.model_validate_json(document.for_learners())


@pytest.mark.parametrize(
    ("table", "missing", "has_indicator"),
    [
        (declared(), 20, False),
        (declared(missingIndicators=True), 10, False),
        (declared(missingIndicators=True), 11, True),
        (declared(missingIndicators=True, scaling="Range"), 30, False),
        (declared({"missingIndicator": False}, missingIndicators=True), 20, False),
        (declared({"missingIndicator": True}), 0, True),
    ],
)
def test_the_declaration_and_the_counts_decide(table: TableSpec, missing: int, has_indicator: bool) -> None:
    features = Preparation.of(table, with_missing(table, missing)).features
    assert features == (["lactate", "lactate=(missing)"] if has_indicator else ["lactate"])


def test_a_declared_indicator_needs_no_statistics() -> None:
    table = declared({"missingIndicator": True}, statistics="Disabled", scaling="Range")
    stored = Preparation.model_validate_json(Preparation.of(table, None).to_json())
    inputs = stored.inputs({"lactate": np.array([30, np.nan, 20])}, np.arange(3))
    assert inputs.tolist() == [[0.5, 0], [0, 1], [0, 0]]


@pytest.mark.parametrize(("then", "now"), [(0, 20), (20, 0)])
def test_a_model_keeps_its_inputs_on_other_rows(then: int, now: int) -> None:
    table = declared(missingIndicators=True)
    trained = Preparation.of(table, with_missing(table, then))
    assert Preparation.of(table, with_scaling_of(trained, table, with_missing(table, now))).features == trained.features
    assert Preparation.for_model(table, trained.to_json()).features == trained.features


def test_a_validation_must_announce_the_indicators_of_its_model() -> None:
    table = declared(missingIndicators=True)
    with pytest.raises(ValueError, match=r"an indicator for 'lactate'; set table\.missingIndicators"):
        Preparation.for_model(declared(), Preparation.of(table, with_missing(table, 20)).to_json())
