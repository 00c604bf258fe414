"""LightningLearner against Lightning's own Trainer."""

import io
import weakref

import lightning
import numpy as np
import pytest
import pytorch_lightning
import torch
import torchmetrics
from sklearn.metrics import f1_score
from torch import nn
from torch.nn.functional import cross_entropy
from torch.optim import SGD, Adam, lr_scheduler
from torch.utils.data import DataLoader, TensorDataset

from metisfl.metrics.pooled import values_of
from metisfl_learner import TaskCancelled
from metisfl_learner.adapters.lightning import LightningLearner
from metisfl_learner.adapters.torch import TorchLearner
from metisfl_learner.context.devices import free_memory_of
from metisfl_learner.state.checkpoints import Checkpoints
from tests.conformance.rounds import context, federate
from tests.support.faults import accepting, stops
from tests.support.held_states import check_large_state, make_states_large
from tests.support.lightning_samples import fit, float16
from tests.support.merging_layers import RATE, Merging, X, Y, check_merging
from tests.support.site_gate import GatedSite, really_used
from tests.support.torch_samples import INPUTS, LABELS, arrays, assert_equal, network, task

DATA = (INPUTS, LABELS)
LOADER = DataLoader(TensorDataset(*DATA), batch_size=5)


class Steps:
    def __init__(self):
        super().__init__()
        self.network = network()

    def forward(self, x):
        return self.network(x)

    def training_step(self, batch, index):
        return cross_entropy(self(batch[0]), batch[1])

    def validation_step(self, batch, index):
        self.log("val_loss", cross_entropy(self(batch[0]), batch[1]))

    def configure_optimizers(self):
        return SGD(self.parameters(), 0.1)


class Plain(Steps, lightning.LightningModule):
    pass


class OtherPackage(Steps, pytorch_lightning.LightningModule):
    pass


class Annealed(Plain):
    def training_step(self, batch, index):
        factor = self.current_epoch / self.trainer.max_epochs + 1 / (1 + self.global_step + index)
        return factor * super().training_step(batch, index)


class OneCycle(Plain):
    def configure_optimizers(self):
        optimizer = Adam(self.parameters())
        scheduler = lr_scheduler.OneCycleLR(optimizer, 0.1, total_steps=self.trainer.estimated_stepping_batches)
        return [optimizer], [{"scheduler": scheduler, "interval": "step"}]


class OnPlateau(Plain):
    def configure_optimizers(self):
        optimizer = Adam(self.parameters(), 0.05)
        scheduler = lr_scheduler.ReduceLROnPlateau(optimizer, patience=2, threshold=0.5)
        return {"optimizer": optimizer, "lr_scheduler": scheduler, "monitor": "val_loss"}


class TwoOptimizers(Plain):
    automatic_optimization = False

    def training_step(self, batch, index):
        for optimizer in self.optimizers():
            self.toggle_optimizer(optimizer)
            optimizer.zero_grad()
            self.manual_backward(super().training_step(batch, index) / (1 + self.global_step))
            optimizer.step()
            self.untoggle_optimizer(optimizer)

    def on_train_epoch_end(self):
        self.lr_schedulers().step()

    def configure_optimizers(self):
        first, last = Adam(self.network[0].parameters(), 0.05), SGD(self.network[2].parameters(), 0.1, momentum=0.9)
        return [first, last], [lr_scheduler.LambdaLR(first, lambda epoch: np.cos(epoch / 4))]


class BuiltInSetup(Plain):
    def setup(self, stage):
        self.network = nn.Linear(4, 3)


@pytest.mark.parametrize(
    ("module", "options"),
    [
        (Annealed, {}),
        (OneCycle, {"accumulate_grad_batches": 2}),
        (OnPlateau, {}),
        (TwoOptimizers, {}),
        (BuiltInSetup, {"precision": "64-true"}),
    ],
)
def test_rounds_with_restarts_equal_one_fit(module, options, tmp_path):
    def create(context):
        return LightningLearner(context, module(), LOADER, LOADER, max_epochs=6, **options)

    run = federate(create, tmp_path, restarts=True)
    assert_equal(run.final, fit(module(), LOADER, LOADER, max_epochs=6, **options))
    assert [array.dtype for array in run.initial.values()] == [array.dtype for array in run.final.values()]


