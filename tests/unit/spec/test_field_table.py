"""The table of fields has exactly one row for each field of the spec."""

from collections import Counter

from metisfl.spec import FederationSpec
from metisfl.spec.field_table import ROWS, Fix, InGroups
from metisfl.spec.structural import structural_schema

PATHS = [row.path for row in ROWS]


def fields_of(schema, prefix=""):
    """The paths of an object's fields, down to the depth of the rows."""
    for name, field in schema.get("items", schema)["properties"].items():
        if any(path.startswith(f"{prefix}{name}.") for path in PATHS):
            yield from fields_of(field, f"{prefix}{name}.")
        else:
            yield prefix + name


def test_every_field_of_the_spec_has_one_row():
    fields, rows = Counter(fields_of(structural_schema(FederationSpec))), Counter(PATHS)
    missing, surplus = ", ".join(fields - rows), ", ".join(rows - fields)
    assert not missing, f"add a row for {missing} to core/metisfl/spec/field_table.py"
    assert not surplus, f"the rows for {surplus} are repeated, or belong to no field"


def test_what_is_fixed_or_inherited_as_a_whole_is_so_in_all_its_rows():
    for row in ROWS:
        if row.fixed is Fix.SECTION:
            section = row.path.partition(".")[0]
            assert {each.fixed for each in ROWS if each.path.startswith(f"{section}.")} == {row.fixed}, section
        if row.in_groups is InGroups.INHERITED_WHOLE:
            parent = row.path.rpartition(".")[0]
            assert {each.in_groups for each in ROWS if each.path.startswith(f"{parent}.")} == {row.in_groups}, parent
