"""Writes a module in its usual format: a folder of Transformers or PEFT, or else a state dict. Each is loaded again as
its users will load it, and compared with the module."""

import copy
from collections.abc import Callable, Mapping
from functools import partial
from pathlib import Path
from typing import Any

import torch
from torch import Tensor, nn

from metisfl_learner.adapters.exports import require_same_outputs
from metisfl_learner.adapters.torch import merging
from metisfl_learner.adapters.torch.tensors import quantized
from metisfl_learner.adapters.torch.tensors.weights import tensor_of
from metisfl_learner.adapters.torch.tensors.wrappers import SentNames, plain_names, unwrapped
from metisfl_learner.learner import Array, LearnerContext

STATE_DICT_FILE = "model.pt"
_DESCRIBE = "the model's class and config must describe all of its layers, or the learner must define export_model"


def export_module(model: nn.Module, folder: Path, context: LearnerContext, batch: Any, *, merge: bool) -> None:
    """Write a module to `folder`, and check that it loads again. `batch` has a few examples on which outputs are
    compared. This changes `model`. Raises ValueError."""
    inner = unwrapped(model)
    if hasattr(inner, "plain_classifier") and (classifier := inner.plain_classifier()):  # See `TextEncoder`.
        inner.save_tokenizer(folder)
        inner = classifier
    if merge:
        _export_merged(inner, folder, context, batch)
    elif not hasattr(inner, "save_pretrained"):
        _export_state(SentNames(plain_names(model)).sent(model.state_dict()), folder / STATE_DICT_FILE)
    elif merging.has_adapter(inner):
        _export_adapter(inner, folder, context, batch)
    else:
        # from_pretrained gives all tensors one dtype, and would round the more precise ones.
        if len(_float_types(inner)) > 1 and not quantized.is_quantized(inner):
            inner.float()
        _export_whole(inner, folder, context, batch, _outputs(inner, batch))


def export_weights(weights: Mapping[str, Array], folder: Path) -> None:
    """Write the weights of a module as its state dict. Raises ValueError."""
    _export_state({name: tensor_of(array) for name, array in weights.items()}, folder / STATE_DICT_FILE)


def _export_state(state: Mapping[str, Tensor], file: Path) -> None:
    """Save a state dict in `file`. Raises ValueError if it differs after it is loaded again."""
    torch.save({name: tensor.cpu() for name, tensor in state.items()}, file)
    if name := _first_difference(torch.load(file, weights_only=True, mmap=True), state):
        raise ValueError(f"tensor '{name}' differs from the trained one after {file.name} is loaded")


def _export_merged(model: Any, folder: Path, context: LearnerContext, batch: Any) -> None:
    """Merge the model's adapter into its base in float32, write the result, and check its outputs."""
    if not merging.can_merge(model):
        raise ValueError("the model has no adapters of PEFT that can be merged; omit --merge")
    if _is_coarse(model):
        context.logger.warning(
            "the merged model is written in float32, because bfloat16, float16 or quantised weights would round much "
            "of the adapter's change away; to keep the size of the base, export the adapter without --merge"
        )
    model = merging.in_float32(model)
    expected = _outputs(model, batch)
    merged = model.merge_and_unload(safe_merge=True)
    if hasattr(merged, "save_pretrained"):
        _export_whole(merged, folder, context, batch, expected)
    else:
        _require_outputs(merged, expected, batch, "omit --merge")
        _export_state(merged.state_dict(), folder / STATE_DICT_FILE)


def _export_whole(model: Any, folder: Path, context: LearnerContext, batch: Any, expected: Array | None) -> None:
    """Write a model with `save_pretrained`, and check the tensors and outputs of the model that is loaded again.

    `expected` has the trained model's outputs for `batch`, or is None if they are not known.
    """
    model.save_pretrained(str(folder))
    try:
        loaded = type(model).from_pretrained(str(folder))
    except (TypeError, AttributeError) as error:  # a class of the user's, with further arguments
        context.warn("ExportNotChecked", f"the export was not compared with the trained model: {error}")
        return
    except RuntimeError as error:
        raise ValueError(f"from_pretrained cannot load the export: {error}; {_DESCRIBE}") from error

    if _is_coarse(loaded) and not _is_coarse(model):
        raise ValueError("from_pretrained rounds the exported weights to 16 bits; set each dtype in the model's config")
    if name := _first_difference(loaded.state_dict(), model.state_dict()):
        raise ValueError(f"from_pretrained does not load the trained tensor '{name}' from the export; {_DESCRIBE}")
    _require_outputs(loaded, expected, batch, _DESCRIBE)


