"""Where TorchLearner computes. PyTorch's device `meta`, which has shapes and no values, stands for a GPU."""

from collections.abc import Callable
from typing import Any

import pytest
import torch
from torch import nn
from torch.utils._python_dispatch import TorchDispatchMode

from metisfl_learner import LearnerContext, ParameterError
from metisfl_learner.adapters.torch import TorchLearner, devices
from tests.support.torch_samples import INPUTS, LABELS, network, task

Context = Callable[..., LearnerContext]
DATA = (INPUTS, LABELS)


def use_gpus(monkeypatch: pytest.MonkeyPatch, count: int) -> None:
    monkeypatch.setattr(torch.cuda, "is_available", lambda: count > 0)
    monkeypatch.setattr(torch.cuda, "device_count", lambda: count)


def test_a_gpu_is_chosen_where_there_is_one(make_context: Context, monkeypatch: pytest.MonkeyPatch) -> None:
    use_gpus(monkeypatch, 0)
    assert make_context().device == "cpu"
    use_gpus(monkeypatch, 1)
    assert make_context().device == "cuda:0"
    assert make_context(device="cpu").device == "cpu"


def test_learners_on_one_machine_share_its_gpus(make_context: Context, monkeypatch: pytest.MonkeyPatch) -> None:
    use_gpus(monkeypatch, 2)
    assert [make_context(index, 3).device for index in range(3)] == ["cuda:0", "cuda:1", "cuda:0"]


def test_model_and_loss_move_to_the_device(make_context: Context) -> None:
    loss = nn.CrossEntropyLoss(weight=torch.ones(3))
    learner = TorchLearner(make_context(device="meta"), network(), DATA, DATA, loss)
    assert {parameter.device.type for parameter in learner.model.parameters()} == {"meta"}
    assert loss.weight.device.type == "meta"


def test_a_model_that_its_owner_has_put_on_a_gpu_stays_there(make_context: Context) -> None:
    learner = TorchLearner(make_context(device="cpu"), network().to("meta"), DATA, DATA)
    assert learner.model[0].weight.device.type == "meta"


@pytest.mark.parametrize(("name", "reason"), [("gpu", "Expected one of cpu, cuda"), ("cuda", "(CUDA|NVIDIA)")])
def test_a_device_that_cannot_be_used_is_an_error_of_the_parameter(
    make_context: Context, name: str, reason: str
) -> None:
    if name == "cuda" and torch.cuda.is_available():
        pytest.skip("this machine has a GPU")
    with pytest.raises(ParameterError, match=f"parameter device is '{name}', which PyTorch .* cannot use: .*{reason}"):
        TorchLearner(make_context(device=name), network(), DATA, DATA)


def test_the_chosen_gpu_becomes_the_current_device(make_context: Context, monkeypatch: pytest.MonkeyPatch) -> None:
    use_gpus(monkeypatch, 2)
    current: list[torch.device] = []
    monkeypatch.setattr(torch.cuda, "set_device", current.append)
    monkeypatch.setattr(devices, "_checked", torch.device)
    TorchLearner(make_context(1, 2), nn.Identity(), DATA, DATA)
    assert current == [torch.device("cuda:1")]


class BlockingCopies(TorchDispatchMode):
    """Counts copies from one device to another that wait until the device has done all its work."""

    def __init__(self) -> None:
        super().__init__()
        self.count = 0

    def __torch_dispatch__(self, function: Any, types: Any, args: Any = (), kwargs: Any = None) -> Any:
        result = function(*args, **(kwargs or {}))
        if function is torch.ops.aten._to_copy.default:
            self.count += args[0].device != result.device and not kwargs.get("non_blocking")
        elif function is torch.ops.aten.copy_.default:
            self.count += args[0].device != args[1].device and args[2:] != (True,)
        return result


@pytest.mark.extended
@pytest.mark.filterwarnings("ignore:.*meta parameter:UserWarning")
@pytest.mark.parametrize("options", [{}, {"micro_batch_size": 2}], ids=str)
def test_nothing_waits_for_the_device_between_batches(make_context: Context, options: dict[str, Any]) -> None:
    """Reading a number of device `meta` raises, which must not happen before the last step."""
    waits = []

    class Counted(torch.optim.SGD):
        def step(self, closure: Any = None) -> Any:
            waits.append(copies.count)
            return super().step(closure)

    def counted(parameters: Any, learning_rate: float) -> Counted:
        return Counted(parameters, lr=learning_rate)

    learner = TorchLearner(make_context(device="meta"), network(), DATA, DATA, optimizer=counted, **options)
    weights = {name: tensor.numpy() for name, tensor in network().state_dict().items()}
    with BlockingCopies() as copies, pytest.raises((NotImplementedError, RuntimeError), match="meta tensor"):
        learner.train(weights, task(proximal_mu=0.1))
    assert len(waits) == 10
    assert len(set(waits)) == 1, "only copying the model to the device, before the first step"
    assert waits[0] == len(weights)


@pytest.mark.parametrize(
    ("cuda", "remedy"), [(None, "Install a build for CUDA"), ("13.0", "needs an NVIDIA driver for CUDA 13.0")]
)
def test_a_gpu_that_pytorch_cannot_use_is_reported(
    make_context: Context,
    monkeypatch: pytest.MonkeyPatch,
    caplog: pytest.LogCaptureFixture,
    cuda: str | None,
    remedy: str,
) -> None:
    use_gpus(monkeypatch, 0)
    monkeypatch.setattr("metisfl_learner.context.devices.visible_gpus", lambda environment: ["0"])
    monkeypatch.setattr(torch.version, "cuda", cuda)
    TorchLearner(make_context(device="cpu"), network(), DATA, DATA)
    assert not caplog.records
    learner = TorchLearner(make_context(), network(), DATA, DATA)
    assert "on the CPU although there is a GPU" in learner.context.warnings.messages["GpuNotUsed"]
    assert remedy in caplog.text
