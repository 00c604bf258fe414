"""The two forms of a condition. `tests/integration/operator/test_crd.py` compares them in a real API server."""

import pytest

from metisfl.spec import FederationSpec
from metisfl.spec.conditions import FieldPath, above, below, equals, has, one_of, twins
from metisfl.spec.structural import structural_schema

SPEC = FieldPath("self", structural_schema(FederationSpec), FederationSpec)
LATE = "protocol.synchronous.lateUpdates"
PARENT, TABLE, OUTPUT = has("parent"), has("table"), has("output")


@pytest.mark.parametrize(
    ("condition", "cel"),
    [
        # The API server adds these defaults.
        (one_of("transport.codec", ("Int8", "Int4")), "self.transport.codec in ['Int8', 'Int4']"),
        (equals("aggregation.deterministic", True), "self.aggregation.deterministic == true"),
        (above("training.learningRate", 0), "double(self.training.learningRate) > 0.0"),
        (has("privacy.secureAggregation"), "has(self.privacy) && has(self.privacy.secureAggregation)"),
        # It adds none in the members of a union.
        (
            equals(LATE, "NextRound"),
            f"has(self.protocol.synchronous) && has(self.{LATE}) && self.{LATE} == 'NextRound'",
        ),
        (equals(LATE, "Drop"), f"has(self.protocol.synchronous) && (!has(self.{LATE}) || self.{LATE} == 'Drop')"),
        ((PARENT | TABLE) & OUTPUT, "(has(self.parent) || has(self.table)) && has(self.output)"),
        ((PARENT & TABLE).implies(OUTPUT), "!(has(self.parent) && has(self.table)) || has(self.output)"),
        (PARENT.exactly_if(TABLE | OUTPUT), "has(self.parent) == (has(self.table) || has(self.output))"),
        (PARENT & twins(bool, "a ? b : c"), "has(self.parent) && (a ? b : c)"),
    ],
)
def test_cel_tests_for_the_fields_that_may_be_absent_and_keeps_the_order_of_operations(condition, cel):
    assert condition.cel(SPEC) == cel


@pytest.mark.parametrize("condition", [has("a.b"), equals("a.b", 0), above("a.b", -1), below("a.b", 1)])
def test_a_test_is_false_if_the_field_or_its_parent_is_absent(condition):
    assert [condition.holds(each) for each in ({}, {"a": {}}, {"a": {"b": 0}})] == [False, False, True]


def test_decimal_strings_are_compared_as_numbers():
    assert [above("a", 0).holds({"a": text}) for text in ("0", "0.0", "0e3", "1e-12")] == [False, False, False, True]


def test_a_misspelt_field_or_value_is_refused():
    with pytest.raises(KeyError, match="codex"):
        has("transport.codex").cel(SPEC)
    with pytest.raises(ValueError, match="never has the value Float23"):
        equals("transport.codec", "Float23").cel(SPEC)


def test_the_operators_of_python_are_refused():
    with pytest.raises(TypeError, match="combine conditions with &"):
        _ = PARENT and TABLE
