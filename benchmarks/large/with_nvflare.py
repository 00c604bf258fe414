"""NVIDIA FLARE's deployment. Run it only through `benchmarks.compare.isolation`.

The job has the parts of FLARE's FedAvg recipe for PyTorch, with the settings that its guides "Memory Management" and
"Tensor Downloader" and its examples with language models recommend: tensors are streamed without a conversion to NumPy,
the server receives them into files, and both sides release free memory. The server stores the latest model.
Its startup kits can also load jemalloc, which made it neither faster nor smaller at 100M parameters.
"""

from pathlib import Path

from nvflare.app_opt.pt.file_model_persistor import PTFileModelPersistor
from nvflare.client.config import ExchangeFormat
from nvflare.job_config.script_runner import ScriptRunner

from benchmarks.compare.systems.nvflare import job_of
from benchmarks.compare.training import rounds
from benchmarks.compare.training.nvflare_deployment import deploy
from benchmarks.large.nvflare_server import JOB, WatchedFedAvg
from benchmarks.large.work import Model

SCRIPT = Path(__file__).with_name("nvflare_site.py")
TIMEOUTS = {"streaming_per_request_timeout": 600, "get_task_timeout": 600, "submit_task_result_timeout": 600}

if __name__ == "__main__":
    runner = ScriptRunner(str(SCRIPT), server_expected_format=ExchangeFormat.PYTORCH, memory_gc_rounds=1)
    job = job_of(WatchedFedAvg(), runner, JOB.sites, TIMEOUTS)
    model = {"path": f"{Model.__module__}.{Model.__name__}"}
    job.to_server(PTFileModelPersistor(model=model, allow_numpy_conversion=False), id="persistor")
    deploy(rounds.given_folder(), job, JOB.sites, [WatchedFedAvg, Model], site_variables=["MALLOC_ARENA_MAX=2"])
