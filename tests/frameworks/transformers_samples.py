"""Tiny Transformers models and texts for them."""

from typing import Any

import numpy as np
import torch
from torch import nn
from transformers import (
    BertConfig,
    BertForSequenceClassification,
    GPT2Config,
    GPT2LMHeadModel,
)

RANDOM = np.random.default_rng(1)


def texts(count: int, **columns: Any) -> list[dict[str, Any]]:
    """Texts of three to nine words; the labels of language models are the texts."""
    found = [{"input_ids": RANDOM.integers(1, 40, length).tolist()} for length in RANDOM.integers(3, 10, count)]
    return [text | {"labels": text["input_ids"]} | columns for text in found]


def language_model() -> nn.Module:
    torch.manual_seed(0)
    size = {"n_layer": 1, "n_embd": 8, "n_head": 2, "n_positions": 16, "vocab_size": 40}
    off = {"resid_pdrop": 0.0, "embd_pdrop": 0.0, "attn_pdrop": 0.0}
    return GPT2LMHeadModel(GPT2Config(**size, **off, pad_token_id=0, bos_token_id=0, eos_token_id=0))


def classifier() -> nn.Module:
    torch.manual_seed(0)
    config = BertConfig(vocab_size=40, hidden_size=8, num_hidden_layers=1, num_attention_heads=2, intermediate_size=8)
    return BertForSequenceClassification(config)
