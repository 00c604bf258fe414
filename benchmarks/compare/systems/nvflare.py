"""NVIDIA FLARE (https://nvidia.github.io/NVFlare), in an environment that has `nvflare`."""

from __future__ import annotations

import json
import sys
import tempfile
import time
from pathlib import Path
from typing import Any

from nvflare.apis.executor import Executor
from nvflare.apis.fl_constant import WorkspaceConstants
from nvflare.app_common.aggregators.weighted_aggregation_helper import WeightedAggregationHelper
from nvflare.app_common.default_component_policy import DEFAULT_CLASS_ALLOW_LIST
from nvflare.app_common.widgets.component_path_authorizer import CLASS_ALLOW_LIST
from nvflare.app_common.workflows.fedavg import FedAvg
from nvflare.job_config.api import FedJob
from nvflare.job_config.script_runner import ScriptRunner
from nvflare.recipe.sim_env import SimEnv

from benchmarks.compare import arrays, times
from benchmarks.compare.attempts import check_nvflare_log, first_success
from benchmarks.compare.children import children
from benchmarks.compare.output import tell
from benchmarks.compare.systems.main import main
from benchmarks.compare.systems.nvflare_app import Returns, TimedFedAvg
from benchmarks.compare.work import Work


def aggregation(work: Work) -> list[dict[str, Any]]:
    """What its FedAvg does with each result that arrives, and at the end of the round."""
    inputs = arrays.models(work)
    weights = arrays.weights(work)
    names = [str(number) for number in range(len(work.shapes))]
    named = [dict(zip(names, model, strict=True)) for model in inputs]

    def average() -> dict[str, Any]:
        helper = WeightedAggregationHelper()
        for number, (model, weight) in enumerate(zip(named, weights, strict=True)):
            helper.add(data=model, weight=float(weight), contributor_name=str(number), contribution_round=0)
        result: dict[str, Any] = helper.get_result()
        return result

    path = "WeightedAggregationHelper"
    tell(path)
    return [{"path": path, **arrays.measured(work, inputs, average, lambda result: list(result.values()))}]


def rounds(work: Work) -> dict[str, Any]:
    """Rounds in its simulator: a server process, and a process for each client, which talk over loopback. A
    start at which a client is lost is tried again."""
    deadline = time.monotonic() + work.seconds
    return first_success(lambda: _rounds(work, deadline))


def _rounds(work: Work, deadline: float) -> dict[str, Any]:
    with tempfile.TemporaryDirectory(prefix="compare-nvflare-", ignore_cleanup_errors=True) as name:
        directory = Path(name)
        with children(directory) as started:
            tell(f"starting the simulator with {work.learners} clients")
            started.start(sys.executable, "-m", __spec__.name, "simulate", work.to_json(), name)
            log = directory / "0.log"

            def check() -> None:
                check_nvflare_log(log.read_text(errors="replace"))

            return times.follow(work, directory / "times", started, deadline, check)


def simulate(work: Work, directory: Path) -> None:
    workflow = TimedFedAvg(
        num_clients=work.learners,
        num_rounds=work.repetitions + 1,
        shapes=json.dumps(work.shapes),
        times=str(directory / "times"),
    )
    run_job(workflow, Returns(), work.learners, directory / "work")


def job_of(
    workflow: FedAvg, executor: Executor | ScriptRunner, clients: int, settings: dict[str, Any] | None = None
) -> FedJob:
    """`settings` apply to the server and the clients."""
    job = FedJob(name="compare", min_clients=clients)
    job.set_app_packages(["benchmarks"])
    job.to_server(workflow)
    job.to_clients(executor, tasks=["train"])
    if settings:
        job.to_server(settings)
        job.to_clients(settings)
    return job


def run_job(
    workflow: FedAvg, executor: Executor, clients: int, workspace: Path, settings: dict[str, Any] | None = None
) -> None:
    """Run a job in the simulator, with a process for each client."""
    job = job_of(workflow, executor, clients, settings)
    policy = workspace / job.name / WorkspaceConstants.SITE_FOLDER_NAME / WorkspaceConstants.DEFAULT_RESOURCES_CONFIG
    policy.parent.mkdir(parents=True)
    policy.write_text(json.dumps({"format_version": 2, **allowed_classes(type(workflow), type(executor))}))
    SimEnv(num_clients=clients, num_threads=clients, workspace_root=str(workspace)).deploy(job)


def allowed_classes(*classes: type) -> dict[str, list[str]]:
    """The part of a site's resources without which it refuses to load these classes."""
    own = [f"{each.__module__}.{each.__qualname__}" for each in classes]
    return {CLASS_ALLOW_LIST: [*DEFAULT_CLASS_ALLOW_LIST, *own]}


if __name__ == "__main__":
    if sys.argv[1] == "simulate":
        simulate(Work.from_json(sys.argv[2]), Path(sys.argv[3]))
    else:
        main(aggregation, rounds)
