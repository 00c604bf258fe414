"""Python environments for a site, built without a network."""

import site
import sysconfig
import venv
from pathlib import Path


def build_environment(folder, **packages):
    """A virtual environment that has this checkout and its dependencies, and each of `packages` in that version.

    Returns its interpreter.
    """
    venv.create(folder, symlinks=True)
    inherited = "".join(f"; site.addsitedir({path!r})" for path in site.getsitepackages())
    (packages_of(folder) / "checkout.pth").write_text(f"import site{inherited}\n")
    for name, version in packages.items():
        (packages_of(folder) / f"{name}.py").write_text(f"VERSION = {version!r}\n")
        (metadata := packages_of(folder) / f"{name}-{version}.dist-info").mkdir()
        (metadata / "METADATA").write_text(f"Metadata-Version: 2.1\nName: {name}\nVersion: {version}\n")
        (metadata / "RECORD").write_text(f"{name}.py,,\n")
    return folder / "bin" / "python"


def packages_of(folder):
    return Path(sysconfig.get_path("purelib", "venv", {"base": str(folder)}))


def run_at_start(folder, statement):
    """Let the environment's interpreter run a line of Python whenever it starts."""
    (packages_of(folder) / "later.pth").write_text(f"import sys; {statement}\n")
