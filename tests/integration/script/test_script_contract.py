"""A script declares names and is refused as a learner class is, and is told about checkpoints of its local model."""

import copy
import runpy
from types import SimpleNamespace

import numpy as np
import pytest

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.wire.input_names import InputNames
from metisfl_learner import TrainingTask, script
from metisfl_learner.script.job import ScriptRefusedError
from metisfl_learner.tasks.execution import prepare
from metisfl_learner.tasks.failures import failure_of
from metisfl_learner.tasks.local import local_steps
from metisfl_learner.updates.results import ReceivedModel
from metisfl_learner.user_code.checks import LearnerError
from tests.conformance.rounds import context
from tests.support.script_rounds import X, step, torch, two_rounds
from tests.support.script_threads import scripts

CLASSES = {"classes": ["ant", "bee"]}


class Folders(list):
    class_to_idx = {"bee": 1, "ant": 0}


def declared(folder, main):
    """The names that the learner sends to the controller."""
    with scripts() as start:
        return prepare("script", lambda site: start(site, main), context(folder)).description.input_names


@pytest.mark.parametrize(
    ("options", "expected"),
    [
        ({}, CLASSES),
        ({"examples": torch.utils.data.ConcatDataset([Folders(X), Folders(X)])}, CLASSES),
        ({"examples": 40}, {"classes": ["no", "yes"]}),
        ({"input_names": {"columns": ["age"]}}, CLASSES | {"columns": ["age"]}),
        ({"input_names": {"classes": ["cat"]}}, {"classes": ["cat"]}),
        ({"input_names": {"classes": []}}, {}),
        ({"input_names": {}}, {}),
        ({"send": ["weight"]}, {}),
    ],
)
def test_a_loop_declares_the_classes_of_its_data_or_model(tmp_path, options, expected):
    model = torch.nn.Linear(3, 2)
    model.config = SimpleNamespace(id2label={1: "yes", 0: "no"})
    options = {"examples": Folders(X), **options}
    assert declared(tmp_path, lambda: list(script.rounds(model, **options))) == InputNames.of(expected)


def test_names_in_another_form_are_refused(tmp_path):
    with pytest.raises(ScriptRefusedError, match="input_names must be a dictionary"):
        two_rounds(context(tmp_path), lambda: list(script.rounds({}, examples=1, input_names=["age"])))


def test_a_script_that_a_worker_imports_is_told_to_guard_its_work(tmp_path):
    (file := tmp_path / "train.py").write_text(
        "from metisfl_learner import script\nlist(script.rounds({}, examples=1))"
    )
    # This is how multiprocessing imports the main module of a worker.
    with pytest.raises(ScriptRefusedError, match='under `if __name__ == "__main__":`'):
        two_rounds(context(tmp_path), lambda: runpy.run_path(str(file), run_name="__mp_main__"))


def test_an_unknown_trainer_is_refused_with_the_alternative(tmp_path):
    with pytest.raises(ScriptRefusedError, match=r"not a SupervisedTrainer; .*script\.rounds"):
        two_rounds(context(tmp_path), lambda: script.federate(type("SupervisedTrainer", (), {})()))


def test_the_length_of_a_stream_is_used_with_a_warning(tmp_path):
    stream = type("Stream", (torch.utils.data.IterableDataset,), {"__len__": lambda _: 14, "__iter__": X.__iter__})()
    two_rounds(site := context(tmp_path), lambda: list(script.rounds(torch.nn.Linear(3, 2), examples=stream)))
    assert "ExamplesNotCounted" in str(site.warnings.messages)


def test_a_plain_iterable_of_examples_is_counted(tmp_path):
    rows = type("Rows", (), {"__len__": lambda _: len(X), "__iter__": lambda _: ((row, 1) for row in X)})()
    two_rounds(site := context(tmp_path), lambda: list(script.rounds(torch.nn.Linear(3, 2), examples=rows)))
    assert "ExamplesNotCounted" not in str(site.warnings.messages)


def test_a_trainer_declares_its_labels_and_its_vocabulary(tmp_path):
    transformers = pytest.importorskip("transformers")

    def main():
        model = torch.nn.Linear(3, 2)
        arguments = transformers.TrainingArguments(str(tmp_path), report_to=[], use_cpu=True)
        trainer = transformers.Trainer(model, arguments, train_dataset=[{"input": row} for row in X])
        model.config = transformers.BertConfig(id2label={0: "ant", 1: "bee"})
        trainer.data_collator = lambda rows: rows
        trainer.data_collator.tokenizer = SimpleNamespace(get_vocab=lambda: {"fever": 1, "[PAD]": 0})
        script.federate(trainer)
        trainer.train()

    assert declared(tmp_path, main) == InputNames.of(CLASSES | {"vocabulary": ["[PAD]", "fever"]})


def test_a_refusal_ends_the_learner_with_its_cause_and_without_a_restart(tmp_path):
    starts = []

    def main():
        starts.append(model := {"w": np.zeros(1)})
        for _ in script.rounds(model, examples=4):
            model["late"] = np.zeros(1)

    task = pb.Task(kind=pb.TASK_KIND_TRAIN, round=1, training=pb.Training(epochs=1, batch_size=2))
    with scripts() as start:
        steps = local_steps(task, prepare("script", lambda site: start(site, main), context(tmp_path)))
        with pytest.raises(LearnerError) as raised:
            steps.train(ReceivedModel(steps.initialise().content.buffers[0]), None)
    failure = failure_of(steps, raised.value, 0, share_text=False)
    assert "array 'late' was added" in failure.message
    assert failure.fatal is not None
    assert len(starts) == 1


@pytest.mark.parametrize("place", ["before the steps", "after the steps", "evaluate", "nowhere"])
@pytest.mark.parametrize("by_hand", [False, True])
def test_only_a_checkpoint_of_the_local_model_causes_a_warning(tmp_path, place, by_hand):
    model = torch.nn.Linear(3, 2)
    optimizer = torch.optim.Adam(model.parameters())

    def reach(here):
        if here == place:
            torch.save({"model": model.state_dict()}, tmp_path / "best.pt")
        return {}

    def main():
        for _ in script.rounds(model, examples=40, test_examples=1, evaluate=lambda: reach("evaluate")):
            reach("before the steps")
            if by_hand:
                model.weight.data.add_(0.1)
            else:
                step(optimizer, model(X))
            reach("after the steps")
            copy.deepcopy(model.state_dict())
            torch.save(optimizer.state_dict(), tmp_path / "optimizer.pt")

    with scripts() as start:
        learner = start(site := context(tmp_path), main)
        task = TrainingTask(round=1, epochs=1, batch_size=32, learning_rate=0.05, seed=0)
        weights = learner.train(learner.initial_weights(), task).weights
        learner.evaluate(weights)
    assert ("MetricOfLocalModel" in site.warnings.messages) == (place == "after the steps")
