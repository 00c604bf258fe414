"""`metisfl new --pretrained` with each family of image classifiers in Transformers, against the library itself."""

import json
import runpy
import sys
from pathlib import Path

import numpy as np
import pytest
import torch
from click.testing import CliRunner
from PIL import Image
from safetensors.torch import load_file

from metisfl_cli.main import main

transformers = pytest.importorskip("transformers")

from transformers.models.auto import image_processing_auto, modeling_auto  # noqa: E402

FAMILIES = modeling_auto.MODEL_FOR_IMAGE_CLASSIFICATION_MAPPING_NAMES
QUICK = ("CLIPForImageClassification", "MobileViTForImageClassification", "DeiTForImageClassificationWithTeacher")
REFUSED = {
    "dinat": "natten",
    "donut-swin": "its image processor does more",
    "imagegpt": "clusters",
    "pp_lcnet": "torchvision",
    "shieldgemma2": "cannot be used",
    "siglip2": "its image processor yields",
    "timm_wrapper": "format of timm",
}
LAYERS = {"hidden_size": 32, "num_hidden_layers": 2, "num_attention_heads": 2, "intermediate_size": 32}
TEXT = LAYERS | {"vocab_size": 99, "bos_token_id": 0, "eos_token_id": 1}
SMALLER = {
    "cvt": {"depth": [1, 2, 3]},
    "efficientnet": {"width_coefficient": 0.1, "depth_coefficient": 0.3, "hidden_dim": 128},
    "hiera": {"embed_dim": 16, "depths": [1, 1, 2, 2]},
    "imagegpt": {"n_embd": 16, "n_layer": 1},
    "perceiver": {"num_latents": 8, "d_latents": 32, "num_self_attends_per_block": 2, "num_cross_attention_heads": 1},
    "mobilevit": {"hidden_sizes": [8, 8, 8], "neck_hidden_sizes": [8] * 7, "expand_ratio": 1.0},
    "mobilevitv2": {"width_multiplier": 0.125},
    "textnet": {},
}


def classes():
    for family, names in FAMILIES.items():
        for name in [names] if isinstance(names, str) else names:
            yield pytest.param(family, name, id=name, marks=[] if name in QUICK else [pytest.mark.slow])


def small_config(family, name):
    defaults = transformers.AutoConfig.for_model(family).to_dict()
    if "vision_config" in defaults:
        settings = {"vision_config": LAYERS, "text_config": TEXT}
    elif family in SMALLER:
        settings = dict(SMALLER[family])
    elif "depths" in defaults:
        settings = {"depths": [1] * (len(defaults["depths"]) - 1) + [2]}
    else:
        settings = {key: value for key, value in LAYERS.items() if "hidden_size" in defaults and key in defaults}
    if family == "perceiver":
        settings |= {
            "Learned": {"image_size": 224, "d_model": 512},
            "Fourier": {"d_model": 261},
            "ConvProcessing": {"d_model": 322},
        }[name.removeprefix("PerceiverForImageClassification")]
    return transformers.AutoConfig.for_model(family, **settings, num_labels=3)


def save_network(family, name):
    """Save a checkpoint with three classes and its processor. Returns both, or None for what cannot be built here."""
    if family in ("dinat", "shieldgemma2", "timm_wrapper"):
        small_config(family, name).save_pretrained("base")
        torch.save({}, "base/pytorch_model.bin")
        return None, None
    torch.manual_seed(0)
    original = getattr(transformers, name)(small_config(family, name))
    original.save_pretrained("base")
    backends = image_processing_auto.IMAGE_PROCESSOR_MAPPING_NAMES.get(family, {"pil": "ViTImageProcessorPil"})
    if "pil" not in backends:
        Path("base/preprocessor_config.json").write_text(json.dumps({"image_processor_type": backends["torchvision"]}))
        return original, None
    processor = getattr(transformers, backends["pil"])()
    processor.save_pretrained("base")
    return original, processor


@pytest.mark.parametrize(("family", "name"), list(classes()))
def test_a_family_gets_the_librarys_pixels_and_outputs_or_is_refused(family, name, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for label in "abc":
        Path("photos", label).mkdir(parents=True)
        Image.new("RGB", (8, 8)).save(f"photos/{label}/1.png")
    original, processor = save_network(family, name)
    result = CliRunner().invoke(main, ["new", "mine", "--data", "photos", "--pretrained", "base"])
    if family in REFUSED:
        assert (result.exit_code, Path("mine").exists()) == (1, False)
        assert REFUSED[family] in result.output.lower()
        return
    assert result.exit_code == 0, result.output

    monkeypatch.syspath_prepend(tmp_path / "mine")
    code = runpy.run_path("mine/learner.py")
    del sys.modules["network"]
    noise = np.random.default_rng(0).integers(256, size=(2, code["SIZE"], code["SIZE"], 3), dtype=np.uint8)
    for number, pixels in enumerate(noise):
        Image.fromarray(pixels).save(f"{number}.png")
    images = torch.stack([code["load_image"](Path(f"{number}.png")) for number in range(2)])
    theirs = processor(list(map(Image.fromarray, noise)), do_resize=False, do_center_crop=False, return_tensors="pt")
    torch.testing.assert_close(images, theirs["pixel_values"], rtol=0, atol=1e-4)

    checkpoint = {key: tensor.clone() for key, tensor in original.state_dict().items()}

    # The library's output layers give its logits from the project's features, before these are standardised.
    model = code["build_model"](3)
    initial = load_file("mine/pretrained.safetensors")
    model.load_state_dict(initial)
    assert not model.eval()(images).any()
    first, *others = map(original.get_submodule, runpy.run_path("mine/network.py")["OUTPUT_LAYERS"])
    with torch.no_grad():
        for layer in others:  # A distilled network takes the mean of two.
            layer.load_state_dict(first.state_dict())
        expected = original.eval()(pixel_values=images).logits
        torch.testing.assert_close(first(model.network(pixel_values=images).logits), expected)

    # The recorded names turn the network's tensors into those that the library has saved.
    for saved_name, parts in model.network.checkpoint_names.items():
        pieces = [checkpoint.pop(part) for part in parts]
        checkpoint[saved_name] = torch.cat(pieces) if len(pieces) > 1 else pieces[0]
    torch.testing.assert_close(dict(checkpoint), load_file("base/model.safetensors"), rtol=0, atol=0)

    torch.nn.init.normal_(model.head.weight)
    torch.nn.functional.cross_entropy(model.train()(images), torch.tensor([0, 1])).backward()
    trained = {key for key, parameter in model.network.named_parameters() if parameter.grad is not None}
    assert trained
    assert all(key.startswith(tuple(code["FINE_TUNED"])) for key in trained)
    in_last_layers = sum(parameter.numel() for parameter in model.network.parameters() if parameter.requires_grad)
    assert f"{first.in_features:,} features, and then {in_last_layers:,} weights are fine-tuned" in result.output
    assert not next(parameter for parameter in model.parameters() if parameter.ndim > 1).requires_grad
