"""Prepares a submitted project in an init container of a learner's pod: unpacks it, and installs its requirements.

    python -m metisfl.workspace SOURCE FILES PACKAGES

SOURCE is the mounted ConfigMap. FILES and PACKAGES are empty volumes, because the root file system is read-only.
PACKAGES becomes a virtual environment that also sees the image's packages, so pip only adds what is missing.
"""

import site
import subprocess
import sys
import sysconfig
import venv
import zipfile
from collections.abc import Mapping
from importlib.metadata import PackageNotFoundError, version
from importlib.util import find_spec
from pathlib import Path

from metisfl.host.first_process import end_on_sigterm

DIRECTORY = "/workspace"
"""Where learners find the project's files. It is their working directory."""

ARCHIVE = "metisfl-project.zip"
REQUIREMENTS = "requirements.txt"
CONSTRAINTS = "constraints.txt"
"""Keys of the ConfigMap. The constraints pin the dependencies of the requirements, one `name==version` on each line."""

OWN_CONSTRAINTS = "own-constraints.txt"
"""A further key, with the project's constraints. The requirements name it with -c."""

_INSTALL_SECONDS = 3600
_ADVICE = (
    "pip could not install requirements.txt. If pods cannot reach a package index, or a package needs a compiler, "
    "build an image: `metisfl submit --dockerfile` prints how"
)


def prepare(source: Path, files: Path, packages: Path) -> str | None:
    """Unpack the project, and install its requirements. Returns what went wrong if they could not be installed."""
    with zipfile.ZipFile(source / ARCHIVE) as archive:
        archive.extractall(files)
    if not (source / REQUIREMENTS).exists():
        return None

    python = _create_environment(packages)
    pins = dict(line.split("==") for line in (source / CONSTRAINTS).read_text(encoding="utf-8").split())
    image_versions = {}
    for name in pins:
        if installed := _installed_version(name):
            image_versions[name] = installed

    # The image's versions are preferred, so that NumPy or PyTorch are not downloaded again as somebody's dependency.
    error = _install(python, source / REQUIREMENTS, pins | image_versions, files)
    if image_versions and "ResolutionImpossible" in error:
        error = _install(python, source / REQUIREMENTS, pins, files)
    return f"{error}\n{_ADVICE}" if error else None


def pip(python: str) -> list[str]:
    """Return the command that runs pip with `python`, which must see this interpreter's packages.

    Environments of uv have no pip, so the wheel that most installations of Python bundle is used instead. Raises
    ModuleNotFoundError if there is neither.
    """
    # With -P, the project's files cannot replace modules that pip imports.
    if find_spec("pip"):
        return [python, "-P", "-m", "pip"]
    folders = (Path(sysconfig.get_path("stdlib"), "ensurepip", "_bundled"), sysconfig.get_config_var("WHEEL_PKG_DIR"))
    wheels = [wheel for folder in folders if folder for wheel in Path(folder).glob("pip-*.whl")]
    if wheels:
        return [python, "-P", str(wheels[0] / "pip")]
    raise ModuleNotFoundError("this environment has no pip; add it with `uv pip install pip`")


def _create_environment(folder: Path) -> Path:
    """Create a virtual environment that also sees the image's packages, and return the path of its Python."""
    venv.create(folder, symlinks=True)
    library = Path(sysconfig.get_path("purelib", "venv", {"base": str(folder)}))
    lines = (f"import site; site.addsitedir({path!r})\n" for path in site.getsitepackages())
    (library / "image.pth").write_text("".join(lines), encoding="utf-8")
    return folder / "bin" / "python"


def _install(python: Path, requirements: Path, pins: Mapping[str, str], folder: Path) -> str:
    """Install the requirements with these pins. Returns pip's errors; empty if it has succeeded."""
    constraints = python.parents[1] / CONSTRAINTS
    constraints.write_text("".join(f"{name}=={pin}\n" for name, pin in pins.items()), encoding="utf-8")
    options = ["--no-input", "--no-cache-dir", "--disable-pip-version-check", "--no-warn-script-location"]
    try:
        command = [*pip(str(python)), "install", *options, "-r", str(requirements), "-c", str(constraints)]
        process = subprocess.run(command, cwd=folder, stderr=subprocess.PIPE, text=True, timeout=_INSTALL_SECONDS)
    except ModuleNotFoundError as error:
        return str(error)
    except subprocess.TimeoutExpired:
        return f"pip has not finished within {_INSTALL_SECONDS} seconds"
    if process.returncode == 0:
        print(process.stderr, end="", file=sys.stderr)
        return ""
    return process.stderr.strip() or f"pip has ended with exit status {process.returncode}"


def _installed_version(name: str) -> str | None:
    try:
        return version(name)
    except PackageNotFoundError:
        return None


if __name__ == "__main__":
    end_on_sigterm(143)
    sys.exit(prepare(*map(Path, sys.argv[1:4])))
