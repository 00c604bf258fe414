"""Settings without an effect, and trained tensors that are not sent, are named."""

import copy
import io
import json
from contextlib import nullcontext
from dataclasses import replace

import pytest
import torch
import yaml
from torch import nn
from torch.utils.data import DataLoader, TensorDataset

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl_learner import TrainingResult
from metisfl_learner.adapters.torch import TorchLearner
from metisfl_learner.checks.ignored_settings import ParameterCheck
from metisfl_learner.context.parameters import Parameters
from metisfl_learner.learner import Progress
from metisfl_learner.tasks import execution
from metisfl_learner.updates.results import ReceivedModel
from metisfl_learner.user_code.checks import LearnerError
from tests.conformance.rounds import context
from tests.support.faults import accepting, stops

DATA = TensorDataset(torch.arange(32.0).view(16, 2), torch.arange(16) % 2)


def warnings_of(settings, kind=TorchLearner, train=DATA, **options):
    prepared = execution.prepare("test", lambda site: kind(site, nn.Linear(2, 2), train, **options), context())
    training = pb.Training(**{"epochs": 1, "batch_size": 32, "learning_rate": 0.05, **settings})
    model = ReceivedModel(prepared.layout.allocate(), None)
    execution.fit(prepared, pb.Task(round=1, training=training), model, Progress())
    return prepared.context.warnings.messages


class OwnLoop(TorchLearner):
    def train(self, weights, task):
        return TrainingResult({name: array + task.learning_rate for name, array in weights.items()}, 16)


@pytest.mark.parametrize(
    ("settings", "options", "named"),
    [
        ({"batch_size": 4, "learning_rate": 0.1, "epochs": 2}, {}, []),
        ({}, {"train": DataLoader(DATA, 8)}, []),
        ({"batch_size": 8}, {"train": DataLoader(DATA, 8)}, []),
        ({"batch_size": 4}, {"train": DataLoader(DATA, batch_sampler=[[0, 1], [2, 3]])}, ["batchSize"]),
        ({"learning_rate": 0.1}, {"optimizer": lambda p, rate: torch.optim.SGD(p, rate / 10)}, []),
        ({"batch_size": 4, "learning_rate": 0.1, "epochs": 2}, {"kind": OwnLoop}, ["epochs", "batchSize"]),
    ],
)
def test_fields_of_training_without_an_effect_are_named(settings, options, named):
    message = warnings_of(settings, **options).get("SettingIgnored", "")
    assert [name for name in ("epochs", "batchSize", "learningRate") if f"training.{name}" in message] == named


@pytest.mark.parametrize(
    ("settings", "options", "field"),
    [
        ({"batch_size": 4}, {"train": DataLoader(DATA, 8)}, "batchSize"),
        ({"learning_rate": 0.1}, {"optimizer": lambda p, _: torch.optim.SGD(p, 0.01)}, "learningRate"),
    ],
)
def test_a_field_whose_value_is_replaced_by_another_stops_the_learner(settings, options, field):
    with pytest.raises(LearnerError, match=f"^SettingOverridden: training.{field} has no effect"):
        warnings_of(settings, **options)


def test_a_classifier_in_the_loss_stops_the_learner_and_a_personal_tensor_does_not():
    head = nn.Linear(2, 5)
    with pytest.raises(LearnerError, match=r"^ParameterNotInState: .*\[5, 2\], \[5\]"):
        warnings_of(
            {},
            loss=lambda outputs, targets: nn.functional.cross_entropy(head(outputs), targets),
            optimizer=lambda parameters, rate: torch.optim.SGD([*parameters, *head.parameters()], rate),
        )
    assert warnings_of({}, optimizer=torch.optim.SGD, send=["weight"]) == {}


@pytest.mark.parametrize(
    ("given", "is_misspelt"),
    [({"hiden": "8"}, True), ({"hiden": "8", "hidden": "2"}, False), ({"hidden_late": "8"}, False)],
)
def test_a_parameter_stops_the_learner_if_it_has_missed_one_of_almost_that_name(given, is_misspelt):
    site = replace(context(), parameters=Parameters(given))
    site.integer("hidden", 4)
    with stops("ParameterMisspelt", "hiden .* hidden") if is_misspelt else nullcontext():
        ParameterCheck(site, evaluates=False).after_training()


def test_a_parameter_is_named_until_it_is_read():
    site = replace(accepting(context(), "ParameterMisspelt"), parameters=Parameters({"hiden": "8", "threshold": "0.5"}))
    check = ParameterCheck(site, evaluates=True)
    site.integer("hidden", 4)
    check.after_training()
    assert site.warnings.messages == {}
    site.number("threshold", 0)
    check.after_evaluation()
    assert site.warnings.messages["ParameterNotRead"].endswith(": hiden (did you mean hidden?)")
    site.integer("hiden", 4)
    check.after_training()
    assert [warning.reason for warning in site.warnings.latest if warning.withdrawn] == ["ParameterNotRead"]


def test_the_label_of_a_site_is_no_unread_parameter():
    site = replace(context(), parameters=Parameters({"siteLabel": "東京"}))
    ParameterCheck(site, evaluates=False).after_training()
    assert site.warnings.messages == {}


def through_checkpoint(parameters):
    torch.save(parameters, file := io.BytesIO())
    return torch.load(io.BytesIO(file.getvalue()))


@pytest.mark.parametrize(
    "copied",
    [
        dict,
        copy.deepcopy,
        through_checkpoint,
        lambda given: {**given},
        lambda given: given.copy(),
        lambda given: dict.fromkeys(given, "1"),
        lambda given: dict(zip("a", given.values(), strict=True)),
        lambda given: {"a": "0"} | given,
        lambda given: json.loads(json.dumps(given)),
        lambda given: yaml.safe_load(yaml.safe_dump(given)),
    ],
)
def test_parameters_can_be_copied_like_a_dictionary_which_reads_them(copied):
    parameters = Parameters({"a": "1"})
    assert copied(parameters) == {"a": "1"}
    assert parameters.asked == {"a"}
