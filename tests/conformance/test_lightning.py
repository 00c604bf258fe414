"""LightningLearner against one call of Trainer.fit."""

from unittest import mock

import lightning
import pytest
import torch
from lightning.pytorch.accelerators import CPUAccelerator
from lightning.pytorch.callbacks import LambdaCallback
from lightning.pytorch.strategies import SingleDeviceStrategy

from metisfl_learner.adapters.lightning import LightningLearner
from tests.conformance.factors import RATE_CHANGE, STEPS_BEFORE_CHANGE, ConformanceWithFactors
from tests.conformance.overlap import check_overlap
from tests.conformance.problems import IGNORED, PROBLEMS
from tests.conformance.suite import check_received_weights_are_returned
from tests.conformance.torch_models import LOSSES, Lookahead, batches, network, published_outputs, warm_up
from tests.support.devices import SIMULATED
from tests.support.lightning_samples import fit, float16

# PyTorch's advice if a loss scale has skipped the first step.
pytestmark = pytest.mark.filterwarnings("ignore:Detected call of `lr_scheduler.step:UserWarning")


class Module(lightning.LightningModule):
    def __init__(self, problem, rate=0.02):
        super().__init__()
        self.rate = rate
        self.network, self.loss = network(problem), LOSSES[problem.name]

    def forward(self, x):
        return self.network(x)

    def training_step(self, batch, index):
        return self.loss(self(batch[0]), batch[1])

    def validation_step(self, batch, index):
        self.log("val_loss", self.loss(self(batch[0]), batch[1]), batch_size=int((batch[1] != IGNORED).sum()))

    def configure_optimizers(self):
        optimizer = torch.optim.Adam(self.parameters(), self.rate)
        return [optimizer], [{"scheduler": warm_up(optimizer), "interval": "step"}]


class SimulatedAccelerator(CPUAccelerator):
    def setup_device(self, device):
        pass


class TestLightning(ConformanceWithFactors):
    evaluates_in_batches = True
    tolerance = 0

    def learner(self, context, problem):
        module = Module(problem, 0.02 * self.rate_factor)
        return LightningLearner(context, module, problem.train, problem.test, **self.options())

    def options(self):
        return {"gradient_clip_val": 0.5, "plugins": [float16(2.0**30)] if self.mixed else []}

    def train_natively(self, problem, initial, tasks):
        loader = torch.utils.data.DataLoader(batches(problem, tasks), batch_size=None)

        def change_rate(trainer, module, batch, index):
            if self.continued and index == STEPS_BEFORE_CHANGE:
                trainer.optimizers[0].param_groups[0]["lr"] *= RATE_CHANGE

        callback = LambdaCallback(on_train_batch_start=change_rate)
        return fit(Module(problem), loader, max_epochs=1, callbacks=callback, **self.options())

    def run_on_second_device(self, name, folder):
        """Lightning has no accelerator with the name of the simulated device."""
        if self.second_device != SIMULATED:
            return super().run_on_second_device(name, folder)
        create = lightning.Trainer.__init__

        def create_for_device(trainer, accelerator, **options):
            create(
                trainer,
                accelerator=SimulatedAccelerator(),
                strategy=SingleDeviceStrategy(f"{accelerator}:0"),
                **options,
            )

        with mock.patch.object(lightning.Trainer, "__init__", create_for_device):
            return super().run_on_second_device(name, folder)

    def device_of(self, learner):
        return next(learner.model.parameters()).device.type

    def predict(self, problem, model_file):
        return published_outputs(Module(problem), problem, model_file)

    def expected_metrics(self, problem, outputs):
        return {"loss": problem.metrics(outputs)["loss"]}


@pytest.mark.slow
def test_overlap_with_personal_tensors_accumulated_gradients_and_counters_in_validation(tmp_path):
    problem = PROBLEMS["classification"]

    class Counting(Module):
        def validation_step(self, batch, index):
            super().validation_step(batch, index)
            self.log_dict({"epochs": float(self.current_epoch), "steps": float(self.global_step)})

    def create(site):
        data = problem.train, problem.test
        return LightningLearner(site, Counting(problem), *data, send=["network.1.*"], accumulate_grad_batches=2)

    check_overlap(create, tmp_path)


def test_a_kept_optimiser_does_not_bring_back_old_weights(tmp_path):
    problem = PROBLEMS["classification"]

    class LookingAhead(Module):
        def configure_optimizers(self):
            return Lookahead(self.parameters(), 0.0)

    check_received_weights_are_returned(
        lambda site: LightningLearner(site, LookingAhead(problem), problem.train), tmp_path
    )
