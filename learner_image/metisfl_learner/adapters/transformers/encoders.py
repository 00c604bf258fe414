"""A pretrained text encoder whose tokenizer is one of its tensors, for the projects of `metisfl new --pretrained`.

As a frozen tensor, the tokenizer reaches each site through the controller, and is in every file of the model. So
neither training nor prediction needs a download, and a model cannot be used with another tokenizer by mistake.
"""

import json
import lzma
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import lru_cache
from pathlib import Path
from typing import Any

import safetensors.torch
import tokenizers
import torch
import transformers
from torch import Tensor, nn

from metisfl.exits import ConfidentialError
from metisfl_learner.adapters.torch.heads import standardised
from metisfl_learner.adapters.torch.renamed_tensors import checkpoint_names
from metisfl_learner.adapters.transformers.mean_pooling import as_classifier
from metisfl_learner.adapters.transformers.pretrained import architecture_of, last_layers, used_parameters

_USUAL_TOKENS = 256
_TEXTS_AT_ONCE = 1000
_COMMON_TOKENS = 5000
"""Vocabularies begin with their most frequent tokens."""


class TextEncoder(nn.Module):
    """The base class of a project's network. `network` is the classifier of Transformers that `config` describes.

    It has an output for each of `classes`, or a single one. `tokenizer_bytes` is the length of the tensor `tokenizer`.
    """

    is_plain_classifier = False
    """Whether the model predicts classes from texts alone. An export is then a folder for Transformers."""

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

    def plain_classifier(self) -> Any:
        """Return the whole model as a classifier of Transformers, or None if it is none."""
        return self.network if self.is_plain_classifier else None

    def save_tokenizer(self, folder: Path) -> None:
        """Save the tokenizer for Transformers, as a class that all releases know. Release 5 would name a new one."""
        self.full_tokenizer().save_pretrained(str(folder))
        file = folder / "tokenizer_config.json"
        settings = json.loads(file.read_bytes()) | {"tokenizer_class": "PreTrainedTokenizerFast"}
        file.write_text(json.dumps(settings, indent=2), encoding="utf-8")

    def full_tokenizer(self) -> Any:
        """Return the tokenizer as an object of Transformers, which cuts texts as in training."""
        packed = self.tokenizer.cpu().numpy().tobytes()
        return _unpacked(packed, self._max_tokens, **self._special_tokens)


class MeanEncoder(TextEncoder):
    """A `TextEncoder` with a linear `head` for the mean of its outputs, and for `others` further inputs.

    Only the base model of `network` is used. Its own head reads the first token, which is much less accurate.
    """

    def __init__(self, config: Mapping[str, Any], classes: Sequence[str], *tokenizer: Any, others: int) -> None:
        super().__init__(config, classes, *tokenizer)
        self.network.requires_grad_(False)
        width = self.network.config.hidden_size
        self.centre = nn.Parameter(torch.zeros(width), requires_grad=False)
        """What the outputs for all texts have in common. With some encoders, it would hide their differences."""
        self.head = nn.Linear(width + others, len(classes) or 1)

    def embed(self, input_ids: Tensor, attention_mask: Tensor) -> Tensor:
        """Return the features of each text, with the shape (texts, width)."""
        return standardised(_mean_output(self.network, input_ids, attention_mask) - self.centre)

    def plain_classifier(self) -> Any:
        return as_classifier(self) if self.is_plain_classifier else None


def _mean_output(model: Any, input_ids: Tensor, attention_mask: Tensor) -> Tensor:
    tokens: Tensor = model.base_model(input_ids=input_ids, attention_mask=attention_mask).last_hidden_state
    return (tokens * attention_mask[..., None]).sum(dim=1) / attention_mask.sum(dim=1, keepdim=True).clamp(min=1)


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
    """An encoder with a new head, and what `MeanEncoder` needs to build it again."""

    model: Any
    config: dict[str, Any]
    checkpoint_names: dict[str, list[str]]
    trained: list[str]
    """The beginnings of the names of the base model's parameters in the last blocks, and after them."""

    centre: Tensor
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
        parameters = self.model.base_model.named_parameters()
        return sum(each.nbytes for name, each in parameters if name.startswith(tuple(self.trained)))

    def weights(self, features: int) -> bytes:
        """Return the safetensors file for a project whose table has so many features besides its texts."""
        tensors = {f"network.{name}": each.contiguous().clone() for name, each in self.model.state_dict().items()}
        tensors["tokenizer"] = torch.frombuffer(bytearray(self.tokenizer), dtype=torch.uint8)
        outputs = self.model.config.num_labels
        head = {"head.weight": torch.zeros(outputs, len(self.centre) + features), "head.bias": torch.zeros(outputs)}
        return safetensors.torch.save({**tensors, "centre": self.centre, **head})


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

    # RoBERTa's first two positions are reserved, which a tokenizer without a stated length does not show.
    positions = getattr(model.config, "max_position_embeddings", _USUAL_TOKENS)
    longest = tokenizer.model_max_length if tokenizer.model_max_length <= positions else positions - 2
    length = min(longest, _USUAL_TOKENS)

    # Random tokens show what all texts have in common. The sites' own texts must not shape the project's files.
    random = torch.Generator().manual_seed(0)
    texts_of_tokens = tokenizer.batch_decode(
        torch.randint(min(len(tokenizer), _COMMON_TOKENS), (32, 12), generator=random), skip_special_tokens=True
    )
    batch = tokenizer(texts_of_tokens, padding=True, truncation=True, max_length=length, return_tensors="pt")
    centre = _mean_output(model, batch["input_ids"], batch["attention_mask"]).mean(dim=0)

    used = used_parameters(model.base_model, centre)
    if lacking := used & {name.removeprefix(f"{model.base_model_prefix}.") for name in loading["missing_keys"]}:
        raise ValueError(f"it has no weights for {min(lacking)}")
    last_block, later_layers = last_layers(model.base_model, pretrained=used, used=used)
    stack, _, last = last_block[0].removesuffix(".").rpartition(".")
    blocks = [f"{stack}.{index}." for index in range(max(0, int(last) - 1), int(last) + 1)]

    backend = tokenizer.backend_tokenizer
    backend.no_truncation()
    backend.no_padding()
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
        trained=[*blocks, *later_layers],
        centre=centre.detach(),
        tokenizer=lzma.compress(backend.to_str().encode()),
        special_tokens={name: token for name, token in tokenizer.special_tokens_map.items() if isinstance(token, str)},
        longest=longest,
        length=length,
        cut_texts=cut_texts,
        unknown_share=unknown / max(1, tokens),
    )
