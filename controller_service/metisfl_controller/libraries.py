"""Settings of libraries, made before they are imported."""

from __future__ import annotations

import sys
from collections.abc import MutableMapping


def configure_libraries(environment: MutableMapping[str, str]) -> None:
    """Set `environment`, which is this process's, where the user has not.

    By default, OpenMP's threads spin between two folds, on the same cores that receive the next uploads. NumPy's linear
    algebra, which is not used, would start threads, too.

    The rest shortens the start by a fifth where many packages are installed: Pydantic would search all of them for
    plugins, and Numba would import SciPy for linear algebra.
    """
    environment.setdefault("OMP_WAIT_POLICY", "passive")
    environment.setdefault("OPENBLAS_NUM_THREADS", "1")
    environment.setdefault("PYDANTIC_DISABLE_PLUGINS", "__all__")
    # Makes `import scipy` raise ModuleNotFoundError.
    sys.modules["scipy"] = None  # type: ignore[assignment]


def allow_scipy() -> None:
    """For users' code, after the controller's own imports."""
    if sys.modules.get("scipy", sys) is None:
        del sys.modules["scipy"]