def _export_adapter(model: Any, folder: Path, context: LearnerContext, batch: Any) -> None:
    """Write only the adapter, and check that it gives the trained model when it is loaded onto the pretrained base.

    It does not if the federation's base differs from the pretrained one, for example by a new layer, or by trained
    layers that PEFT does not save.
    """
    base = model.get_base_model() if merging.is_wrapped(model) else model
    base_name = getattr(base, "name_or_path", "")
    if not base_name:
        raise ValueError("the base model does not come from from_pretrained, so its adapter is useless: use --merge")
    model.save_pretrained(str(folder))

    try:
        loaded = _base_loader(base)(base_name)
    except OSError as error:
        context.warn("ExportNotChecked", f"the adapter was not compared with the trained model: {error}")
        return
    if not quantized.is_quantized(loaded):
        loaded.to(base.dtype)

    # PEFT writes each adapter that has another name to a subfolder.
    if merging.is_wrapped(model):
        adapter = model.active_adapter
        adapter_folder = folder if adapter == "default" else folder / adapter
        loaded = type(model).from_pretrained(loaded, str(adapter_folder), adapter)
    else:
        loaded.load_adapter(str(folder), model.active_adapters()[0])

    # PEFT keeps the unused original of each layer in modules_to_save.
    used_tensors = {key: tensor for key, tensor in model.state_dict().items() if ".original_module." not in key}
    if key := _first_difference(loaded.state_dict(), used_tensors):
        raise ValueError(
            f"tensor '{key}' is not in the adapter, and differs from that of {base_name}, so the adapter alone would "
            "give another model: use --merge"
        )
    _require_outputs(loaded, _outputs(model, batch), batch, "use --merge", coarse=_is_coarse(model))


def _base_loader(base: Any) -> Callable[[str], Any]:
    """Return a function that loads a pretrained model with the configuration and the quantisation of `base`."""
    config = copy.deepcopy(base.config)
    options = {}
    quantizer = getattr(base, "hf_quantizer", None)
    if quantizer is not None and not quantizer.pre_quantized:
        # If the configuration kept this setting, it would mean that the checkpoint is already quantised.
        del config.quantization_config
        options["quantization_config"] = quantizer.quantization_config
    elif quantizer is not None:
        config.quantization_config = quantizer.quantization_config.to_dict()  # as in config.json
    return partial(type(base).from_pretrained, config=config, **options)


def _first_difference(loaded: Mapping[str, Tensor], trained: Mapping[str, Tensor]) -> str | None:
    """Return the name of the first tensor that differs, if any. Tensors are compared in the dtype that they were loaded
    in, which is the choice of whoever loads them."""
    for name, tensor in trained.items():
        if name not in loaded or not torch.equal(loaded[name].cpu(), tensor.to("cpu", loaded[name].dtype)):
            return name
    return None


def _require_outputs(loaded: Any, expected: Array | None, batch: Any, advice: str, *, coarse: bool = False) -> None:
    """Raise ValueError if the loaded model has other outputs. Equal tensors give other outputs if a layer without
    tensors was replaced, or an adapter was scaled."""
    if expected is not None:
        quantized.keep_format(loaded)
        require_same_outputs(_outputs(loaded, batch), expected, advice, coarse=coarse or _is_coarse(loaded))


def _outputs(model: nn.Module, batch: Any) -> Array | None:
    """Return the logits of a model of Transformers. None if it has none, or does not take the batch as it is."""
    if not isinstance(batch, Mapping):
        return None
    device = next(model.parameters()).device
    types = _float_types(model)
    inputs = {name: value.to(device) if isinstance(value, Tensor) else value for name, value in batch.items()}
    narrow_type = torch.float16 if torch.float16 in types else torch.bfloat16
    autocast = torch.autocast(device.type, narrow_type, enabled=types >= {narrow_type, torch.float32})

    torch.manual_seed(0)  # some models draw random numbers in evaluation mode, too
    try:
        with torch.no_grad(), autocast:
            logits: Array = model.eval()(**inputs).logits.float().cpu().numpy()
    except AttributeError, TypeError, ValueError, RuntimeError:  # the learner has its own way to call it
        return None
    return logits


def _float_types(model: nn.Module) -> set[torch.dtype]:
    return {parameter.dtype for parameter in model.parameters() if parameter.is_floating_point()}


def _is_coarse(model: nn.Module) -> bool:
    """Return whether the model is quantised or has 16-bit parameters."""
    return quantized.is_quantized(model) or bool(_float_types(model) & {torch.float16, torch.bfloat16})
