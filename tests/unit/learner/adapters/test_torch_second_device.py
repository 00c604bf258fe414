"""TorchLearner gives the CPU's weights, metrics and warnings on the strict device of tests/support/simulated_gpu.py."""

import runpy
import sys
from contextlib import nullcontext
from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest
import torch
from scipy import stats
from torch import nn
from torch.utils.data import DataLoader, TensorDataset

import metisfl_cli
from metisfl.differential_privacy.randomness import DEVICE_BLOCK
from metisfl_learner import TrainingTask, script
from metisfl_learner.adapters.torch import TorchLearner
from metisfl_learner.private_training import PrivateTraining
from tests.conformance.rounds import context
from tests.support.devices import SECOND_DEVICE, SIMULATED
from tests.support.private_training import step
from tests.support.script_rounds import check_restart_with_head

pytestmark = pytest.mark.extended
only_simulated = pytest.mark.skipif(SECOND_DEVICE != SIMULATED, reason="it needs the simulated device")

_generator = torch.Generator().manual_seed(0)
X, Y = torch.randn(24, 1, 4, 4, generator=_generator), torch.randint(0, 3, (24,), generator=_generator)


class WithoutRandomness(PrivateTraining):
    """Samples all examples, so that two runs without noise can be compared."""

    def batches(self, examples):
        return iter([np.arange(examples)] * self.steps)


def group_norm(channels):
    return nn.GroupNorm(1, channels)


SET_UPS = {
    "plain": {},
    "loader": {"data": DataLoader(TensorDataset(X, Y), 8)},
    "data on the device": {"on_device": True},
    "kept Adam, schedule, clipping": {
        "optimizer": lambda parameters, rate: torch.optim.Adam(parameters, rate / 10),
        "keep_optimizer": True,
        "max_grad_norm": 1.0,
        "scheduler": lambda optimizer: torch.optim.lr_scheduler.ExponentialLR(optimizer, 0.9),
    },
    "class weights, micro-batches": {"weighted": True, "micro_batch_size": 5, "norm": group_norm},
    "metrics": {"pooled_metrics": ["f1", "auc", "perplexity"], "metrics": {"top": lambda out, y: out.numpy().max()}},
    "binary": {"outputs": 1, "y": (Y > 0).float()[:, None], "loss": nn.BCEWithLogitsLoss(), "pooled_metrics": ["f1"]},
    "probabilities": {
        "outputs": 1,
        "y": (Y > 0).float()[:, None],
        "loss": lambda out, y: nn.functional.binary_cross_entropy(out.sigmoid(), y),
        "pooled_metrics": ["auc"],
    },
    "root of a mean, micro-batches": {
        "loss": lambda out, y: nn.functional.cross_entropy(out, y).sqrt(),
        "micro_batch_size": 3,
        "norm": group_norm,
    },
    "regression": {"outputs": 1, "y": Y.float()[:, None], "loss": nn.MSELoss(), "pooled_metrics": ["r2"]},
    "personal layers": {"send": ["0.*"]},
    "FedProx and SCAFFOLD": {"terms": True},
    "bfloat16": {"mixed_precision": torch.bfloat16},
    "float16": {"mixed_precision": torch.float16, "terms": True},
    "private": {"private": True, "norm": group_norm},
    "private, bfloat16": {"private": True, "norm": group_norm, "mixed_precision": torch.bfloat16},
}


def two_rounds(device, norm=nn.BatchNorm2d, outputs=3, y=Y, data=None, private=False, terms=False, **options):
    if options.pop("weighted", False):
        options["loss"] = nn.CrossEntropyLoss(torch.tensor([1.0, 2, 3]))
    place = device if options.pop("on_device", False) else "cpu"
    data = data or (X.to(place), y.to(place))
    torch.manual_seed(1)
    model = nn.Sequential(nn.Conv2d(1, 2, 3, bias=False), norm(2), nn.ReLU(), nn.Flatten(), nn.Linear(8, outputs))
    site = replace(context(), parameters={"device": device}, private_training=private)
    learner = TorchLearner(site, model, data, data, **options)
    assert {parameter.device.type for parameter in model.parameters()} == {device}
    learner.check_one_batch()
    learner.train_labels()
    weights = learner.initial_weights()
    settings = {"proximal_mu": 0.5, "correction": {"4.bias": np.ones(3, np.float32)}} if terms else {}
    settings |= {"privacy": WithoutRandomness(24, 1.0, 1, 1.0, 0.0)} if private else {}
    for number in (1, 2):
        weights = learner.train(weights, TrainingTask(number, 1, 8, 0.1, seed=number, **settings)).weights
    return {**weights, **learner.evaluate(weights).metrics}, list(site.warnings.messages)


