"""A pretrained text encoder whose tokenizer is one of its tensors, for the projects of `metisfl new --pretrained`.

As a frozen tensor, the tokenizer reaches each site through the controller, and is in every file of the model. So
neither training nor prediction needs a download, and a model cannot be used with another tokenizer by mistake.
"""

from __future__ import annotations

import lzma
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import lru_cache
from typing import Any

import safetensors.torch
import tokenizers
import torch
import transformers
from torch import Tensor, nn

from metisfl.exits import ConfidentialError
from metisfl_learner.adapters.torch.renamed_tensors import checkpoint_names
from metisfl_learner.adapters.transformers.pretrained import architecture_of, last_layers, output_parameters

_USUAL_TOKENS = 256
_TEXTS_AT_ONCE = 1000


class TextEncoder(nn.Module):
    """The base class of a project's network. `network` is the classifier of Transformers that `config` describes.

    It has an output for each of `classes`, or a single one. `tokenizer_bytes` is the length of the tensor `tokenizer`.
    """

    is_plain_classifier = False
    """Whether `network` is the whole model. An export is then a folder for Transformers, with the tokenizer."""

    def __init__(
        self,
        config: Mapping[str, Any],
        classes: Sequence[str],
        tokenizer_bytes: int,
        special_tokens: Mapping[str, str],
        max_tokens: int,
    ) -> None:
        super().__init__()
        labels = dict(enumerate(classes or ["value"]))
        names = {"id2label": labels, "label2id": {name: index for index, name in labels.items()}}
        settings = transformers.AutoConfig.for_model(**config, **names)
        self.network = transformers.AutoModelForSequenceClassification.from_config(settings).float()
        self.tokenizer = nn.Parameter(torch.zeros(tokenizer_bytes, dtype=torch.uint8), requires_grad=False)
        self._special_tokens = special_tokens
        self._max_tokens = max_tokens

    def tokenize(self, texts: Sequence[str]) -> dict[str, Tensor]:
        """Return `input_ids` and `attention_mask`, each with the shape (texts, tokens)."""
        if not self.tokenizer.any():  # A learner tries a batch before it gets the pretrained tensors.
            return dict.fromkeys(("input_ids", "attention_mask"), torch.ones(len(texts), 2, dtype=torch.int64))
        try:
            return dict(self.full_tokenizer()(list(texts), padding=True, truncation=True, return_tensors="pt"))
        except Exception as error:  # The library raises the base class, and its message can quote the text.
            raise ConfidentialError(f"the tokenizer fails: {error}", shared="the tokenizer fails") from error

    def embed(self, input_ids: Tensor, attention_mask: Tensor) -> Tensor:
        """Return the mean of the encoder's outputs for each text, scaled to length 1. Nothing learns from it."""
        encoder = self.network.base_model
        was_training = encoder.training
        with torch.no_grad():
            tokens = encoder.eval()(input_ids=input_ids, attention_mask=attention_mask).last_hidden_state
        encoder.train(was_training)
        return nn.functional.normalize((tokens * attention_mask[..., None]).sum(dim=1))

    def full_tokenizer(self) -> Any:
        """Return the tokenizer as an object of Transformers, which cuts texts as in training."""
        packed = self.tokenizer.cpu().numpy().tobytes()
        return _unpacked(packed, self._max_tokens, **self._special_tokens)


@lru_cache(maxsize=1)
def _unpacked(packed: bytes, max_tokens: int, **special_tokens: str) -> Any:
    return transformers.PreTrainedTokenizerFast(
        tokenizer_object=tokenizers.Tokenizer.from_str(lzma.decompress(packed).decode()),
        model_max_length=max_tokens,
        model_input_names=["input_ids", "attention_mask"],
        **special_tokens,
    )


