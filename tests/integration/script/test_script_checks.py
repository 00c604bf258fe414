"""What a script trains is sent, and what it saves is not lost silently."""

import io
import pickle
import threading
from dataclasses import replace

import numpy as np
import pytest
from safetensors.numpy import save_file

from metisfl.user_code.script_command import ending_seconds
from metisfl_learner import script
from metisfl_learner.script.job import ScriptError
from metisfl_learner.script.learner import ScriptLearner
from tests.conformance.rounds import context, received
from tests.integration.script.started_scripts import task
from tests.support.script_threads import scripts


@pytest.fixture
def start(tmp_path):
    """Starts a loop over these arrays, with `body(model)` as its epoch."""

    def started(model, body=lambda _: None, after=lambda: None, site=None, **options):
        def main():
            for _ in script.rounds(model, examples=10, **options):
                body(model)
            after()

        return run(replace(context(tmp_path), **site or {}), main)

    with scripts() as run:
        yield started


def zeros(*names):
    return {name: np.zeros(4, np.float32) for name in names}


def read_only():
    return np.frombuffer(bytes(16), np.float32)


def trained(learner, number=1):
    return learner.train(received(learner.initial_weights()), task(number)).weights


def test_a_script_that_changes_only_statistics_is_reported(start):
    learner = start(zeros("w", "bn.running_var"), lambda model: model["bn.running_var"].fill(1))
    trained(learner)
    assert list(learner.context.warnings.messages) == ["NoStepTaken"]


def test_statistics_are_not_trainable_unless_the_federation_began_otherwise(start):
    model = zeros("w", "bn.running_var", "scale")
    assert start(model, not_trainable=["scale"]).not_trainable == ["bn.running_var", "scale"]
    for plain_mean in (True, False):
        learner = start(model, site={"all_trainable": True, "plain_mean": plain_mean})
        assert (learner.not_trainable, "EarlierLayout" in learner.context.warnings.messages) == ([], not plain_mean)
    with pytest.raises(ScriptError, match="not_trainable has 'other'"):
        start(model, not_trainable=["other"])


def test_large_integers_are_sent_once(start):
    model = zeros("w") | {"multipliers": np.array([2**61 - 1, 7]), "count": np.array([7])}
    learner = start(model)
    assert list(learner.initial_weights()) == ["w", "count"]
    assert learner.frozen_weights()["multipliers"].tolist() == [2**61 - 1, 7]
    assert "multipliers" in start(model, site={"earlier_layout": True}).initial_weights()


@pytest.mark.parametrize(
    ("name", "message"),
    [("base", "changed array 'base'"), ("tied", "'tied' and 'w' were one array"), ("new", "'new' was added")],
)
def test_a_change_that_would_not_be_sent_is_refused(start, name, message):
    model = zeros("w") | {"base": read_only()}
    learner = start(model | {"tied": model["w"]}, lambda model: model.update({name: np.ones(4, np.float32)}))
    with pytest.raises(ScriptError, match=message):
        trained(learner)


def test_arrays_whose_memory_cannot_be_written(start):
    def body(model):
        model["w"] = np.frombuffer((model["w"] + 1).tobytes(), np.float32)

    learner = start(zeros("w") | {"base": read_only()}, body)
    learner.load_frozen_weights(zeros("base"))
    assert [trained(learner, number)["w"][0] for number in (1, 2)] == [1, 1]
    learner.load_frozen_weights({"base": np.ones(4, np.float32)})
    with pytest.raises(ScriptError, match="frozen array 'base' differs"):
        trained(learner, 3)


def test_metrics_get_names_that_a_federation_allows(start):
    learner = start(zeros("w"), test_examples=1, evaluate=lambda: {"top-1": 0.5})
    assert learner.evaluate(zeros("w")).metrics == {"top_1": 0.5}


def test_the_code_after_the_loop_must_run_to_its_end(start, tmp_path):
    save_file(zeros("w"), tmp_path / "published")
    start(zeros("w")).publish(tmp_path / "published")
    ScriptLearner.finish()

    start(zeros("w"), after=lambda: 1 / 0).publish(tmp_path / "published")
    with pytest.raises(ScriptError, match="failed after its loop, with exit status 1"):
        ScriptLearner.finish()

    start(zeros("w")).published = True
    with pytest.raises(ScriptError, match="stopped before it got the final model"):
        ScriptLearner.finish()

    stopped = threading.Event()
    learner = start(zeros("w"), after=stopped.wait, site={"parameters": {"saveSeconds": "0"}})
    learner._job._guard.close = stopped.set
    learner.publish(tmp_path / "published")
    with pytest.raises(ScriptError, match="parameter saveSeconds"):
        ScriptLearner.finish()


def test_a_checkpoint_with_the_epoch_loads():
    torch = pytest.importorskip("torch")
    *_, epoch = script.rounds({}, examples=1, alone=3)
    torch.save({"epoch": epoch}, file := io.BytesIO())
    loaded = torch.load(io.BytesIO(file.getvalue()))["epoch"]
    assert (list(range(loaded + 1, 5)), f"{loaded}") == ([3, 4], "2")
    assert repr(pickle.loads(pickle.dumps(epoch))) == "2"


@pytest.mark.parametrize(
    ("parameters", "seconds"),
    [({"cancelSeconds": "10", "saveSeconds": "5"}, 25), ({"saveSeconds": "soon"}, 0), ({"saveSeconds": "inf"}, 0)],
)
def test_a_run_waits_at_its_end_for_as_long_as_a_script_may_need(parameters, seconds):
    assert ending_seconds(parameters) == seconds
