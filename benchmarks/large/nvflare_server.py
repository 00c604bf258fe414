"""FLARE's own FedAvg, which also shows when a round has ended."""

from nvflare.app_common.abstract.fl_model import FLModel
from nvflare.app_common.workflows.fedavg import FedAvg

from benchmarks.compare.training import rounds
from benchmarks.compare.training.nvflare_deployment import POLL_SECONDS
from benchmarks.large.cases import Job

JOB = Job.given()


class WatchedFedAvg(FedAvg):
    def __init__(self) -> None:
        super().__init__(
            num_clients=JOB.sites,
            num_rounds=JOB.rounds,
            task_check_period=POLL_SECONDS,
            enable_tensor_disk_offload=True,
            memory_gc_rounds=5,
        )

    def save_model(self, model: FLModel) -> None:
        if self._received_count != JOB.sites:
            raise RuntimeError(f"{self._received_count} of {JOB.sites} updates arrived in a round")
        super().save_model(model)
        rounds.marker(rounds.given_folder(), self.current_round + 1).touch()
