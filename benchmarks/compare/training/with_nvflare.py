"""NVIDIA FLARE's simulator, with a process for each client. Run it only through `benchmarks.compare.isolation`."""

from __future__ import annotations

from benchmarks.compare.systems.nvflare import run_job
from benchmarks.compare.training import rounds
from benchmarks.compare.training.nvflare_app import CASE, WHOLE_MESSAGES, Trainer, WatchedFedAvg

if __name__ == "__main__":
    run_job(WatchedFedAvg(), Trainer(), CASE.learners, rounds.given_folder() / "work", WHOLE_MESSAGES)
