"""The project of `metisfl new --pretrained` rebuilds a network without its folder, and trains only its last layers."""

import runpy
import shutil
import sys
from pathlib import Path

import numpy as np
import pytest
import torch
from click.testing import CliRunner
from PIL import Image
from safetensors.torch import load_file

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.spec import FederationFile
from metisfl_cli.learners import learners_of
from metisfl_cli.main import main
from metisfl_learner.tasks.execution import initialise, prepare
from metisfl_learner.tasks.local import local_context
from metisfl_learner.user_code.checks import LearnerError
from tests.support.torch_samples import task

transformers = pytest.importorskip("transformers")

NETWORKS = {
    "dinov2": {"hidden_size": 8, "num_hidden_layers": 2, "num_attention_heads": 1, "image_size": 28},
    "resnet": {"embedding_size": 4, "hidden_sizes": [8, 8], "depths": [1, 2], "layer_type": "basic", "image_size": 16},
}


@pytest.mark.parametrize("kind", NETWORKS)
def test_a_network_from_a_folder_is_fine_tuned(kind, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for shade in range(40):
        Path(f"photos/{shade % 2}").mkdir(parents=True, exist_ok=True)
        Image.new("L", (4, 4), shade + shade % 2 * 200).save(f"photos/{shade % 2}/{shade}.bmp")
    original = transformers.AutoModel.from_config(transformers.AutoConfig.for_model(kind, **NETWORKS[kind])).eval()
    original.save_pretrained("base")
    result = CliRunner().invoke(main, ["new", "mine", "--data", "photos", "--pretrained", "base"])
    assert result.exit_code == 0, result.output
    shutil.rmtree("base")

    monkeypatch.syspath_prepend(tmp_path / "mine")
    code = runpy.run_path("mine/learner.py")
    del sys.modules["network"]
    federation = FederationFile.read(Path("mine/federation.yaml")).checked()
    learner = code["MyLearner"](local_context(next(iter(learners_of(federation))), {}))
    prepared = prepare("learner:MyLearner", lambda _: learner, learner.context)
    with pytest.raises(LearnerError, match="needs pretrained weights"):
        initialise(prepared, pb.Task(kind=pb.TASK_KIND_INITIALISE))
    learner.model.load_state_dict(load_file(Path("mine", federation.spec.initial_model.file)))
    image = code["load_image"](Path("photos/1/1.bmp"))[None]
    torch.testing.assert_close(learner.model.network.base_model(image).pooler_output, original(image).pooler_output)

    before = learner.initial_weights()
    after = learner.train(before, task(learning_rate=0.01)).weights
    changed = [name for name in before if not np.array_equal(before[name], after[name])]
    assert {name.split(".")[1] for name in changed} == {kind, "classifier"}
    assert not any("running" in name or "embed" in name for name in changed)
    assert any("embed" in name for name in learner.frozen_weights())
    assert not learner.context.warnings.messages