@dataclass(frozen=True)
class LoadedEncoder:
    """An encoder with a new head, and what `TextEncoder` needs to build it again."""

    model: Any
    config: dict[str, Any]
    checkpoint_names: dict[str, list[str]]
    trained: list[str]
    """The beginnings of the names of the parameters in the last blocks, and after them."""

    head: str
    """The name of the linear layer that gives the outputs."""

    tokenizer: bytes
    special_tokens: dict[str, str]
    longest: int
    """The most tokens that the encoder can read."""

    length: int
    """The most tokens that the project reads."""

    cut_texts: int
    unknown_share: float
    """The share of the texts' tokens that are not in the vocabulary."""

    @property
    def trained_bytes(self) -> int:
        return sum(each.nbytes for name, each in self.model.named_parameters() if name.startswith(tuple(self.trained)))

    def weights(self, features: int) -> bytes:
        """Return the safetensors file for a project whose table has so many features besides its texts."""
        tensors = {f"network.{name}": each.contiguous().clone() for name, each in self.model.state_dict().items()}
        tensors["tokenizer"] = torch.frombuffer(bytearray(self.tokenizer), dtype=torch.uint8)
        if features:
            tensors["others"] = torch.zeros(features, self.model.config.num_labels)
        return safetensors.torch.save(tensors)


def load_encoder(source: str, outputs: int, texts: Sequence[str]) -> LoadedEncoder:
    """Load an encoder from a name on Hugging Face or from a folder. Only the counts of the result depend on `texts`.

    Raises OSError and ValueError, and whatever the libraries raise for other files.
    """
    transformers.logging.set_verbosity_error()  # It would warn that the head is new.
    transformers.logging.disable_progress_bar()
    model, loading = transformers.AutoModelForSequenceClassification.from_pretrained(
        source, num_labels=outputs, ignore_mismatched_sizes=True, output_loading_info=True, trust_remote_code=False
    )
    model.float().eval()
    tokenizer = transformers.AutoTokenizer.from_pretrained(source, trust_remote_code=False)
    if not tokenizer.is_fast or len(tokenizer) <= len(tokenizer.all_special_ids):
        raise ValueError("it has no tokenizer that can be saved as tokenizer.json")
    if tokenizer.pad_token is None or model.config.pad_token_id is None or model.config.is_encoder_decoder:
        raise ValueError("it is a model that generates text, or has no padding token")

    parameters = {name for name, _ in model.named_parameters()}
    last_block, head = last_layers(model, pretrained=parameters - set(loading["missing_keys"]), used=parameters)
    if lacking := [name for name in loading["missing_keys"] if not name.startswith(tuple(head))]:
        raise ValueError(f"it has no weights for {min(lacking)}")
    _reset_head(model, head)
    stack, _, last = last_block[0].removesuffix(".").rpartition(".")
    blocks = [f"{stack}.{index}." for index in range(max(0, int(last) - 1), int(last) + 1)]

    backend = tokenizer.backend_tokenizer
    backend.no_truncation()
    backend.no_padding()
    # RoBERTa's first two positions are reserved, which a tokenizer without a stated length does not show.
    positions = getattr(model.config, "max_position_embeddings", _USUAL_TOKENS)
    longest = tokenizer.model_max_length if tokenizer.model_max_length <= positions else positions - 2
    length = min(longest, _USUAL_TOKENS)
    cut_texts = tokens = unknown = 0
    for start in range(0, len(texts), _TEXTS_AT_ONCE):
        for encoding in backend.encode_batch(texts[start : start + _TEXTS_AT_ONCE]):
            cut_texts += len(encoding) > length
            tokens += len(encoding)
            unknown += encoding.ids.count(tokenizer.unk_token_id)

    return LoadedEncoder(
        model=model,
        config={name: value for name, value in architecture_of(model).items() if name != "problem_type"},
        checkpoint_names=checkpoint_names(model),
        trained=[*blocks, *head],
        head=min(output_parameters(model)).rpartition(".")[0],
        tokenizer=lzma.compress(backend.to_str().encode()),
        special_tokens={name: token for name, token in tokenizer.special_tokens_map.items() if isinstance(token, str)},
        longest=longest,
        length=length,
        cut_texts=cut_texts,
        unknown_share=unknown / max(1, tokens),
    )


def _reset_head(model: nn.Module, head: Sequence[str]) -> None:
    """Let the head's hidden layer pass the encoder's output on, and begin its last layer at zero.

    The hidden layer is random, or was trained for another task. Either would hide what the encoder knows.
    """
    for path, layer in model.named_modules():
        if isinstance(layer, nn.Linear) and f"{path}.".startswith(tuple(head)):
            nn.init.eye_(layer.weight)
            if layer.bias is not None:
                nn.init.zeros_(layer.bias)
    for name in output_parameters(model):
        nn.init.zeros_(model.get_parameter(name))
