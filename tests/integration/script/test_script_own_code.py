"""What a learner observes of a script's examples, parameters and optimisers."""

from contextlib import nullcontext
from dataclasses import replace

import numpy as np
import pytest

from metisfl_learner import TaskCancelled, script
from metisfl_learner.context.parameters import Parameters
from metisfl_learner.learner import Progress
from metisfl_learner.script.job import ScriptError
from tests.conformance.rounds import context
from tests.integration.script.crashes import Crash
from tests.integration.script.started_scripts import task
from tests.support.faults import stops
from tests.support.script_rounds import X, check_restart_with_head, step, torch, two_rounds
from tests.support.script_threads import scripts
from tests.support.waiting import eventually


def test_a_head_outside_the_model_is_named_and_kept(tmp_path):
    check_restart_with_head(tmp_path, "cpu")


@pytest.mark.parametrize("has_own_optimizer", [False, True])
def test_a_head_outside_the_model_stops_a_script_unless_it_has_its_own_optimizer(tmp_path, has_own_optimizer):
    def main():
        model, head = torch.nn.Linear(3, 4), torch.nn.Linear(4, 2)
        parts = [model, head] if has_own_optimizer else [torch.nn.Sequential(model, head)]
        optimizers = [torch.optim.SGD(part.parameters(), 0.1) for part in parts]
        for _ in script.rounds(model, examples=40, keep=optimizers):
            for optimizer in optimizers:
                step(optimizer, head(model(X)))

    with nullcontext() if has_own_optimizer else stops("ParameterNotInState", "outside the model"):
        two_rounds(site := context(tmp_path), main)
    assert list(site.warnings.messages) == ["TrainedOutsideModel"] * has_own_optimizer


def test_a_restarted_script_with_another_split_is_stopped(tmp_path):
    crash = Crash(at=2)

    def main():
        train, test = torch.utils.data.random_split(X, [30, 10], torch.Generator().manual_seed(crash.calls))
        model = {"w": np.zeros(1)}
        for _ in script.rounds(model, examples=train, test_examples=test, evaluate=dict, keep=[]):
            model["w"] += 1
            crash()

    with stops("HeldOutExamplesTrained", "divided differently"):
        two_rounds(context(tmp_path), main)


def test_the_learner_knows_which_parameters_the_script_has_read(tmp_path):
    def main():
        for _ in script.rounds(model := {"w": np.zeros(1)}, examples=1):
            model["w"] += int(script.context().parameters["step"])

    parameters = Parameters({"step": "2", "device": "cuda"})
    two_rounds(replace(context(tmp_path), parameters=parameters), main)
    assert parameters.keys() - parameters.asked == {"device"}


def test_a_script_sees_that_its_round_is_cancelled_and_trains_the_next_one(tmp_path):
    progress, seen = Progress(), []

    def main():
        for epoch in script.rounds(model := {"w": np.zeros(1)}, examples=1):
            seen.append(epoch.cancelled)
            if len(seen) == 1:
                progress.cancel()
                eventually(lambda epoch=epoch: epoch.cancelled, "the script sees the cancellation")
                continue
            model["w"] += 1

    with scripts() as start:
        learner = start(context(tmp_path), main)
        with pytest.raises(TaskCancelled):
            learner.train({"w": np.zeros(1)}, task(1, progress=progress))
        assert learner.train({"w": np.full(1, 5.0)}, task(2)).weights["w"] == 6
    assert seen == [False, False]


@pytest.mark.parametrize("mode", [torch.no_grad, torch.inference_mode])
def test_lazy_layers_train_as_in_the_script_alone(tmp_path, mode):
    def main():
        torch.manual_seed(0)
        model = torch.nn.Sequential(torch.nn.LazyBatchNorm1d(), torch.nn.LazyLinear(2))
        optimizer = torch.optim.SGD(model.parameters(), 0.1)
        evaluate = mode()(lambda: {"mean": model(X).mean()})
        for _ in script.rounds(model, examples=40, test_examples=40, evaluate=evaluate, alone=2):
            step(optimizer, model(X))
        return model.state_dict()

    weights = two_rounds(context(tmp_path), main)
    for name, expected in main().items():
        # The order of BatchNorm's sums depends on the number of threads, which the learner sets.
        np.testing.assert_allclose(weights[name], expected.numpy(), rtol=1e-5, atol=1e-7)


def test_a_lazy_layer_without_an_evaluation_is_explained(tmp_path):
    with pytest.raises(ScriptError, match="call the model with one batch before the loop"):
        two_rounds(context(tmp_path), lambda: list(script.rounds(torch.nn.LazyLinear(2), examples=1)))


def test_a_dictionary_of_data_sets_counts_their_examples(tmp_path):
    sets = {"notes": list(X[:30]), "letters": list(X[30:])}
    with scripts() as start:
        learner = start(context(tmp_path), lambda: list(script.rounds({"w": np.zeros(1)}, examples=sets)))
        assert learner.train_examples == 40
