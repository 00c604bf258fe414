"""A learner that fine-tunes a language model on a file of conversations."""

import warnings
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any, Literal

import peft
import torch

from metisfl.user_code.signatures import signature_of
from metisfl.wire.input_names import InputNames
from metisfl.wire.model_files import check_input_names
from metisfl_learner.adapters.torch.names import adapter_settings
from metisfl_learner.adapters.torch.tensors.parameter_names import parameters_in_state
from metisfl_learner.adapters.torch.tensors.sending import Send, TensorRoles
from metisfl_learner.adapters.torch.tensors.weights import tensor_of
from metisfl_learner.adapters.transformers.base_model import BaseModel
from metisfl_learner.adapters.transformers.generation import Generator
from metisfl_learner.adapters.transformers.learner import TransformersLearner
from metisfl_learner.context.devices import automatic_device
from metisfl_learner.conversations.split import split_conversations
from metisfl_learner.conversations.tokens import IGNORED, ChatEncoder
from metisfl_learner.learner import LearnerContext, ParameterError
from metisfl_learner.members import declare
from metisfl_learner.prediction import Predictor, TrainedModel

_BASE_MODEL = "base model"
"""The kind of input names that has the checksum of the base."""

_TOKENS_AT_ONCE = 2048
"""The most tokens in one forward pass by default. Short conversations are much faster in one pass than in several."""


