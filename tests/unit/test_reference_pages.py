"""The reference pages agree with the code."""

from __future__ import annotations

import re
import runpy
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]


@pytest.mark.parametrize(
    ("script", "function"),
    [("python-docs", "python_docs"), ("compatibility-docs", "compatibility_docs"), ("metrics-docs", "page")],
)
def test_a_generated_page_is_up_to_date(script, function):
    names = runpy.run_path(str(ROOT / "hack" / script))
    assert names["TARGET"].read_text() == names[function](), f"stale: run hack/{script}"


def test_the_rest_page_lists_exactly_the_controllers_routes():
    source = "".join(path.read_text() for path in (ROOT / "controller_service").rglob("*.py"))
    routes = {f"{method.upper()} {path}" for method, path in re.findall(r'@\w+\.(\w+)\(\s*"(/[^"]*)"', source)}
    assert set(re.findall(r"`([A-Z]+ /[^`]*)`", (ROOT / "docs" / "reference" / "rest.md").read_text())) == routes
