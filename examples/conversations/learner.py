"""Fine-tunes a language model with LoRA on the answers in a site's conversations."""

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import torch
from peft import LoraConfig, get_peft_model
from transformers import AutoModelForCausalLM, AutoTokenizer

from metisfl_learner import LearnerContext
from metisfl_learner.adapters.transformers import TransformersLearner

IGNORED = -100
"""The label of a token that does not count in the loss."""


class ChatLearner(TransformersLearner):
    def __init__(self, context: LearnerContext) -> None:
        name = context.parameters["model"]
        tokenizer = AutoTokenizer.from_pretrained(name)
        lines = Path(context.parameters["data"]).read_text(encoding="utf-8-sig").split("\n")
        conversations = [json.loads(line)["messages"] for line in lines if line.strip()]

        # Whole conversations are held out, because a later example contains the earlier answers.
        data: dict[str, list[Any]] = {"train": [], "test": []}
        for number, messages in enumerate(conversations):
            data["train" if number % 10 else "test"] += examples_of(messages, tokenizer)

        torch.manual_seed(context.seed or 0)  # The adapters start with the same values at all sites.
        model = AutoModelForCausalLM.from_pretrained(name).float()
        adapters = LoraConfig(task_type="CAUSAL_LM", r=8, lora_alpha=16, target_modules="all-linear")
        super().__init__(context, get_peft_model(model, adapters), data, tokenizer=tokenizer, micro_batch_size=4)


def examples_of(messages: list[dict[str, str]], tokenizer: Any) -> Iterator[dict[str, list[int]]]:
    """Yield an example for each answer. The messages before it are its prompt, on which the model is not trained."""
    for turn, message in enumerate(messages):
        if message["role"] == "assistant" and turn > 0:  # An opening greeting answers nothing.
            before = tokenizer.apply_chat_template(messages[:turn], add_generation_prompt=True, tokenize=False)
            whole = tokenizer.apply_chat_template(messages[: turn + 1], tokenize=False)
            if not whole.startswith(before):
                raise ValueError("this model's chat template rewrites the prompt, so the answer cannot be found")
            prompt, answer = tokenizer([before, whole[len(before) :]], add_special_tokens=False)["input_ids"]
            yield {"input_ids": prompt + answer, "labels": [IGNORED] * len(prompt) + answer}
