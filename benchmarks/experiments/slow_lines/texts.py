"""Full fine-tuning of Pythia-14M at three sites: one has licences, one Python's reference, and one Python source code.

The texts are those of the installed Debian and Python. To save time, the model only keeps the embeddings and outputs of
the tokens that occur in them. Parameters: `data`, the folder that `prepare` has filled, and `seed`, for the order of
the examples.

The texts have 3,516 different tokens. A round has three steps of AdamW on 128 tokens. The loss is that of 1,536
held-out tokens.
"""

from __future__ import annotations

import argparse
from pathlib import Path
from pydoc_data.topics import topics

import torch
from transformers import AutoModelForCausalLM, AutoTokenizer

from metisfl_learner import LearnerContext
from metisfl_learner.adapters.transformers import TransformersLearner

MODEL = "EleutherAI/pythia-14m"
LICENCES = ("Apache-2.0", "Artistic", "CC0-1.0", "GFDL-1.3", "GPL-3", "LGPL-2.1", "MPL-2.0")
TOKENS = 64
EXAMPLES = 160
HELD_OUT = 8


class Site(TransformersLearner):
    def __init__(self, context: LearnerContext) -> None:
        folder = Path(context.parameters["data"])
        rows = torch.load(folder / "tokens.pt")[context.partition.index]
        order = torch.randperm(EXAMPLES - HELD_OUT, generator=torch.Generator().manual_seed(context.integer("seed", 0)))
        examples = {"train": _as_examples(rows[order]), "test": _as_examples(rows[-HELD_OUT:])}
        super().__init__(context, AutoModelForCausalLM.from_pretrained(folder), examples)


def _as_examples(rows: torch.Tensor) -> list[dict[str, torch.Tensor]]:
    return [{"input_ids": row, "labels": row} for row in rows]


def prepare(folder: Path) -> None:
    """Download the model, and save it with the tokens of shape (sites, EXAMPLES, TOKENS)."""
    texts = [
        "\n".join(Path("/usr/share/common-licenses", name).read_text() for name in LICENCES),
        "\n".join(topics.values()),
        Path(argparse.__file__).read_text(),
    ]
    encoded = AutoTokenizer.from_pretrained(MODEL)(texts)["input_ids"]
    kept, tokens = torch.tensor([ids[: EXAMPLES * TOKENS] for ids in encoded]).unique(return_inverse=True)
    model = AutoModelForCausalLM.from_pretrained(MODEL, dtype=torch.float32)
    for layer in (model.get_input_embeddings(), model.get_output_embeddings()):
        layer.weight = torch.nn.Parameter(layer.weight.detach()[kept])
    model.config.vocab_size = len(kept)
    model.save_pretrained(folder)
    torch.save(tokens.view(len(texts), EXAMPLES, TOKENS), folder / "tokens.pt")
    print(f"{MODEL} with {len(kept)} tokens: {model.num_parameters()} parameters", flush=True)