def test_a_data_module_is_set_up_once_and_its_batch_hooks_run(tmp_path):
    class Data(lightning.LightningDataModule):
        setups = 0

        def setup(self, stage):
            self.setups += 1

        def train_dataloader(self):
            return LOADER

        def val_dataloader(self):
            return LOADER

        def on_after_batch_transfer(self, batch, index):
            return 2 * batch[0], batch[1]

    data = Data()
    run = federate(lambda context: LightningLearner(context, Plain(), datamodule=data), tmp_path)
    assert_equal(run.final, fit(Plain(), Data(), max_epochs=6))
    assert (data.setups, run.evaluation.examples) == (1, 23)


@pytest.mark.parametrize("module", [Plain, OtherPackage])
@pytest.mark.parametrize(
    "settings",
    [
        {"steps": 7},
        {"proximal_mu": 0.5},
        {"correction": {"network.2.bias": np.float32([1, 0, -1])}},
        {"batch_size": 11},
    ],
    ids=["steps", "FedProx", "SCAFFOLD", "last batch of one"],
)
def test_tasks_give_the_results_of_torch_learner(module, settings):
    def train(kind):
        model = module()
        model.network.append(nn.BatchNorm1d(3))
        return kind(accepting(context(), "LightningHooksIgnored"), model, DATA, DATA).train(
            arrays(model), task(**settings)
        )

    found, expected = train(LightningLearner), train(TorchLearner)
    assert_equal(found.weights, expected.weights)
    assert (found.batches, found.epochs) == (expected.batches, expected.epochs)
    assert found.metrics == pytest.approx(expected.metrics)


def test_a_cancelled_task_does_not_affect_the_next_one():
    cancelled = task()
    cancel = lightning.pytorch.callbacks.LambdaCallback(on_train_epoch_end=lambda *_: cancelled.progress.cancel())
    learner = LightningLearner(context(), TwoOptimizers(), LOADER, callbacks=cancel)
    start = learner.initial_weights()
    with pytest.raises(TaskCancelled):
        learner.train(start, cancelled)
    assert_equal(learner.train(start, task()).weights, fit(TwoOptimizers(), LOADER, max_epochs=2))


def test_a_layer_that_merges_its_adapter_is_loaded_in_training_mode():
    class Module(Steps, lightning.LightningModule):
        def training_step(self, batch, index):
            return nn.functional.mse_loss(self(batch[0]), batch[1])

        def validation_step(self, batch, index):
            self.log("val_loss", self.training_step(batch, index))

        def configure_optimizers(self):
            return SGD([self.network.adapter], RATE)

    module = Module()
    module.network = Merging()
    check_merging(LightningLearner(context(), module, (X, Y), (X, Y)), prefix="network.")


def test_without_keep_optimizer_each_task_has_new_moments():
    class WithAdam(Plain):
        def configure_optimizers(self):
            return Adam(self.parameters(), 0.1)

    learner = LightningLearner(context(), WithAdam(), LOADER, keep_optimizer=False)
    start = learner.initial_weights()
    assert_equal(learner.train(start, task()).weights, learner.train(start, task(round=2)).weights)


def test_torchmetrics_cover_all_held_out_examples_of_one_evaluation(tmp_path):
    class WithF1(Plain):
        def __init__(self):
            super().__init__()
            self.f1 = torchmetrics.F1Score("multiclass", num_classes=3, average="macro")

        def validation_step(self, batch, index):
            self.f1.update(self(batch[0]), batch[1])
            self.log("val/f1", self.f1)

    module = WithF1()
    run = federate(lambda context: LightningLearner(context, module, DATA, DATA), tmp_path)
    assert run.evaluation.metrics == {"f1": pytest.approx(f1_score(LABELS, module(INPUTS).argmax(1), average="macro"))}


@pytest.mark.parametrize(
    ("module", "options", "message"),
    [
        (network, {}, "Sequential is not a LightningModule"),
        (OneCycle, {}, "trainer.estimated_stepping_batches needs .* pass max_epochs="),
        (Annealed, {}, "trainer.max_epochs needs the length"),
        (Plain, {"max_epochs": 2}, "max_epochs=2 was reached before round 2"),
        (Plain, {"devices": 2}, "option devices: a learner uses one device"),
        (Plain, {"callbacks": [lightning.pytorch.callbacks.EarlyStopping("val_loss")]}, "termination.plateau"),
        (Plain, {"test": [LOADER, LOADER]}, "one DataLoader as its val_dataloader, not a list"),
        (lightning.LightningModule, {}, "has no validation_step"),
    ],
)
def test_what_cannot_work_is_refused(module, options, message, tmp_path):
    with pytest.raises((TypeError, ValueError), match=message):
        federate(lambda context: LightningLearner(context, module(), DATA, **{"test": DATA, **options}), tmp_path)


