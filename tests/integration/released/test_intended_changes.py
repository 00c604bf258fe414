"""A program of the last release may only notice changes for which the manual has an upgrade step."""

import pytest

from tests.integration.released.intended_changes import CHANGES, Change, assert_intended
from tests.integration.released.release import ROOT

PAGE = """# Upgrading

## The cluster

- Try `c`.

## Steps from 0.11.0

### Stewards

- Rename `a`
  to `b`.

## Steps from 0.10.0

- Remove `d`.
"""


def test_each_intended_change_has_its_upgrade_step():
    page = (ROOT / "docs" / "operations" / "upgrading.md").read_text(encoding="utf-8")
    assert [change.step for change in CHANGES if not change.has_step_in(page)] == []


@pytest.mark.parametrize(("step", "counts"), [("Rename `a` to `b`", True), ("Try `c`", False), ("Remove `d`", False)])
def test_only_an_upgrade_step_of_the_newest_section_counts(step, counts):
    assert Change(step, []).has_step_in(PAGE) == counts


def test_a_change_explains_only_whole_lines():
    changes = [Change("Rename `a`", ["*: .terms[a] is missing"])]
    assert_intended(["results.json: .terms[a] is missing"], changes)
    for other in ("results.json: .termsa is missing", "results.json: .terms[a] is missing, and more"):
        with pytest.raises(AssertionError, match="Undo these changes"):
            assert_intended([other], changes)
