"""What the NVIDIA FLARE job runs: FLARE's own FedAvg, and an executor that trains in the client's process."""

from __future__ import annotations

from nvflare.apis.dxo import DXO, DataKind, MetaKey, from_shareable
from nvflare.apis.executor import Executor
from nvflare.apis.fl_context import FLContext
from nvflare.apis.shareable import Shareable
from nvflare.apis.signal import Signal
from nvflare.app_common.abstract.fl_model import FLModel, ParamsType
from nvflare.app_common.workflows.fedavg import FedAvg

from benchmarks.compare.training import rounds, work
from benchmarks.compare.training.cases import Case
from benchmarks.compare.training.nvflare_deployment import POLL_SECONDS

CASE = Case.given()

WHOLE_MESSAGES = {"np_download_chunk_size": 0}
"""This setting sends the arrays with the task and the result, instead of in separate downloads."""


class WatchedFedAvg(FedAvg):
    """It stores only the model that is compared."""

    def __init__(self) -> None:
        super().__init__(
            num_clients=CASE.learners, num_rounds=CASE.most_rounds, persistor_id="", task_check_period=POLL_SECONDS
        )

    def load_model(self) -> FLModel:
        return FLModel(params_type=ParamsType.FULL, params=work.arrays_of(work.initial_model(CASE.model)))

    def save_model(self, model: FLModel) -> None:
        rounds.require_all_updates(self._received_count)
        rounds.end_round(self.current_round + 1, lambda: model.params)


class Trainer(Executor):
    def execute(self, task_name: str, shareable: Shareable, fl_ctx: FLContext, abort_signal: Signal) -> Shareable:
        learner = int(fl_ctx.get_identity_name().removeprefix("site-")) - 1
        model, loss = work.evaluate_and_train(CASE.model, learner, from_shareable(shareable).data)
        meta = {MetaKey.NUM_STEPS_CURRENT_ROUND: 1, MetaKey.INITIAL_METRICS: {"loss": loss}}
        return DXO(DataKind.WEIGHTS, work.arrays_of(model), meta).to_shareable()