def outcome(device, set_up):
    if device != SIMULATED or set_up == "float16":  # GradScaler avoids float64 only on the devices that it knows
        return two_rounds(device, **SET_UPS[set_up])
    from tests.support.simulated_gpu import without_float64

    with without_float64():
        return two_rounds(device, **SET_UPS[set_up])


@pytest.mark.parametrize("set_up", SET_UPS)
def test_the_results_are_those_of_the_cpu(second_device, set_up):
    (expected, warned), (found, also_warned) = outcome("cpu", set_up), second_device(outcome, SECOND_DEVICE, set_up)
    assert also_warned == warned
    assert found.keys() == expected.keys()
    tolerance = 0.05 if "mixed_precision" in SET_UPS[set_up] else 1e-4
    for name, value in expected.items():
        np.testing.assert_allclose(found[name], value, atol=tolerance, err_msg=name)


class Sampling(nn.Linear):
    def forward(self, x):
        return super().forward(x + torch.randn_like(x))


def evaluations_and_draws():
    data = X.flatten(1), Y
    learner = TorchLearner(replace(context(), parameters={"device": SECOND_DEVICE}), Sampling(16, 3), data, data)
    weights = learner.initial_weights()
    return [(learner.evaluate(weights).metrics["loss"], torch.randn(1, device=SECOND_DEVICE).item()) for _ in range(3)]


def test_evaluations_draw_the_same_numbers_and_leave_those_of_training(second_device):
    losses, draws = zip(*second_device(evaluations_and_draws), strict=True)
    assert (len(set(losses)), len(set(draws))) == (1, 3)


def test_a_restarted_script_continues_with_the_random_numbers_of_its_device(second_device, tmp_path):
    second_device(check_restart_with_head, tmp_path, SECOND_DEVICE)


def mistake(name):
    from tests.support.simulated_gpu import without_float64

    tensor = torch.ones(2, device="sim")
    with without_float64():
        {"numpy": tensor.numpy, "mixed": lambda: tensor + torch.ones(2), "float64": tensor.double}[name]()


@only_simulated
@pytest.mark.parametrize(("name", "error"), [("numpy", "numpy"), ("mixed", "same device"), ("float64", "has no")])
def test_the_device_refuses_what_a_gpu_refuses(second_device, name, error):
    with pytest.raises((TypeError, RuntimeError), match=error):
        second_device(mistake, name)


def noise_on(device, has_float64):
    """The noise of one step of a model without gradients, and the bytes that went to the device for each value."""
    from tests.support.simulated_gpu import COUNTS, without_float64

    model = nn.Sequential(nn.Flatten(), nn.Linear(16, DEVICE_BLOCK // 16))
    site = replace(context(), parameters={"device": device}, private_training=True)
    learner = TorchLearner(site, model, (X[:1], Y[:1]), None)
    with nullcontext() if has_float64 else without_float64():
        learner.check_one_batch()
        before = COUNTS["to_device"]
        noise = step(learner, noise=3, clip=0.5, rate=1e-12)
    return noise, (COUNTS["to_device"] - before) / noise.size


@only_simulated
@pytest.mark.parametrize("has_float64", [True, False])
def test_noise_is_computed_on_a_device_that_has_float64(second_device, has_float64):
    noise, sent = second_device(noise_on, "sim", has_float64)
    assert stats.kstest(noise / 1.5, "norm").pvalue > 1e-9
    assert abs(np.corrcoef(noise[DEVICE_BLOCK:], noise[: noise.size - DEVICE_BLOCK])[0, 1]) < 0.03
    assert (sent >= 32) == has_float64


def run_script_template(folder):
    template = Path(metisfl_cli.__file__).parent / "templates" / "script"
    with pytest.MonkeyPatch.context() as patch:
        patch.syspath_prepend(template)
        patch.setattr(sys, "dont_write_bytecode", True)
        site = script.ScriptContext(parameters={"device": SECOND_DEVICE}, state_dir=folder)
        patch.setattr(script, "context", lambda: site)
        kept = []
        patch.setattr(script, "rounds", lambda *_, keep, **__: kept.extend(keep) or range(1))
        runpy.run_path(str(template / "train.py"), run_name="__main__")
    return {state["exp_avg"].device.type for state in kept[0].state.values()}


def test_the_script_template_trains_on_the_device_and_saves_for_the_cpu(second_device, tmp_path):
    assert second_device(run_script_template, tmp_path) == {SECOND_DEVICE}
    assert all(tensor.is_cpu for tensor in torch.load(tmp_path / "model.pt").values())
