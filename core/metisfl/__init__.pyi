from metisfl.wire.model_files import find_model, read_model
from metisfl_driver.local.python_api import RunError, RunResult, run
from metisfl_driver.submission.handle import SubmittedFederation
from metisfl_driver.submission.python_api import submit
from metisfl_simulation.python_api import SimulationResult, simulate

__all__ = [
    "RunError",
    "RunResult",
    "SimulationResult",
    "SubmittedFederation",
    "__version__",
    "find_model",
    "read_model",
    "run",
    "simulate",
    "submit",
]

__version__: str
