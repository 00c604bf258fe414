"""Transformers: a pretrained model with LoRA.

Model and data are those of examples/fine-tuning. It needs the extra `transformers`, and downloads the model.
"""

from __future__ import annotations

import sys

import torch
from torch.utils.data import DataLoader
from transformers import AutoTokenizer, DataCollatorWithPadding

from benchmarks.experiments.runs import ROOT
from metisfl_learner import LearnerContext
from metisfl_learner.adapters.transformers import TransformersLearner

sys.path.append(str(ROOT / "examples" / "fine-tuning"))
from learner import build_model, load_examples

MODEL = "cross-encoder/ms-marco-TinyBERT-L2-v2"
RATE = 0.003
BATCH = 16
SPEC = {
    "training.learningRate": str(RATE),
    "training.batchSize": str(BATCH),
    "training.epochs": "1",
}


class Site(TransformersLearner):
    def __init__(self, context: LearnerContext) -> None:
        seed = context.integer("seed", 0)
        partition = context.partition
        training, test = (examples[partition.index :: partition.count] for examples in load_examples(MODEL, seed))
        super().__init__(context, build_model(MODEL, seed), {"train": training, "test": test})


def central(seed: int, epochs: int) -> float:
    training, test = load_examples(MODEL, seed)
    model = build_model(MODEL, seed)
    collate = DataCollatorWithPadding(AutoTokenizer.from_pretrained(MODEL))
    optimizer = torch.optim.AdamW(model.parameters(), RATE, weight_decay=0.0)
    model.train()
    for _ in range(epochs):
        for batch in DataLoader(training, BATCH, shuffle=True, collate_fn=collate):
            optimizer.zero_grad()
            model(**batch).loss.backward()
            optimizer.step()
    model.eval()
    batch = collate(test)
    with torch.no_grad():
        return float((model(**batch).logits.argmax(1) == batch["labels"]).float().mean())
