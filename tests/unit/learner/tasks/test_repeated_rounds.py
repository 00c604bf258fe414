"""A learner that is restarted and repeats a round sends the same bytes and metrics as one that was not interrupted."""

import hashlib
import io
from dataclasses import replace

import numpy as np
import pytest
import torch

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.wire.codecs import Codec
from metisfl.wire.transport import Transport
from metisfl_learner.adapters.torch import TorchLearner
from metisfl_learner.adapters.torch.kept_state import KeptOptimizerState
from metisfl_learner.learner import Progress
from metisfl_learner.tasks import execution
from tests.support.ungated import train


class Stateful(TorchLearner):
    """Has personal tensors and Adam's moments."""

    def __init__(self, context):
        torch.manual_seed(0)
        x, y = 3 * torch.randn(16, 5), torch.arange(16) % 2
        model = torch.nn.Sequential(torch.nn.BatchNorm1d(5), torch.nn.Linear(5, 2))
        super().__init__(context, model, (x, y), (-x, y), send=["1.*"], optimizer=torch.optim.Adam, keep_optimizer=True)


def sent_in_round(prepared, number):
    control = prepared.encoder.downloads.control
    received = execution.ReceivedModel(prepared.layout.allocate(), control and control.layout.allocate())
    prepared.layout.views(received.model)["1.weight"][0] = 0.1 * number
    training = pb.Training(epochs=1, batch_size=8, learning_rate=0.1, seed=number)
    task = pb.Task(task_id="t", round=number, model_version=number - 1, training=training, local_baseline=True)
    evaluation = execution.evaluate(prepared, task, received.model, Progress()), prepared.baseline.evaluate()
    execution.train_baseline(prepared, task, received, Progress())
    result = train(prepared, task, received, Progress())
    prepared.encoder.accepted("t")
    return evaluation, [buffer.tobytes() for buffer in result.content.buffers]


@pytest.mark.extended
@pytest.mark.parametrize("transport", [Transport(Codec.TOPK, 0.2), Transport(control=True)], ids=["TopK", "Scaffold"])
def test_repeating_every_round_after_a_restart_changes_nothing(make_context, tmp_path, transport):
    def start(folder):
        return execution.prepare("mine:Stateful", Stateful, replace(make_context(), state_dir=folder), transport)

    uninterrupted = start(None)
    for number in (1, 2, 3):
        expected = sent_in_round(uninterrupted, number)
        assert [sent_in_round(start(tmp_path), number) for _ in range(2)] == [expected] * 2
    assert sent_in_round(start(None), 3) != expected, "the state has an effect"


@pytest.mark.parametrize("release", ["this", "earlier"])
def test_optimizer_state_of_any_dtype_and_strides_is_restored_exactly(make_context, tmp_path, release):
    tensors = [torch.ones(3).bfloat16(), torch.ones(5).double(), torch.ones(2, 3).T, torch.ones(()), torch.ones(0)]
    for tensor in tensors:
        tensor.grad = torch.randn_like(tensor)
    trained, restored = torch.optim.Adam(tensors), torch.optim.Adam(tensors)
    trained.step()
    state, context = trained.state_dict()["state"], replace(make_context(), state_dir=tmp_path)
    if release == "this":
        KeptOptimizerState(context).keep(trained)
    else:
        file = io.BytesIO()
        torch.save({"optimizer": ["Adam", [list(tensor.shape) for tensor in tensors]], "state": state}, file)
        name = f"optimizer-state-{hashlib.sha256(b'/silo-0').hexdigest()[:32]}.npy"
        np.save(tmp_path / name, np.frombuffer(file.getvalue(), np.uint8))
    KeptOptimizerState(context).restore(restored)
    torch.testing.assert_close(restored.state_dict()["state"], state, rtol=0, atol=0, check_stride=True)
