"""Writes an encoder with a head for the mean of its outputs as a plain classifier of Transformers.

The library's classifiers read only the first token. One more block gives that token the mean, because attention without
queries and keys averages all tokens. So `pipeline` loads the export without any code of ours.
"""

import copy
import math
from typing import Any

import torch
from torch import Tensor, nn

from metisfl_learner.adapters.torch.heads import FEATURE_LENGTH

_GAIN = 100.0
"""The factor of the values and of the attention's output. A block adds its input, which then does not count."""

_LINEAR_RANGES = ((0.001, 0.0), (1.0, 50.0))
"""A factor and an offset with which the activation of the library's head changes nothing: tanh, and ReLU or GELU."""

_LINEAR_LAYERS = 6
"""A block like BERT's has queries, keys, values, the attention's output, and two more linear layers."""

_TOLERANCE = 0.005


@torch.no_grad()
def as_classifier(encoder: Any) -> Any:
    """Return a classifier with the outputs of a `MeanEncoder`, or None if its architecture does not allow that."""
    classifier = copy.deepcopy(encoder.eval().network)
    depth = classifier.config.num_hidden_layers
    blocks = next((each for each in _layers(classifier, nn.ModuleList) if len(each) == depth), None)
    if blocks is None or len(_layers(blocks[-1], nn.Linear)) != _LINEAR_LAYERS:
        return None
    blocks.append(_averaging(blocks[-1], encoder.centre))
    classifier.config.num_hidden_layers += 1

    # The second text has padding.
    input_ids = torch.arange(16, device=encoder.centre.device).view(2, 8) % classifier.config.vocab_size
    attention_mask = (torch.arange(16).view(2, 8) < 13).to(input_ids)
    expected = encoder.head(encoder.embed(input_ids, attention_mask))
    outside = [layer for layer in _layers(classifier, nn.Linear) if layer not in set(blocks.modules())]
    for factor, offset in _LINEAR_RANGES:
        _set_head(outside, encoder.head, factor, offset)
        found = classifier(input_ids=input_ids, attention_mask=attention_mask).logits
        if (found - expected).norm() <= _TOLERANCE * expected.norm():
            return classifier
    return None


def _averaging(block: nn.Module, centre: Tensor) -> nn.Module:
    """Return a block of the same kind that gives each token the layer norm of the tokens' mean minus `centre`."""
    block = copy.deepcopy(block)
    for parameter in block.parameters():
        parameter.zero_()
    for norm in _layers(block, nn.LayerNorm):
        norm.reset_parameters()
    _, _, values, output, _, _ = _layers(block, nn.Linear)
    values.weight.fill_diagonal_(_GAIN)
    values.bias.copy_(-_GAIN * centre)
    output.weight.fill_diagonal_(_GAIN)
    return block


def _set_head(layers: list[Any], head: nn.Linear, factor: float, offset: float) -> None:
    """Let the library's hidden layer pass the features on, and its output layer apply `head`."""
    weight = head.weight * FEATURE_LENGTH / math.sqrt(head.in_features) / factor
    for layer in layers:
        if layer.weight.shape == weight.shape:
            layer.weight.copy_(weight)
            layer.bias.copy_(head.bias - offset * weight.sum(dim=1))
        elif layer.in_features == layer.out_features:
            layer.weight.zero_().fill_diagonal_(factor)
            layer.bias.fill_(offset)


def _layers(model: nn.Module, kind: type[nn.Module]) -> list[Any]:
    return [layer for layer in model.modules() if isinstance(layer, kind)]
