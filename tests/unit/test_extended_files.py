"""`make test` does not import the files that are marked as extended, and keeps all others."""

import pytest

from tests.support.extended_files import pytest_ignore_collect


@pytest.mark.parametrize(
    ("source", "ignored"),
    [
        ("pytestmark = pytest.mark.extended", True),
        ("pytestmark = [\n    pytest.mark.usefixtures('kernels'),\n    pytest.mark.extended,\n]", True),
        ("pytestmark = [pytest.mark.usefixtures('kernels')]\n\n@pytest.mark.extended\ndef test_one(): ...", None),
        ("pytestmark = pytest.mark.parametrize('size', [1, pytest.param(9, marks=pytest.mark.extended)])", None),
        ("class TestOne:\n    pytestmark = pytest.mark.extended", None),
    ],
)
def test_a_file_is_ignored_only_if_all_of_its_tests_are_extended(source, ignored, tmp_path):
    file = tmp_path / "test_example.py"
    file.write_text(f"import pytest\n\n{source}\n")
    assert pytest_ignore_collect(file) is ignored
