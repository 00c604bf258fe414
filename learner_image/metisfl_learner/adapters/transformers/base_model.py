"""A pretrained language model that each machine loads itself, and that a checksum of its files identifies."""

import hashlib
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Literal

import torch
import transformers

from metisfl_learner.conversations.base_files import FILES, WEIGHTS, download, first_line
from metisfl_learner.learner import ParameterError

PLAIN_TEMPLATE = (
    "{{ bos_token or '' }}"
    "{% for message in messages %}"
    "{{ message.role | capitalize }}:\n{{ message.content }}{{ eos_token if message.role == 'assistant' else '\\n' }}"
    "{% endfor %}"
    "{{ 'Assistant:\\n' if add_generation_prompt else '' }}"
)
"""The chat template for a model without one. It adds no tokens, because the base could not learn their embeddings.
It must never change, because stored adapters have been trained with it."""


@dataclass(frozen=True)
class BaseModel:
    """The files of a causal language model. Its methods raise OSError and ValueError."""

    name: str
    """The name on Hugging Face, or the folder."""

    revision: str | None
    """The commit on Hugging Face. A folder has none."""

    folder: Path
    checksum: str

    @classmethod
    def fetch(cls, name: str, revision: str | None = None) -> BaseModel:
        """Find the model in a folder, or else download it to the cache of Hugging Face."""
        if Path(name).is_dir():
            folder, revision = Path(name).resolve(), None
            name = str(folder)
        elif name.startswith(("/", ".")):
            raise ValueError("there is no such folder")
        else:
            folder = download(name, revision)
            revision = folder.name
        if not any(folder.glob(WEIGHTS)):
            raise ValueError("it has no model.safetensors")
        return cls(name, revision, folder, _checksum(folder))

    @classmethod
    def of_parameters(cls, parameters: Mapping[str, str]) -> BaseModel:
        """Fetch the model that `base`, `revision` and `checksum` describe. Raises ParameterError for any other."""
        name, expected = parameters["base"], parameters["checksum"]
        advice = "Set the parameter base to the name of the project's model, or to a folder with a copy of its files"
        try:
            base = cls.fetch(name, parameters.get("revision"))
        except Exception as error:  # The hub's client has many types of errors.
            raise ParameterError(f"the base model {name} cannot be loaded: {first_line(error)}. {advice}") from error
        if base.checksum != expected:
            raise ParameterError(
                f"{name} is another base model than the project's: its files have the checksum {base.checksum}, and "
                f"not {expected}. {advice}"
            )
        return base

    def context_length(self) -> int | None:
        """Return the most tokens that the model reads, if it states that."""
        config = transformers.AutoConfig.from_pretrained(self.folder, trust_remote_code=False)
        # Transformers also loads an encoder such as RoBERTa as a causal model, which then sees the tokens to predict.
        is_encoder = type(config) in transformers.MODEL_FOR_MASKED_LM_MAPPING and not getattr(
            config, "is_decoder", False
        )
        if type(config) not in transformers.MODEL_FOR_CAUSAL_LM_MAPPING or config.is_encoder_decoder or is_encoder:
            raise ValueError("it is not a causal language model")
        return getattr(config.get_text_config(), "max_position_embeddings", None)

    def tokenizer(self) -> Any:
        """Return the tokenizer, with the model's own chat template, or else with `PLAIN_TEMPLATE`."""
        tokenizer = transformers.AutoTokenizer.from_pretrained(self.folder, trust_remote_code=False)
        if not tokenizer.chat_template:
            if not tokenizer.eos_token:
                raise ValueError("it has neither a chat template nor a token that could end an answer")
            tokenizer.chat_template = PLAIN_TEMPLATE
        return tokenizer

    def load(self, dtype: torch.dtype | Literal["auto"]) -> Any:
        """Return the model on the CPU. With "auto", it has the type of its files."""
        model, loading = transformers.AutoModelForCausalLM.from_pretrained(
            self.folder,
            dtype=dtype,
            use_safetensors=True,
            trust_remote_code=False,
            output_loading_info=True,
        )
        if loading["missing_keys"]:  # Each site would draw other values for them.
            raise ValueError(f"{self.name} has no weights for {min(loading['missing_keys'])}")
        return model


def _checksum(folder: Path) -> str:
    """Return the SHA-256 of what `sha256sum` prints for the model's files, in the order of their names."""
    lines = []
    for name in sorted(file.name for pattern in FILES for file in folder.glob(pattern)):
        with (folder / name).open("rb") as content:
            lines.append(f"{hashlib.file_digest(content, 'sha256').hexdigest()}  {name}\n")
    return f"sha256:{hashlib.sha256(''.join(lines).encode()).hexdigest()}"
