"""The project has one version, wherever it is written down."""

import re
import tomllib
from pathlib import Path

import yaml

from metisfl import __version__

ROOT = Path(__file__).parents[2]


def test_package_charts_and_citation_have_the_same_version() -> None:
    charts = [yaml.safe_load(path.read_text()) for path in ROOT.glob("charts/*/Chart.yaml")]
    versions = {
        tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["version"],
        yaml.safe_load((ROOT / "CITATION.cff").read_text())["version"],
        *(chart[field] for chart in charts for field in ("version", "appVersion")),
    }
    assert versions == {__version__}


def test_the_changelog_describes_this_version() -> None:
    assert __version__ in re.findall(r"^## (\S+)", (ROOT / "CHANGELOG.md").read_text(), re.MULTILINE)