def test_several_optimizers_with_rates_of_their_own_are_corrected_once():
    def train(correction):
        module = TwoOptimizers()
        settings = task(steps=1, learning_rate=0.5, correction={"network.2.bias": np.float32(correction)})
        return LightningLearner(context(), module, DATA).train(arrays(module), settings).weights["network.2.bias"]

    assert train([1, 0, -1]) - train([0, 0, 0]) == pytest.approx([-0.5, 0, 0.5], abs=1e-6)


def test_torch_learner_ignores_the_hooks_only_with_a_loss_of_its_own():
    with stops("LightningHooksIgnored", "LightningLearner"):
        TorchLearner(context(), Plain(), DATA, DATA)
    assert not TorchLearner(context(), Plain(), DATA, DATA, nn.CrossEntropyLoss()).context.warnings.messages


class WithOutputs(Plain):
    def validation_step(self, batch, index):
        return {"outputs": self(batch[0]), "targets": batch[1]}


def test_pooled_metrics_are_those_of_all_batches():
    module = WithOutputs()
    learner = LightningLearner(context(), module, LOADER, LOADER, pooled_metrics=["f1"])
    sums = learner.evaluate(learner.initial_weights()).sums
    assert values_of(sums) == pytest.approx({"f1": f1_score(LABELS, module(INPUTS).argmax(1), average="macro")})


def test_pooled_metrics_need_the_outputs_of_validation_step():
    learner = LightningLearner(context(), Plain(), LOADER, LOADER, pooled_metrics=["f1"])
    with pytest.raises(ValueError, match="must return"):
        learner.evaluate(learner.initial_weights())


@pytest.mark.parametrize("as_loader", [False, True])
@pytest.mark.parametrize(("policy", "sizes"), [({"minBatchSize": 4}, [8, 8, 9]), ({"minExamples": 2}, [8, 8, 8])])
def test_a_site_policy_counts_the_rows_of_the_steps(tmp_path, as_loader, policy, sizes):
    seen = []

    class Listing(lightning.LightningModule):
        def __init__(self):
            super().__init__()
            self.layer = torch.nn.Linear(1, 1) if as_loader else torch.nn.BatchNorm1d(1)

        def training_step(self, batch, index):
            seen.append(batch[0].flatten().tolist())
            return self.layer(batch[0]).mean()

        def configure_optimizers(self):
            return torch.optim.SGD(self.parameters(), 0.01)

    rows = torch.utils.data.TensorDataset(torch.arange(25.0)[:, None], torch.zeros(25))
    data = torch.utils.data.DataLoader(rows, 8) if as_loader else rows
    site = GatedSite(tmp_path, lambda context: LightningLearner(context, Listing(), train=data), **policy)
    site.train(epochs=2)
    if as_loader:
        sizes = [8, 8, 8] if "minBatchSize" in policy else [8, 8, 8, 1]
    assert list(map(len, seen)) == 2 * sizes
    assert site.counted == really_used(seen)


@pytest.mark.parametrize("term", [{"proximal_mu": 5.0}, {"correction": {"network.2.bias": np.float32([1, 0, -1])}}])
def test_fused_optimizers_get_the_terms_with_float16(term):
    def train(fused):
        module = Plain()
        module.configure_optimizers = lambda: SGD(module.parameters(), 0.1, fused=fused)
        learner = LightningLearner(context(), module, DATA, plugins=float16(1024.0))
        weights = learner.train(learner.initial_weights(), task(**term)).weights
        assert not learner.context.warnings.messages
        return weights

    found, expected = train(fused=True), train(fused=False)
    for name, array in expected.items():
        np.testing.assert_allclose(found[name], array, atol=1e-3)


