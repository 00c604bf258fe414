"""`context.state` gets each round exactly once, for a class and for a script."""

from dataclasses import replace

import numpy as np
import pytest

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl_learner import Evaluation, Learner, TrainingResult, script
from metisfl_learner.script.exchange import OWN_STATE
from metisfl_learner.script.learner import ScriptLearner
from metisfl_learner.tasks import execution
from metisfl_learner.tasks.local import local_steps
from metisfl_learner.user_code.checks import LearnerError
from tests.support.script_threads import scripts


class Summing(Learner):
    """Adds up the numbers of its rounds, beginning with 100, and sends the sum as its model."""

    train_examples = test_examples = 1
    after_change = staticmethod(lambda state: None)

    def __init__(self, context):
        super().__init__(context)
        context.state["sum"] = np.full(1, 100.0)

    def initial_weights(self):
        return {"w": np.zeros(1)}

    def train(self, weights, task):
        self.context.state["sum"] += task.round
        self.after_change(self.context.state)
        return TrainingResult({"w": self.context.state["sum"]}, 1)

    def evaluate(self, weights):
        return Evaluation(1, {"sum": float(self.context.state["sum"][0])})


def summing_script():
    state = script.context().state
    state["sum"] = np.full(1, 100.0)
    model = {"w": np.zeros(1)}
    for epoch in script.rounds(model, examples=1, test_examples=1, evaluate=lambda: {"sum": state["sum"][0]}):
        state["sum"] += epoch.number
        Summing.after_change(state)
        model["w"][...] = state["sum"]


@pytest.fixture(params=["class", "script"])
def start(request, make_context, tmp_path):
    """Starts the learner, always with the same state directory."""
    with scripts() as start_script:

        def start():
            context = replace(make_context(), state_dir=tmp_path)
            if request.param == "class":
                return execution.prepare("mine:Summing", Summing, context)
            return execution.prepare("script", ScriptLearner, context, kept=start_script(context, summing_script))

        yield start
    OWN_STATE.clear()


def steps(prepared, number, **fields):
    training = pb.Training(epochs=1, batch_size=32, learning_rate=0.05, seed=number)
    fields = {"kind": pb.TASK_KIND_TRAIN, "round": number, "model_version": number - 1, "training": training} | fields
    return local_steps(pb.Task(task_id="t", **fields), prepared)


def trained(prepared, number, **fields):
    model = steps(prepared, number, **fields).fit(execution.ReceivedModel(prepared.layout.allocate()), None).model
    return prepared.weights(model)["w"].item()


def evaluation(prepared, version, **fields):
    return steps(prepared, version + 1, kind=pb.TASK_KIND_EVALUATE, **fields).evaluate(prepared.layout.allocate())


def test_a_repeated_round_counts_once_with_and_without_a_restart(start):
    learner = start()
    assert [trained(learner, number) for number in (1, 1, 2, 2)] == [101, 101, 103, 103]
    learner = start()
    assert [evaluation(learner, version).metrics[0].value for version in (1, 2)] == [101, 103]
    assert [trained(learner, number) for number in (2, 3)] == [103, 106]


def test_a_second_attempt_begins_with_the_state_of_the_first(start, monkeypatch):
    learner = start()
    trained(learner, 1)
    divisors = [1, 0]
    monkeypatch.setattr(Summing, "after_change", staticmethod(lambda state: 1 / divisors.pop()))
    assert trained(learner, 2) == 103
    assert not divisors


def test_the_state_of_a_diverged_training_is_not_kept(start, monkeypatch):
    learner = start()
    with monkeypatch.context() as patch:
        patch.setattr(Summing, "after_change", staticmethod(lambda state: state["sum"].fill(np.nan)))
        with pytest.raises(LearnerError, match="nan or infinity"):
            trained(learner, 1)
    assert trained(learner, 2) == 102


def test_a_value_that_cannot_be_stored_is_named(start, monkeypatch):
    monkeypatch.setattr(Summing, "after_change", staticmethod(lambda state: state.update(losses=[0.5])))
    with pytest.raises(LearnerError, match=r"state\['losses'\] to list; .* numbers or NumPy arrays"):
        trained(start(), 1)


def test_the_local_baseline_has_a_state_of_its_own(make_context):
    learner = execution.prepare("mine:Summing", Summing, make_context())
    assert [trained(learner, 1), *(trained(learner, 2, local_baseline=True) for _ in range(2))] == [101, 103, 103]
    assert evaluation(learner, 2, local_baseline=True).local_baseline[0].value == 102


def test_a_change_in_an_evaluation_is_dropped_with_a_warning(make_context):
    class Changing(Summing):
        def evaluate(self, weights):
            self.context.state["sum"] *= 2
            return super().evaluate(weights)

    learner = execution.prepare("mine:Changing", Changing, make_context())
    evaluation(learner, 0)
    assert "EvaluationStateLost" in learner.context.warnings.messages
    assert trained(learner, 1) == 101


def test_a_learner_without_state_writes_no_file(make_context, tmp_path):
    class Stateless(Summing):
        __init__ = Learner.__init__

        def train(self, weights, task):
            return TrainingResult(weights, 1)

    trained(execution.prepare("mine:Stateless", Stateless, replace(make_context(), state_dir=tmp_path)), 1)
    assert not list(tmp_path.iterdir())
