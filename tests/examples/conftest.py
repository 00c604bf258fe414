"""New environments that take seconds to create.

uv links packages from its cache. All environments have the same path, one after the other, so they share compiled
kernels and the bytecode of the modules that are imported.
"""

import os
import re
import subprocess
import sys
from functools import cache, lru_cache
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
_TORCH = re.compile(r"^torch[<=>]\S+", re.MULTILINE)


def python(*arguments):
    return subprocess.check_output([sys.executable, *map(str, arguments)], cwd=ROOT, text=True, timeout=900)


@pytest.fixture(scope="session")
def install(tmp_path_factory):
    """A function that installs the project's wheel, or a URL, with extras. It returns the variables of a shell."""
    work = tmp_path_factory.mktemp("environments")
    venv, constraints = work / "venv", work / "constraints.txt"
    python("-m", "uv", "build", "--quiet", "--wheel", "--out-dir", work)
    wheel = next(work.glob("metisfl*.whl")).as_uri()
    variables = {name: value for name, value in os.environ.items() if not name.startswith(("PYTHON", "KERAS", "NUMBA"))}
    variables |= {
        "PATH": f"{venv / 'bin'}:{os.defpath}",
        "PYTHONPYCACHEPREFIX": str(work / "bytecode"),
        "NUMBA_CACHE_DIR": str(work / "kernels"),
        "XDG_STATE_HOME": str(work / "state"),
    }

    @cache
    def torch_wheel(requirement):
        """Unlike pip, uv does not read the configuration that may lead to PyTorch's CPU build."""
        folder = tmp_path_factory.mktemp("torch")
        index = python("hack/torch-index").split()
        python("-m", "pip", "download", "--quiet", "--no-deps", "--dest", folder, *index, requirement)
        return next(folder.glob("torch-*.whl")).as_uri()

    @lru_cache(maxsize=1)
    def create(extras, url=wheel, requirements=None):
        pins = (ROOT / ("constraints-flower.txt" if "flower" in extras else "constraints.txt")).read_text()
        # An example may need another PyTorch than the pinned one.
        wanted = _TORCH.search(requirements.read_text() if requirements else "") or _TORCH.search(pins)
        constraints.write_text(_TORCH.sub(f"torch @ {torch_wheel(wanted[0])}", pins))
        python("-m", "uv", "venv", "--quiet", "--clear", "--python", sys.executable, venv)
        options = ["--quiet", "--python", venv, "-c", constraints]
        if requirements:
            options += ["-r", requirements]
        python("-m", "uv", "pip", "install", *options, f"metisfl-operator[{extras}] @ {url}")
        return variables

    return create