def test_the_loss_scale_survives_a_task_whose_loss_is_nan():
    learner = LightningLearner(context(), Plain(), DATA, plugins=float16(64.0))
    start = learner.initial_weights()
    learner.train({name: array * np.nan for name, array in start.items()}, task(epochs=8))
    trained = learner.train(start, task(round=2)).weights
    assert not np.allclose(trained["network.2.bias"], start["network.2.bias"])


@pytest.mark.parametrize("wrapped", [True, False])
def test_steps_that_lightning_does_not_see_get_a_warning_about_the_term(wrapped):
    class Manual(TwoOptimizers):
        def optimizers(self, use_pl_optimizer=True):
            return [super().optimizers()[0], super().optimizers(use_pl_optimizer=wrapped)[1]]

    module = Manual()
    module.network[2] = nn.DataParallel(module.network[2])
    learner = LightningLearner(accepting(context(), "TermNotApplied"), module, LOADER)
    learner.train(learner.initial_weights(), task(proximal_mu=0.5))
    assert ("'network.2.weight'" in learner.context.warnings.messages.get("TermNotApplied", "")) != wrapped


def test_metrics_whose_names_would_be_equal_are_both_reported():
    class Recalls(Plain):
        def validation_step(self, batch, index):
            self.log_dict({"val_recall_ER+": 0.25, "val_recall_ER-": 0.75})

    learner = LightningLearner(context(), Recalls(), DATA, DATA)
    assert learner.evaluate(learner.initial_weights()).metrics == {"recall_ER_plus": 0.25, "recall_ER_minus": 0.75}


def test_a_compiled_module_runs_its_compiled_steps_under_its_own_names(tmp_path):
    graphs = []

    def backend(graph, inputs):
        graphs.append(graph)
        return graph

    run = federate(
        lambda site: LightningLearner(site, torch.compile(Plain(), backend=backend), LOADER, LOADER), tmp_path
    )
    assert graphs
    assert_equal(run.final, fit(Plain(), LOADER, max_epochs=6))


def test_the_other_tasks_of_a_slurm_job_are_not_part_of_the_training(monkeypatch, tmp_path):
    expected = fit(Plain(), LOADER, max_epochs=6)
    for name, value in {"NTASKS": "2", "JOB_NAME": "federation", "JOB_ID": "7", "PROCID": "1", "LOCALID": "1"}.items():
        monkeypatch.setenv(f"SLURM_{name}", value)
    assert_equal(federate(lambda site: LightningLearner(site, Plain(), LOADER, LOADER), tmp_path).final, expected)


