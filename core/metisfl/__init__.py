"""Code that all components share: the Federation object, the wire format and the command line.

`metisfl.run` runs a federation from Python, `metisfl.submit` does so in a cluster, `metisfl.simulate` simulates one,
and `metisfl.read_model` reads a trained model.
"""

from __future__ import annotations

from metisfl_start.original import MIXED, original_is_installed

# Do not import typing here. A learner process imports this package first, when the standard library may not come first
# in its search path yet (see `search_path`).
TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

    from metisfl.local.python_api import RunError, RunResult, run
    from metisfl.submission.python_api import submit
    from metisfl.wire.model_files import read_model

__all__ = ["RunError", "RunResult", "__version__", "read_model", "run", "simulate", "submit"]

__version__ = "0.4.0"

if original_is_installed():
    raise ImportError(MIXED)


def __getattr__(name: str) -> Any:
    if name in ("run", "simulate"):
        from metisfl.host.windows import NEEDS_UNIX, on_windows

        if on_windows():
            raise ImportError(f"metisfl.{name} {NEEDS_UNIX}")
    # Imported on first use, because every process of the product imports this package.
    if name in ("RunError", "RunResult", "run"):
        from metisfl.local import python_api

        return getattr(python_api, name)
    if name == "submit":
        from metisfl.submission.python_api import submit

        return submit
    if name == "read_model":
        from metisfl.wire import model_files

        return model_files.read_model
    if name == "simulate":
        from importlib import import_module

        # By name, because that package is built on this one.
        return import_module("metisfl_simulation.python_api").simulate
    raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
