"""What PyTorch users hand back by mistake is an error of their code, with the tensor's name."""

from collections.abc import Callable
from typing import Any

import pytest
import torch
from torch import nn

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl_learner import Evaluation, Learner, LearnerContext, TrainingResult
from metisfl_learner.adapters.torch import TorchLearner
from metisfl_learner.learner import Progress
from metisfl_learner.tasks.execution import prepare
from metisfl_learner.updates.results import ReceivedModel
from metisfl_learner.user_code.checks import LearnerError
from metisfl_learner.user_code.loading import EntrypointError
from tests.support.torch_samples import INPUTS, LABELS, arrays, network
from tests.support.ungated import train


class Parameters(Learner):
    """`named_parameters()` require a gradient; `state_dict()` does not."""

    train_examples = test_examples = 10

    def __init__(self, context: LearnerContext) -> None:
        super().__init__(context)
        self.net = torch.nn.Linear(3, 2)

    def initial_weights(self) -> Any:
        return dict(self.net.named_parameters())

    def train(self, weights: Any, task: Any) -> TrainingResult:
        return TrainingResult(dict(self.net.named_parameters()), 10)

    def evaluate(self, weights: Any) -> Evaluation:
        raise NotImplementedError


def test_a_tensor_that_requires_a_gradient_is_an_error_of_the_entrypoint(make_context: Any) -> None:
    with pytest.raises(EntrypointError) as error:
        prepare("mine:Parameters", Parameters, make_context())
    assert str(error.value).startswith(
        "entrypoint mine:Parameters: initial_weights() returned tensor 'weight' as torch.nn.parameter.Parameter, "
        "which is not an array: "
    )
    assert "detach()" in str(error.value)


def test_so_it_is_when_training_returns_it(make_context: Any) -> None:
    class Late(Parameters):
        def initial_weights(self) -> Any:
            return arrays(self.net)

    prepared = prepare("mine:Late", Late, make_context())
    model = prepared.description.layout.pack(prepared.learner.initial_weights())
    task = pb.Task(kind=pb.TASK_KIND_TRAIN, round=1, training=pb.Training(epochs=1, batch_size=3, learning_rate=0.1))
    with pytest.raises(
        LearnerError, match=r"^train\(\) returned tensor 'weight' as torch.nn.parameter.Parameter"
    ) as error:
        train(prepared, task, ReceivedModel(model), Progress())
    assert type(error.value) is LearnerError, "another task would not help"


def test_state_that_is_no_tensor_is_named(make_context: Any) -> None:
    class WithText(torch.nn.Linear):
        def get_extra_state(self) -> Any:
            return {"version": "2"}

        def set_extra_state(self, state: Any) -> None:
            del state

    class Site(TorchLearner):
        def __init__(self, context: LearnerContext) -> None:
            super().__init__(context, torch.nn.Sequential(WithText(4, 3)), (INPUTS, LABELS), (INPUTS, LABELS))

    with pytest.raises(EntrypointError, match=r"'0._extra_state' .* is of type dict; only tensors can be averaged"):
        prepare("mine:Site", Site, make_context())


def adam(model: nn.Module) -> torch.optim.Optimizer:
    return torch.optim.Adam(model.parameters())


@pytest.mark.parametrize(
    ("options", "message"),
    [
        (
            lambda model: {"optimizer": adam(model)},
            r"optimizer is a Adam; it must be a function .*=lambda parameters, lr",
        ),
        (
            lambda model: {"scheduler": torch.optim.lr_scheduler.StepLR(adam(model), 1)},
            "scheduler is a StepLR; it must be a function .*=lambda optimizer",
        ),
        (lambda model: {"scheduler": torch.optim.lr_scheduler.ReduceLROnPlateau}, "ReduceLROnPlateau.*'metrics'"),
        (lambda model: {"loss": lambda out, y: nn.functional.cross_entropy(out, y).item()}, "'float' .* 'backward'"),
        (lambda model: {"loss": nn.CrossEntropyLoss(reduction="none")}, "only for scalar outputs"),
        (lambda model: model.requires_grad_(False) and {}, "no parameter of the model requires a gradient"),
    ],
)
def test_what_cannot_train_is_reported_before_the_first_task(
    make_context: Any, options: Callable[[nn.Module], Any], message: str
) -> None:
    class Site(TorchLearner):
        def __init__(self, context: LearnerContext) -> None:
            model = network()
            super().__init__(context, model, (INPUTS, LABELS), (INPUTS, LABELS), **options(model))

    with pytest.raises(EntrypointError, match=message):
        prepare("mine:Site", Site, make_context())


def test_outputs_without_a_loss_of_their_own_need_one(make_context: Any) -> None:
    class Two(nn.Module):
        def __init__(self) -> None:
            super().__init__()
            self.network = network()

        def forward(self, x: Any) -> Any:
            return self.network(x), x

    learner = TorchLearner(make_context(), Two(), (INPUTS, LABELS), (INPUTS, LABELS))
    with pytest.raises(TypeError, match="the model returns a tuple, which cross-entropy cannot take: pass loss="):
        learner.check_one_batch()
