"""The project of `metisfl new --pretrained` rebuilds a network without its folder, and trains only its last layers."""

import json
import re
import runpy
import shutil
import sys
from pathlib import Path

import numpy as np
import pytest
import torch
from click.testing import CliRunner
from packaging.requirements import Requirement
from PIL import Image
from safetensors.torch import load_file

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.spec import FederationFile
from metisfl_cli.learners import learners_of
from metisfl_cli.main import main
from metisfl_cli.trial.learner import first_charge, initial_model, trained_on_one_batch
from metisfl_learner import TrainedModel
from metisfl_learner.adapters.torch import torch_predictor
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
    stepped = learner.train(before, task(gradient_step=True)).weights
    assert [name for name in before if not np.array_equal(before[name], stepped[name])] == ["head.weight", "head.bias"]
    after = learner.train(stepped, task(learning_rate=0.01)).weights
    changed = [name for name in before if not np.array_equal(before[name], after[name])]
    assert {name.split(".")[1] for name in changed} == {kind, "weight", "bias"}
    assert not any("running" in name or "embed" in name for name in changed)
    assert any("embed" in name for name in learner.frozen_weights())
    assert not learner.context.warnings.messages


def new_project(network=None, **saving):
    for label in "ab":
        Path("photos", label).mkdir(parents=True)
        Image.new("RGB", (4, 4)).save(f"photos/{label}/1.png")
    if network is not None:
        network.save_pretrained("base", **saving)
    return CliRunner().invoke(main, ["new", "mine", "--data", "photos", "--pretrained", "base"])


