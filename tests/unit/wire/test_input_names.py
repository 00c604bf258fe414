"""Lists of columns, classes and vocabularies: how they are compared, sent and stored."""

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st
from safetensors.numpy import save_file

from metisfl.wire.input_names import NO_NAMES, InputNames
from metisfl.wire.layout import Layout, LayoutError
from metisfl.wire.model_files import read_model, version_metadata


@pytest.mark.parametrize(
    ("kind", "other", "difference"),
    [
        ("columns", "acb", "another order, with 'c' at index 1 instead of 'b'"),
        ("columns", ["\ufeffa", "b ", "c"], r"missing 'a', 'b' and unknown '\ufeffa', 'b '"),
        ("classes", "abcdefghi", "unknown 'd', 'e', 'f', 'g', 'h' and 1 more"),
        ("columns", "abcc", "4 entries instead of 3"),
        ("vocabulary", "acb", "the same 3 entries in another order"),
        ("vocabulary", "abd", "some of the 3 entries differ"),
    ],
)
def test_a_difference_is_named(kind, other, difference):
    found = InputNames.of({kind: list("abc")}).difference(InputNames.of({kind: list(other)}))
    assert found == [f"{kind}: {difference}"]


@pytest.mark.parametrize("classes", [[0.0, 1.0], np.array([False, True]), range(2), np.float32([0, 1]), [b"0", b"1"]])
def test_the_type_of_a_class_does_not_matter(classes):
    assert InputNames.of({"classes": classes}) == InputNames.of({"classes": [0, 1]})


def test_kinds_that_one_side_lacks_are_not_compared():
    names = InputNames.of({"columns": ["a"]})
    assert names.difference(InputNames.of({"columns": [], "classes": [1]})) == NO_NAMES.difference(names) == []


def test_vocabularies_and_long_lists_are_sent_as_digests():
    names = InputNames.of({"vocabulary": ["Smith"], "columns": [f"gene {i}" for i in range(30_000)]})
    sent = b"".join(message.SerializeToString() for message in names.to_proto())
    assert b"Smith" not in sent
    assert len(sent) < 400


@given(st.lists(st.text(st.characters()), min_size=1))
def test_any_names_survive_the_wire_and_the_file(columns):
    names = InputNames.of({"columns": columns, "vocabulary": columns})
    assert InputNames.from_proto(names.to_proto()) == InputNames.from_json(names.to_json()) == names


@pytest.mark.parametrize("declared", [["a"], {"columns": "ab"}, {"classes": {1, 2}}, {"classes": 3}, {"v": {"a": 1}}])
def test_declarations_without_an_order_are_refused(declared):
    with pytest.raises(LayoutError, match="must be a"):
        InputNames.of(declared)


def test_names_that_contradict_their_digest_are_refused():
    [message] = InputNames.of({"columns": ["a"]}).to_proto()
    message.names[0] = "b"
    with pytest.raises(LayoutError, match="do not match their digests"):
        InputNames.from_proto([message])


def test_a_model_file_keeps_order_and_names(tmp_path):
    arrays = {"z": np.ones(2, np.float32), "steps": np.array(3), "a": np.ones(1, np.float32)}
    names = InputNames.of({"columns": ["âge", "weight"]})
    save_file(arrays, tmp_path / "model", version_metadata(1, Layout.of(arrays), names))
    model = read_model(tmp_path / "model")
    assert (list(model), model.input_names) == (["z", "steps", "a"], names)
    np.testing.assert_equal(dict(model), arrays)


def test_numbered_arrays_of_a_file_without_metadata_are_in_numeric_order(tmp_path):
    save_file({str(i): np.full(1, i, np.float32 if i % 3 else np.int64) for i in range(12)}, tmp_path / "model")
    assert [array.item() for array in read_model(tmp_path / "model").values()] == list(range(12))