class ChatLearner(TransformersLearner):
    """This learner trains a LoRA adapter on the answers in a file of conversations. `metisfl new` writes its project,
    and docs/learners/language-models.md lists its parameters.

    Only the adapter is sent and stored. Each learner loads the base model itself, and refuses one with another
    checksum. On a GPU, the base is in bfloat16, and activations are computed again instead of being kept.

    `options` are further arguments of TransformersLearner. Gradients are clipped at a norm of 1 by default. Raises
    ValueError if a parameter, the base model or the file cannot be used.
    """

    def __init__(self, context: LearnerContext, **options: Any) -> None:
        parameters = context.parameters
        base = BaseModel.of_parameters(parameters)
        encoder = _encoder(base, parameters)
        train, test = split_conversations(context, Path(parameters["data"]), encoder, parameters.get("person"))

        has_bfloat16 = context.device.startswith("cuda") and torch.cuda.is_bf16_supported(including_emulation=False)
        model = self._adapted(base, parameters, torch.bfloat16 if has_bfloat16 else torch.float32)
        # Private training records the activations of a single forward pass.
        if context.device != "cpu" and not context.private_training:
            recompute_activations(model)
        # Private training needs shapes that do not depend on the labels, and PEFT lengthens those of learned prompts.
        can_skip = "logits_to_keep" in signature_of(model.get_base_model().forward).parameters
        self._skips_prompts = can_skip and not (context.private_training or model.active_peft_config.is_prompt_learning)
        micro_batch_size = max(1, _TOKENS_AT_ONCE // max(train.longest, test.longest))
        if "microBatchSize" in parameters:
            micro_batch_size = _positive(parameters, "microBatchSize")
        options = {"max_grad_norm": 1.0, "micro_batch_size": micro_batch_size, **options}
        data: dict[str, Any] = {"train": train, "test": test}
        super().__init__(context, model, data, tokenizer=encoder.tokenizer, **options)
        declare(self, "input_names", {_BASE_MODEL: [base.checksum]})

    @classmethod
    def adapter_config(cls, parameters: Mapping[str, str]) -> peft.PeftConfig:
        """Return the adapter's configuration. By default, it is LoRA for all linear layers, with the parameters `rank`
        and `alpha`. Override this method to train another adapter. It must not change the weights of the base."""
        rank, alpha = _positive(parameters, "rank"), _positive(parameters, "alpha")
        return peft.LoraConfig(task_type="CAUSAL_LM", r=rank, lora_alpha=alpha, target_modules="all-linear")

    @classmethod
    def create_predictor(cls, trained: TrainedModel) -> Predictor:
        """Put the trained adapter on the base that it was trained with. The parameter `maxNewTokens` limits the length
        of an answer."""
        parameters = {"maxNewTokens": "256", **trained.parameters}
        base = BaseModel.of_parameters(parameters)
        encoder = _encoder(base, parameters)
        # The GPU that a learner has named need not exist here. No type may round the base, which an export can contain.
        device = "cpu" if parameters.get("device") == "cpu" else automatic_device(0)
        model = cls._adapted(base, parameters, torch.float32 if device == "cpu" else "auto")
        check_input_names(trained.weights, InputNames.of({_BASE_MODEL: [base.checksum], **adapter_settings(model)}))
        adapter = {name for name, parameter in model.named_parameters() if parameter.requires_grad}
        if differing := adapter ^ trained.weights.keys():
            raise ValueError(f"adapter_config describes another adapter than the trained one; see '{min(differing)}'")
        model.load_state_dict({name: tensor_of(array) for name, array in trained.weights.items()}, strict=False)
        max_new_tokens = _positive(parameters, "maxNewTokens")
        return Generator(model.to(device).eval(), encoder, base.context_length(), max_new_tokens).predictor()

    @classmethod
    def _adapted(cls, base: BaseModel, parameters: Mapping[str, str], dtype: torch.dtype | Literal["auto"]) -> Any:
        """Return the base model with a new adapter."""
        with warnings.catch_warnings():
            # PEFT corrects this setting itself for the transposed layers of GPT-2.
            warnings.filterwarnings("ignore", "fan_in_fan_out")
            model = peft.get_peft_model(base.load(dtype), cls.adapter_config(parameters), revision=base.revision)
        model.active_peft_config.base_model_name_or_path = base.name  # An export must not name this machine's cache.
        return model

    def _tensor_roles(self, send: Send, *, earlier_layout: bool) -> TensorRoles:
        """Leave the base out of the federation's model, together with its buffers, whose type depends on the device."""
        roles = super()._tensor_roles(send, earlier_layout=earlier_layout)
        trained = {name for name, parameter in parameters_in_state(self.model).items() if parameter.requires_grad}
        sent = tuple(name for name in roles.sent if name in trained)
        ties = {name: first for name, first in roles.ties.items() if name in sent}
        return replace(roles, sent=sent, frozen=(), ties=ties, not_trainable=())

    def outputs_and_targets(self, batch: Any) -> tuple[Any, Any]:
        arguments = {**batch, "use_cache": False}  # Only generation needs the cache.
        if self._skips_prompts:
            # Logits take much time and memory, and no loss needs those of the prompts.
            first_answer = int((batch["labels"] != IGNORED).any(dim=0).int().argmax())
            labels = batch["labels"][:, max(0, first_answer - 1) :]
            arguments |= {"labels": labels, "logits_to_keep": labels.shape[1]}
        return self.model(**arguments), arguments["labels"]


def recompute_activations(model: Any) -> None:
    """Turn on gradient checkpointing, if the model supports it."""
    if model.supports_gradient_checkpointing:
        # Transformers has renamed the method during release 5.
        enable = getattr(model, "activation_checkpointing_enable", None) or model.gradient_checkpointing_enable
        enable({"use_reentrant": False})


def _encoder(base: BaseModel, parameters: Mapping[str, str]) -> ChatEncoder:
    max_length = _positive(parameters, "maxLength")
    if (limit := base.context_length()) and max_length > limit:
        raise ParameterError(f"parameter maxLength is {max_length}, and {base.name} reads at most {limit} tokens")
    return ChatEncoder(base.tokenizer(), max_length)


def _positive(parameters: Mapping[str, str], name: str) -> int:
    text = parameters[name].strip()
    if not text.isdecimal() or int(text) < 1:
        raise ParameterError(f"parameter {name} is '{text}'; it must be a whole number of at least 1")
    return int(text)
