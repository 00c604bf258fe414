"""Fine-tunes a pretrained transformer with LoRA: which package of Python does a docstring come from?"""

import ast
import re
import sysconfig
from pathlib import Path
from typing import Any

import torch
from peft import LoraConfig, get_peft_model
from transformers import AutoModelForSequenceClassification, AutoTokenizer

from metisfl_learner import LearnerContext
from metisfl_learner.adapters.transformers import TransformersLearner
from metisfl_learner.partitioning import dirichlet, held_out_split

PACKAGES = ("asyncio", "email", "logging", "unittest")


class DocstringLearner(TransformersLearner):
    def __init__(self, context: LearnerContext) -> None:
        name = context.parameters["model"]
        seed = context.integer("seed", 0)
        partition = context.partition
        train, test = load_examples(name, seed)
        labels = [example["labels"] for example in train]
        mine = dirichlet(labels, partition.index, partition.count, alpha=1.0, seed=seed)
        data = {"train": [train[i] for i in mine], "test": test[partition.index :: partition.count]}
        super().__init__(context, build_model(name, seed if context.seed is None else context.seed), data)


def build_model(name: str, seed: int) -> Any:
    """The model with adapters. `name`: on huggingface.co, or a folder."""
    torch.manual_seed(seed)  # The new output layer starts with the same values at all learners.
    model = AutoModelForSequenceClassification.from_pretrained(
        name, num_labels=len(PACKAGES), ignore_mismatched_sizes=True
    )
    return get_peft_model(model, LoraConfig(task_type="SEQ_CLS", r=8, lora_alpha=16, target_modules="all-linear"))


def load_examples(name: str, seed: int) -> tuple[list[Any], list[Any]]:
    """Docstrings as tokens, with the index of their package: for training, and held out."""
    texts = [(text, label) for label, package in enumerate(PACKAGES) for text in docstrings(package)]
    tokens = AutoTokenizer.from_pretrained(name)([text for text, _ in texts], truncation=True, max_length=32)
    examples = [{"input_ids": ids, "labels": label} for ids, (_, label) in zip(tokens["input_ids"], texts, strict=True)]
    split = held_out_split([label for _, label in texts], fraction=0.4, seed=seed)
    return [examples[i] for i in split.train], [examples[i] for i in split.test]


def docstrings(package: str) -> list[str]:
    """The first paragraphs of all docstrings in a package of the standard library, without the package's name."""
    found = []
    for file in sorted((Path(sysconfig.get_path("stdlib")) / package).rglob("*.py")):
        for node in ast.walk(ast.parse(file.read_bytes())):
            if isinstance(node, ast.Module | ast.ClassDef | ast.FunctionDef | ast.AsyncFunctionDef):
                paragraph = (ast.get_docstring(node) or "").partition("\n\n")[0]
                found.append(re.sub(package, "", paragraph, flags=re.IGNORECASE))
    return [text for text in dict.fromkeys(found) if len(text.split()) >= 5]
