"""The original MetisFL installs a package `metisfl`, too: one environment with both is refused, in either order."""

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.waiting import HANG_SECONDS

CORE = Path(__file__).resolve().parents[3] / "core"


@pytest.fixture
def site_packages(tmp_path: Path) -> Path:
    shutil.copytree(CORE, tmp_path / "site", ignore=shutil.ignore_patterns("__pycache__"))
    (tmp_path / "site" / "metisfl" / "driver").mkdir()
    return tmp_path / "site"


def run(site_packages: Path, code: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [sys.executable, "-c", f"import sys; sys.path.insert(0, {str(site_packages)!r}); {code}"],
        capture_output=True,
        text=True,
        timeout=HANG_SECONDS,
    )


@pytest.mark.parametrize("installed_last", ["this", "the original"])
def test_the_command_names_the_cause(site_packages: Path, installed_last: str) -> None:
    if installed_last == "the original":
        (site_packages / "metisfl" / "__init__.py").write_text("from . import controller\n")
    done = run(site_packages, "import metisfl_start; metisfl_start.main()")
    assert done.returncode == 1
    assert done.stderr.startswith("metisfl: the original MetisFL")
    assert "pip uninstall metisfl" in done.stderr


def test_importing_the_package_names_the_cause(site_packages: Path) -> None:
    done = run(site_packages, "import metisfl")
    assert "ImportError: the original MetisFL" in done.stderr
