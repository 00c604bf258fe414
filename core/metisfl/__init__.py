"""This package has the code that all components share, such as the Federation object and the wire format.

Its public functions run, simulate and submit federations from Python, and apply their results to new data.
"""

from metisfl_start.original import MIXED, original_is_installed

__all__ = [
    "LoadedModel",
    "PredictionError",
    "PredictionWarning",
    "Predictions",
    "RunError",
    "RunResult",
    "Scores",
    "SimulationResult",
    "SubmittedFederation",
    "SweepResult",
    "__version__",
    "evaluate",
    "find_model",
    "load",
    "open_model",
    "predict",
    "read_model",
    "run",
    "simulate",
    "submit",
    "sweep",
]

__version__ = "0.12.0"

if original_is_installed():
    raise ImportError(MIXED)

# Every process imports this package, so the public names are imported on first use. Type checkers find them in
# `__init__.pyi`. Do not import typing here: when a learner process imports this package, the standard library may not
# come first in its search path yet (see `search_path`).
_FORWARDED = {
    "LoadedModel": "metisfl_driver.prediction.loaded",
    "PredictionError": "metisfl_driver.prediction",
    "PredictionWarning": "metisfl_driver.prediction",
    "Predictions": "metisfl_driver.prediction.answers",
    "RunError": "metisfl_driver.local.python_api",
    "RunResult": "metisfl_driver.local.python_api",
    "Scores": "metisfl_driver.prediction.scores",
    "SimulationResult": "metisfl_simulation.python_api",
    "SubmittedFederation": "metisfl_driver.submission.handle",
    "SweepResult": "metisfl_simulation.sweeps.python_api",
    "evaluate": "metisfl_driver.prediction.python_api",
    "find_model": "metisfl.wire.model_files",
    "load": "metisfl_driver.prediction.loaded",
    "open_model": "metisfl_driver.prediction.python_api",
    "predict": "metisfl_driver.prediction.python_api",
    "read_model": "metisfl.wire.model_files",
    "run": "metisfl_driver.local.python_api",
    "simulate": "metisfl_simulation.python_api",
    "submit": "metisfl_driver.submission.python_api",
    "sweep": "metisfl_simulation.sweeps.python_api",
}


def __getattr__(name: str) -> object:
    if name not in _FORWARDED:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    if name in ("run", "simulate", "sweep"):
        from metisfl.host.windows import NEEDS_UNIX, on_windows

        if on_windows():
            raise ImportError(f"metisfl.{name} {NEEDS_UNIX}")
    from importlib import import_module

    from metisfl.host.garbage import rare_collections

    with rare_collections():
        return getattr(import_module(_FORWARDED[name]), name)
