"""Which optional packages are installed."""

import json
import shlex
from importlib.util import find_spec

from metisfl.host.windows import NEEDS_UNIX, on_windows

_PROJECT = "metisfl-operator"

LOCAL = ("fastapi", "uvicorn", "numba", "prometheus_client", "threadpoolctl")
"""Modules that a controller and learners on this machine need."""

TABLES = ("pandas", "pyarrow", "openpyxl", "chardet")

CKKS = ("tenseal",)

CLUSTER = ("kubernetes",)
"""Modules that submitting a project needs."""


def lacking(extra: str, *modules: str) -> str | None:
    """Check that the modules of an extra are installed. Returns None if they are, and otherwise a message.

    The message continues a sentence, as in `requires …, which is not installed; run …`. Controllers and learners need
    Unix, so on Windows there is always a message for their extras.
    """
    if extra in ("local", "learner") and on_windows():
        return NEEDS_UNIX
    missing = [module for module in modules if find_spec(module) is None]
    if not missing:
        return None
    return f"requires {', '.join(missing)}, which is not installed; {how_to_install(extra)}"


def how_to_install(extra: str) -> str:
    """Return advice on how to install an extra, for a message.

    The advice names a path or a URL, because the project is not on PyPI, where its name could be anyone's package.
    """
    if url := _installed_from():
        return f"run `pip install {shlex.quote(f'{_PROJECT}[{extra}] @ {url}')}`"
    return f"run `pip install '.[{extra}]'` in the project's checkout, or with a release's wheel instead of the dot"


def _installed_from() -> str:
    """The URL of the wheel or the git commit that the installer has recorded (PEP 610); empty for a checkout."""
    from importlib.metadata import PackageNotFoundError, distribution

    try:
        origin = json.loads(distribution(_PROJECT).read_text("direct_url.json") or "{}")
    except PackageNotFoundError:
        return ""
    if repository := origin.get("vcs_info"):
        return f"{repository['vcs']}+{origin['url']}@{repository['commit_id']}"
    return str(origin["url"]) if "archive_info" in origin else ""
