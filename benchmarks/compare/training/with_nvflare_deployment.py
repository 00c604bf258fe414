"""NVIDIA FLARE's deployment, whose executor trains in each site's job process. Run it only through
`benchmarks.compare.isolation`."""

from benchmarks.compare.systems.nvflare import job_of
from benchmarks.compare.training import rounds
from benchmarks.compare.training.nvflare_app import CASE, WHOLE_MESSAGES, Trainer, WatchedFedAvg
from benchmarks.compare.training.nvflare_deployment import deploy

if __name__ == "__main__":
    job = job_of(WatchedFedAvg(), Trainer(), CASE.learners, WHOLE_MESSAGES)
    deploy(rounds.given_folder(), job, CASE.learners, [WatchedFedAvg, Trainer])
