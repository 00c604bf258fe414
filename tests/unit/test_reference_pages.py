"""The reference pages agree with the code."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from hack._generate import compatibility_docs, image_packages, metrics_docs, python_docs, site_docs

ROOT = Path(__file__).parents[2]


@pytest.mark.parametrize(
    ("file", "generate"),
    [
        pytest.param(python_docs.TARGET, python_docs.python_docs, id="python-docs"),
        pytest.param(compatibility_docs.TARGET, compatibility_docs.compatibility_docs, id="compatibility-docs"),
        pytest.param(metrics_docs.TARGET, metrics_docs.page, id="metrics-docs"),
        pytest.param(site_docs.TARGET, site_docs.page, id="site-docs"),
        pytest.param(image_packages.TARGET, image_packages.page, id="image-packages"),
    ],
)
def test_a_generated_page_is_up_to_date(file, generate):
    assert file.read_text() == generate(), "stale: run make generate"


def test_the_rest_page_lists_exactly_the_controllers_routes():
    source = "".join(path.read_text() for path in (ROOT / "controller_service").rglob("*.py"))
    routes = {f"{method.upper()} {path}" for method, path in re.findall(r'@\w+\.(\w+)\(\s*"(/[^"]*)"', source)}
    assert set(re.findall(r"`([A-Z]+ /[^`]*)`", (ROOT / "docs" / "reference" / "rest.md").read_text())) == routes