def test_a_learner_on_a_machine_with_slurm_is_not_advised_to_use_srun(monkeypatch, tmp_path, recwarn):
    (tmp_path / "srun").touch(mode=0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    federate(lambda site: LightningLearner(site, Plain(), LOADER, LOADER), tmp_path)
    assert not [warning for warning in recwarn if "`srun`" in str(warning.message)]


SCHEDULERS = {
    "cosine": lambda optimizer, epochs: lr_scheduler.CosineAnnealingLR(optimizer, epochs),
    "one cycle": lambda optimizer, epochs: lr_scheduler.OneCycleLR(optimizer, 0.1, total_steps=epochs),
    "function": lambda optimizer, epochs: lr_scheduler.LambdaLR(optimizer, lambda epoch: 1 - epoch / epochs),
    "sequence": lambda optimizer, epochs: lr_scheduler.SequentialLR(
        optimizer, [lr_scheduler.LinearLR(optimizer), lr_scheduler.CosineAnnealingLR(optimizer, epochs - 1)], [1]
    ),
    "chain": lambda optimizer, epochs: lr_scheduler.ChainedScheduler(
        [lr_scheduler.ExponentialLR(optimizer, 0.9), lr_scheduler.PolynomialLR(optimizer, epochs)]
    ),
}


class Scheduled(Plain):
    def __init__(self, scheduler=None, last_rate=0.1):
        super().__init__()
        self.scheduler, self.last_rate, self.rates = scheduler, last_rate, []

    def on_train_epoch_start(self):
        self.rates.append(self.trainer.optimizers[0].param_groups[-1]["lr"])

    def configure_optimizers(self):
        first, last = self.network[0].parameters(), self.network[2].parameters()
        optimizer = SGD([{"params": first}, {"params": last, "lr": self.last_rate}], 0.1, momentum=0.9)
        if self.scheduler is None:
            return optimizer
        scheduler = self.scheduler(optimizer, self.trainer.max_epochs)
        return {"optimizer": optimizer, "lr_scheduler": scheduler, "monitor": "val_loss"}


def train_three_epochs(module, folder, max_epochs):
    """Returns the learner's warnings."""
    learner = LightningLearner(context(folder), module, LOADER, LOADER, max_epochs=max_epochs)
    learner.train(learner.initial_weights(), task(epochs=3))
    return learner.context.warnings.messages


@pytest.mark.parametrize("stored_by_release_0_2", [False, True])
@pytest.mark.parametrize("name", SCHEDULERS)
def test_a_longer_schedule_continues_as_if_it_had_been_that_long(name, stored_by_release_0_2, tmp_path):
    train_three_epochs(Scheduled(SCHEDULERS[name]), tmp_path, max_epochs=3)
    if stored_by_release_0_2:
        store, file = Checkpoints(context(tmp_path), "trainer-state"), io.BytesIO()
        state = torch.load(io.BytesIO(store.load(None).tobytes()))
        torch.save({"kinds": state["kinds"], "states": state["states"]}, file)
        store.save(np.frombuffer(file.getbuffer(), np.uint8))
    continued, whole = Scheduled(SCHEDULERS[name]), Scheduled(SCHEDULERS[name])
    assert not train_three_epochs(continued, tmp_path, max_epochs=6)
    fit(whole, LOADER, max_epochs=6)
    assert continued.rates == pytest.approx(whole.rates[3:])


def test_the_changed_rate_of_one_group_is_used(tmp_path):
    train_three_epochs(Scheduled(), tmp_path, max_epochs=6)
    continued = Scheduled(last_rate=0.01)
    assert not train_three_epochs(continued, tmp_path, max_epochs=6)
    assert continued.rates == [0.01] * 3


def test_a_changed_scheduler_that_depends_on_metrics_starts_anew_with_a_warning(tmp_path):
    def plateau(patience):
        return Scheduled(lambda optimizer, _: lr_scheduler.ReduceLROnPlateau(optimizer, patience=patience))

    train_three_epochs(plateau(5), tmp_path, max_epochs=6)
    assert not train_three_epochs(plateau(5), tmp_path, max_epochs=9)
    assert "ReduceLROnPlateau starts anew" in train_three_epochs(plateau(2), tmp_path, max_epochs=9)["OptimizerChanged"]


def test_a_failed_task_leaves_no_optimizer_and_no_gradients():
    class Failing(Plain):
        def on_train_batch_end(self, *arguments):
            self.used = weakref.ref(self.trainer.optimizers[0])
            raise torch.OutOfMemoryError

    learner = LightningLearner(context(), Failing(), LOADER)
    with pytest.raises(torch.OutOfMemoryError) as raised:
        learner.train(learner.initial_weights(), task())
    free_memory_of(raised.value)
    assert learner.model.used() is None
    assert all(parameter.grad is None for parameter in learner.model.parameters())


@pytest.mark.parametrize("restarts", [False, True])
def test_the_global_and_personal_tensors_have_the_reported_loss(tmp_path, restarts):
    learners = []

    def create(context):
        learners.append(LightningLearner(context, Plain(), DATA, DATA, send=["network.0.*"]))
        return learners[-1]

    run = federate(create, tmp_path, restarts=restarts)
    complete = {**run.final, **create(context(tmp_path / "state")).personal_weights()}
    np.testing.assert_equal(complete, {**run.final, **learners[-2].personal_weights()})
    model = Plain()
    model.load_state_dict({name: torch.tensor(array) for name, array in complete.items()})
    assert not torch.equal(model.network[2].weight, Plain().network[2].weight)
    assert cross_entropy(model(INPUTS), LABELS).item() == pytest.approx(run.evaluation.metrics["loss"], rel=1e-5)


def test_a_large_state_stays_in_memory(make_context, tmp_path, monkeypatch):
    class Decaying(Plain):
        def configure_optimizers(self):
            optimizer = Adam(self.parameters(), 0.05)
            return [optimizer], [lr_scheduler.ExponentialLR(optimizer, 0.5)]

    class Site(LightningLearner):
        def __init__(self, context):
            super().__init__(context, Decaying(), DATA, (-INPUTS, LABELS))

    make_states_large(monkeypatch)
    check_large_state(Site, make_context, tmp_path)