def test_a_private_project_asks_for_its_classes_and_persons_and_trains_only_the_head(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for shade in range(40):
        Path(f"photos/{shade % 2}").mkdir(parents=True, exist_ok=True)
        Image.new("L", (4, 4), shade + shade % 2 * 200).save(f"photos/{shade % 2}/p{shade // 2}_{shade}.bmp")
    transformers.ResNetModel(transformers.ResNetConfig(**NETWORKS["resnet"])).save_pretrained("base")
    command = ["new", "mine", "--data", "photos", "--pretrained", "base", "--epsilon", "3"]
    assert "Fill in mine/public-facts.yaml" in CliRunner().invoke(main, command).output
    form = Path("mine/public-facts.yaml")
    form.write_text(
        form.read_text().replace("\nclasses:", "\nclasses: 0, 1, 2").replace("\nperson:", "\nperson: p[0-9]+")
    )
    result = CliRunner().invoke(main, command)
    assert result.exit_code == 0, result.output

    monkeypatch.syspath_prepend(tmp_path / "mine")
    code = runpy.run_path("mine/learner.py")
    del sys.modules["network"]
    federation = FederationFile.read(Path("mine/federation.yaml")).checked()
    assert (code["CLASSES"], federation.spec.differential_privacy.unit) == (["0", "1", "2"], "Person")
    terms = next(iter(learners_of(federation)))
    learner = prepare("learner:MyLearner", code["MyLearner"], local_context(terms, {}))
    model = initial_model(learner)
    trained, _ = trained_on_one_batch(learner, federation.spec, model, first_charge(federation, terms, learner))
    before, after = learner.weights(model), learner.weights(trained)
    assert [name for name in before if not np.array_equal(before[name], after[name])] == ["head.weight", "head.bias"]


def test_a_checkpoint_that_lacks_an_early_layer_is_refused(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    network = transformers.Dinov2Model(transformers.Dinov2Config(**NETWORKS["dinov2"]))
    del network.embeddings.patch_embeddings
    assert "it has no weights for dinov2.embeddings.patch_embeddings" in new_project(network).output


def test_the_project_names_the_release_that_its_tensors_need(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    result = new_project(transformers.Dinov2Model(transformers.Dinov2Config(**NETWORKS["dinov2"])))
    assert "has no image processor, so MEAN and STD in network.py are those of ImageNet" in result.output
    requirement = Path("mine/requirements.txt").read_text().splitlines()[-1]
    assert transformers.__version__ in Requirement(requirement).specifier

    code = runpy.run_path("mine/network.py")
    network = code["Network"](2)
    code["CONFIG"]["transformers_version"] = "4.99.0"
    network.check_release()
    network.network.renamed = network.network.classifier
    with pytest.raises(RuntimeError, match=re.escape(f"pip install '{requirement}'")):
        network.check_release()


@pytest.mark.parametrize("stated", ["5.0.0", None])
def test_a_result_with_the_tensor_names_of_an_earlier_release_predicts_the_same(stated, tmp_path):
    def build():
        config = transformers.Dinov2Config(**NETWORKS["dinov2"], use_swiglu_ffn=True)
        config.transformers_version = stated
        return torch.nn.ModuleDict({"network": transformers.Dinov2ForImageClassification(config)}).eval()

    trained = build()
    # A checkpoint keeps the names and the layout of the first release.
    trained.network.save_pretrained(tmp_path)
    weights = {f"network.{name}": each.numpy() for name, each in load_file(tmp_path / "model.safetensors").items()}
    assert weights.keys() != trained.state_dict().keys()

    images = torch.randn(2, 3, 28, 28)
    loaded = torch_predictor(build(), TrainedModel(weights, {})).model
    torch.testing.assert_close(loaded.network(images).logits, trained.network(images).logits, rtol=0, atol=0)

    weights["network.dinov2.unknown"] = weights.pop("network.dinov2.layernorm.bias")
    with pytest.raises(ValueError, match="pip install transformers==5.0.0" if stated else "that the sites had"):
        torch_predictor(build(), TrainedModel(weights, {}))


def rename_again(monkeypatch):
    """Act as a later release, which has other names for DINOv2's SwiGLU layers, and converts those of checkpoints."""
    from transformers import conversion_mapping
    from transformers.core_model_loading import WeightRenaming
    from transformers.models.dinov2 import modeling_dinov2

    class Fused(torch.nn.Module):
        def __init__(self, config):
            super().__init__()
            self.fused = torch.nn.Linear(8, 48)
            self.back = torch.nn.Linear(24, 8)

        def forward(self, x):
            gate, up = self.fused(x).chunk(2, dim=-1)
            return self.back(torch.nn.functional.silu(gate) * up)

    today = conversion_mapping.get_checkpoint_conversion_mapping("Dinov2Model")
    later = [conversion for conversion in today if "mlp" not in conversion.source_patterns[0]]
    later += [WeightRenaming("mlp.weights_in", "mlp.fused"), WeightRenaming("mlp.weights_out", "mlp.back")]
    monkeypatch.setitem(conversion_mapping._checkpoint_conversion_mapping_cache, "Dinov2Model", later)
    monkeypatch.setattr(modeling_dinov2, "Dinov2SwiGLUFFN", Fused)


@pytest.mark.parametrize("save_original_format", [True, False])
def test_a_result_predicts_the_same_after_a_second_renaming(save_original_format, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    base = transformers.Dinov2Model(transformers.Dinov2Config(**NETWORKS["dinov2"], use_swiglu_ffn=True))
    assert new_project(base, save_original_format=save_original_format).exit_code == 0
    build = runpy.run_path("mine/network.py")["Network"]
    trained = build(2).eval()
    for parameter in trained.parameters():
        torch.nn.init.normal_(parameter, std=0.5)
    result = TrainedModel({name: tensor.numpy() for name, tensor in trained.state_dict().items()}, {})
    images = torch.randn(2, 3, 28, 28)

    # Projects of earlier releases record no names.
    earlier = build(2)
    del earlier.network.checkpoint_names
    torch.testing.assert_close(torch_predictor(earlier, result).model(images), trained(images))

    rename_again(monkeypatch)
    later = build(2)
    torch.testing.assert_close(torch_predictor(later, result).model(images), trained(images))
    del later.network.checkpoint_names
    with pytest.raises(ValueError, match="differ in the tensor"):
        torch_predictor(later, result)


@pytest.mark.parametrize(("architecture", "instead"), [("resnet18", "microsoft/resnet-18"), ("beit", "dinov2-small")])
def test_a_network_of_timm_is_refused_with_another_that_works(architecture, instead, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("base").mkdir()
    Path("base/config.json").write_text(json.dumps({"architecture": architecture, "pretrained_cfg": {}}))
    result = new_project()
    assert result.exit_code == 1
    assert "networks in the format of timm are not supported" in result.output
    assert instead in result.output
    assert "install" not in result.output
