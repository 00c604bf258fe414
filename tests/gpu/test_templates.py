"""Each project of `metisfl new` works on a GPU as it does on the CPU."""

import random
import re
from dataclasses import dataclass

import numpy as np
import pandas as pd
import pytest
from PIL import Image
from sklearn.datasets import load_digits

from tests.gpu.projects import ROOT, Project

TABLE = ROOT / "examples" / "own-data" / "data" / "hospital-a.csv"


@dataclass(frozen=True)
class Template:
    options: tuple[object, ...]
    """The options of `metisfl new`. `new_project` writes the files that they name."""
    data: object = None
    """What `metisfl predict` gets."""
    tolerance: float = 0.05
    """The largest deviation from the CPU's run."""
    exports_onnx: bool = False


def with_data(data, *options, **others):
    return Template(("--data", data, *options), data, **others)


TEMPLATES = {
    "images": with_data("images", "--no-person", exports_onnx=True),
    "pretrained": with_data("images", "--no-person", "--pretrained", "./vision", exports_onnx=True),
    # Each device has its own random numbers for dropout.
    "table": with_data(TABLE, "--target", "benign", tolerance=0.5, exports_onnx=True),
    "text": with_data("texts.csv", "--target", "label", "--text", "text", "--no-person"),
    "encoder": with_data(
        "texts.csv", "--target", "label", "--text", "text", "--no-person", "--pretrained", "./encoder"
    ),
    **{name: Template(("--framework", name)) for name in ("transformers", "keras", "jax", "torch", "script")},
}


def write_images(folder):
    digits = load_digits()
    for number, (pixels, label) in enumerate(zip(digits.images[:600], digits.target[:600], strict=True)):
        (folder / str(label)).mkdir(parents=True, exist_ok=True)
        Image.fromarray((15 * pixels).astype(np.uint8)).resize((32, 32)).save(folder / str(label) / f"{number}.png")


WORDS = [f"word{number}" for number in range(280)]


def write_texts(file):
    """Each class prefers other words."""
    draw, labels = random.Random(0), [0, 1, 2] * 300
    texts = [" ".join(draw.choices(WORDS[40 * label :][:200], k=12)) for label in labels]
    pd.DataFrame({"text": texts, "label": [f"class{label}" for label in labels]}).to_csv(file, index=False)


def write_networks(folder):
    """Small networks with random weights stand for pretrained ones."""
    import transformers

    transformers.set_seed(0)
    sizes = {"hidden_size": 64, "num_hidden_layers": 2, "num_attention_heads": 2}
    transformers.Dinov2Model(transformers.Dinov2Config(image_size=224, **sizes)).save_pretrained(folder / "vision")
    transformers.BitImageProcessor().save_pretrained(folder / "vision")

    tokens = ["[PAD]", "[UNK]", "[CLS]", "[SEP]", "[MASK]", *WORDS]
    config = transformers.BertConfig(vocab_size=len(tokens), intermediate_size=64, **sizes)
    transformers.BertModel(config).save_pretrained(folder / "encoder")
    vocabulary = {token: index for index, token in enumerate(tokens)}
    transformers.BertTokenizer(vocab=vocabulary, model_max_length=64).save_pretrained(folder / "encoder")


def new_project(folder, options):
    if "images" in options:
        write_images(folder / "images")
    if "texts.csv" in options:
        write_texts(folder / "texts.csv")
    if "--pretrained" in options:
        write_networks(folder)
    project = Project(folder)
    project.metisfl("new", "project", *options)
    project.edit(lambda spec: spec["termination"].pop("targetMetric", None))
    return project


@pytest.mark.parametrize("name", TEMPLATES)
def test_check_finds_the_gpu_and_no_fault(name, tmp_path):
    project = new_project(tmp_path, TEMPLATES[name].options)
    output = project.metisfl("check", project.file)
    assert re.search(r"device +cuda", output)
    assert "warning" not in output


@pytest.mark.parametrize("name", TEMPLATES)
def test_a_resumed_run_gives_the_model_of_the_cpu(name, tmp_path):
    template = TEMPLATES[name]
    project = new_project(tmp_path, template.options)
    project.run("gpu", 2)
    project.resume("gpu", 3)
    project.run("cpu", 3, gpu=False)
    assert project.deviation("gpu", "cpu", 3) < template.tolerance
    assert len(project.warnings("gpu")) == len(project.warnings("cpu"))


@pytest.mark.parametrize("name", [name for name in TEMPLATES if name != "script"])
def test_a_simulated_model_can_be_used_and_exported(name, tmp_path):
    template = TEMPLATES[name]
    project = new_project(tmp_path, template.options)
    project.run("gpu", 3, command="simulate")
    project.run("cpu", 3, command="simulate", gpu=False)
    deviation = project.deviation("gpu", "cpu", 3)

    if template.data:
        for device in ("gpu", "cpu"):
            project.metisfl("predict", "gpu", template.data, "-o", f"{device}.csv", gpu=device == "gpu")
        found, expected = (pd.read_csv(tmp_path / f"{each}.csv").filter(like="probability") for each in ("gpu", "cpu"))
        assert expected.size
        np.testing.assert_allclose(found, expected, atol=5e-3)
    if template.exports_onnx:
        project.metisfl("model", "export", "gpu", "--format", "onnx", "-o", "onnx")
    if name != "jax":
        project.metisfl("model", "export", project.file, "gpu")
    assert deviation < template.tolerance


def test_masks_give_the_model_of_the_cpu_without_masks(tmp_path):
    project = new_project(tmp_path, TEMPLATES["torch"].options)
    project.run("cpu", 3, gpu=False)
    project.edit(lambda spec: spec.update(privacy={"secureAggregation": {"type": "Masks"}}))
    project.run("gpu", 3)
    assert project.deviation("gpu", "cpu", 3) < 0.05


def test_the_private_template_trains(tmp_path):
    """Its noise cannot be repeated, so the adapters' tests compare private training with the CPU's."""
    project = new_project(tmp_path, ("--data", TABLE, "--target", "benign", "--epsilon", "3", "--public"))
    assert "warning" not in project.metisfl("check", project.file)
    project.run("gpu", 3)
    assert np.linalg.norm(project.model("gpu", 3) - project.model("gpu", 0)) > 0
