"""Tiny language models with random weights, and conversations for them."""

import json
from pathlib import Path

import tokenizers
import torch
import transformers

TEMPLATE = (
    "{% for m in messages %}<{{ m.role }}>"
    "{% if m.role == 'assistant' %}{% generation %}{{ m.content }}<end>{% endgeneration %}"
    "{% else %}{{ m.content }}<end>{% endif %}{% endfor %}{% if add_generation_prompt %}<assistant>{% endif %}"
)
"""It marks the answers, so that Transformers can say which tokens they have."""


def byte_tokenizer(template=TEMPLATE):
    alphabet = sorted(tokenizers.pre_tokenizers.ByteLevel.alphabet())
    backend = tokenizers.Tokenizer(tokenizers.models.BPE({letter: n for n, letter in enumerate(alphabet)}, []))
    backend.pre_tokenizer = tokenizers.pre_tokenizers.ByteLevel(add_prefix_space=False)
    backend.decoder = tokenizers.decoders.ByteLevel()
    backend.add_special_tokens(["<end>", "<user>", "<assistant>"])
    return transformers.PreTrainedTokenizerFast(tokenizer_object=backend, eos_token="<end>", chat_template=template)


def save_base(folder, family="llama", seed=0, template=TEMPLATE):
    size = {"hidden_size": 16, "num_hidden_layers": 1, "num_attention_heads": 2, "max_position_embeddings": 64}
    tokens = {"vocab_size": 259, "bos_token_id": 256, "eos_token_id": 256, "tie_word_embeddings": True}
    config = transformers.AutoConfig.for_model(family, **size, **tokens, intermediate_size=16, initializer_range=0.3)
    torch.manual_seed(seed)
    transformers.AutoModelForCausalLM.from_config(config).save_pretrained(folder)
    byte_tokenizer(template).save_pretrained(folder)
    return Path(folder)


def chat(*texts):
    return [{"role": ("user", "assistant")[turn % 2], "content": text} for turn, text in enumerate(texts)]


def save_chats(file, topic, count=40):
    """Write conversations whose answers differ in length, and return their messages."""
    chats = [chat(f"{topic} {n}?", "yes " * (1 + n % 4), *(["Sure?", "é"] if n % 3 else [])) for n in range(count)]
    Path(file).write_text("".join(json.dumps({"messages": messages}) + "\n" for messages in chats))
    return chats


@torch.no_grad()
def plain_loss(model, chats):
    """Return the loss of all answers' tokens, as Transformers alone finds and scores them."""
    options = {"return_dict": True, "return_assistant_tokens_mask": True, "return_tensors": "pt", "padding": True}
    tokenizer = byte_tokenizer()
    tokenizer.pad_token = "<end>"
    batch = tokenizer.apply_chat_template(chats, **options)
    labels = batch["input_ids"].masked_fill(batch.pop("assistant_masks") == 0, -100)
    return float(model.eval()(batch["input_ids"], attention_mask=batch["attention_mask"], labels=labels).loss)
