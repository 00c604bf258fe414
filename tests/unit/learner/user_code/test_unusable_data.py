"""A learner whose data is missing ends with a status of its own, and its entrypoint is not blamed."""

import os
from collections.abc import Callable
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl_learner import Learner, LearnerContext
from metisfl_learner.exits import ExitCode, shareable_text
from metisfl_learner.images import class_folders
from metisfl_learner.tasks.execution import prepare
from metisfl_learner.tasks.failures import MAX_FAILURES, failure_of
from metisfl_learner.tasks.local import local_steps
from metisfl_learner.updates.results import ReceivedModel
from metisfl_learner.user_code.checks import LearnerError
from metisfl_learner.user_code.loading import EntrypointError, construct, load_class

MakeContext = Callable[..., LearnerContext]


@pytest.mark.parametrize(
    ("constructor", "status"),
    [
        (lambda context, folder: np.load(folder / "Ann Lee.npy"), ExitCode.DATA),
        (lambda context, folder: folder.read_bytes(), ExitCode.DATA),
        (lambda context, folder: class_folders(context, folder / "Ann Lee", ["cat"]), ExitCode.DATA),
        (lambda context, folder: class_folders(context, folder, ["cat"]), ExitCode.DATA),
        (lambda context, folder: int("Ann Lee"), ExitCode.ENTRYPOINT),
    ],
    ids=["no file", "a folder", "no image folder", "no images", "a bug"],
)
def test_a_constructor_fails(make_context: MakeContext, tmp_path: Path, constructor: Any, status: ExitCode) -> None:
    with pytest.raises(EntrypointError) as raised:
        construct("mine:Mine", lambda context: constructor(context, tmp_path), make_context())
    assert raised.value.code == status
    shared = shareable_text(raised.value, share_text=False)
    assert shared.startswith("unusable data: ") == (status == ExitCode.DATA)
    assert "Ann Lee" not in shared


def test_a_module_reads_its_data_when_it_is_imported(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.syspath_prepend(tmp_path)
    (tmp_path / "reads_at_import.py").write_text("open(__file__ + '.csv')")
    with pytest.raises(EntrypointError, match=r"reads_at_import\.py\.csv") as raised:
        load_class("reads_at_import:Mine")
    assert raised.value.code == ExitCode.DATA


def test_a_folder_of_images_that_may_not_be_read_is_not_skipped(
    make_context: MakeContext, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in ("lost+found", "owl"):
        (tmp_path / name).mkdir()
    # The tests may run as root, who can read every folder.
    monkeypatch.setattr(os, "access", lambda path, _: path == tmp_path)
    with pytest.raises(ValueError, match="owl cannot be read"):
        class_folders(make_context(), tmp_path, ["owl"])


def test_a_file_is_missed_in_training(make_context: MakeContext, tmp_path: Path) -> None:
    class Lazy(Learner):
        train_examples, test_examples = 4, 0

        def initial_weights(self) -> Any:
            return {"w": np.zeros(2, np.float32)}

        def train(self, weights: Any, task: Any) -> Any:
            np.load(tmp_path / "absent.npy")

        def evaluate(self, weights: Any) -> Any: ...

    prepared = prepare("mine:Lazy", Lazy, make_context())
    task = pb.Task(kind=pb.TASK_KIND_TRAIN, round=1, training=pb.Training(epochs=1, batch_size=2, learning_rate=0.1))
    steps = local_steps(task, prepared)
    with pytest.raises(LearnerError) as raised:
        steps.train(ReceivedModel(steps.initialise().content.buffers[0]), None)
    assert failure_of(steps, raised.value, 0, share_text=False).fatal is None
    assert failure_of(steps, raised.value, MAX_FAILURES - 1, share_text=False).fatal.code == ExitCode.DATA
