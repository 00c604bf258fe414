"""A pretrained encoder. Its weights and its tokenizer are in pretrained.safetensors, so nothing is downloaded."""

import torch
from torch import nn

from metisfl_learner.adapters.transformers.encoders import TextEncoder

# Longer texts are cut. The time of a round grows with the number of tokens.
MAX_TOKENS = 0

# The parameters whose names begin like this are trained. The others are frozen, and are sent to each site only once.
TRAINED = []

# With table.text.frozenEncoder, only this layer is trained, on the mean of the encoder's outputs.
HEAD = ""


class Network(TextEncoder):
    """Returns the logits of the classes, or a number in the unit of the target.

    `table` is a site's table, or the trained model in `create_predictor`.
    """

    is_pretrained = True
    # The optimiser is plain SGD. With Adam, sites with different classes would pull the encoder apart.
    training_options = {"send": "trainable", "max_grad_norm": 1.0, "micro_batch_size": 32}

    def __init__(self, table):
        super().__init__(CONFIG, table.classes, TOKENIZER_BYTES, SPECIAL_TOKENS, MAX_TOKENS)
        self.network.checkpoint_names = CHECKPOINT_NAMES
        self.is_frozen = table.frozen_encoder
        for name, parameter in self.network.named_parameters():
            parameter.requires_grad = name.startswith(f"{HEAD}." if self.is_frozen else tuple(TRAINED))
        # A head on frozen features learns that much faster. A regression would oscillate with more.
        self.gain = 14 if table.classes else 4
        self.target_scale = None if table.classes else table.target_scale
        # pretrained.safetensors has these weights, so run `metisfl new` again if the columns or the classes change.
        if table.features:
            self.others = nn.Parameter(torch.zeros(len(table.features), len(table.classes) or 1))
        self.is_plain_classifier = bool(table.classes and not table.features and not self.is_frozen)

    def batch_of(self, rows):
        """Return the arguments of `forward` for some rows."""
        features = torch.stack([torch.tensor(row.features) for row in rows])
        return {"features": features, **self.tokenize([row.text for row in rows])}

    def forward(self, features, input_ids, attention_mask):
        if self.is_frozen:
            outputs = self.network.get_submodule(HEAD)(self.gain * self.embed(input_ids, attention_mask))
        else:
            outputs = self.network(input_ids=input_ids, attention_mask=attention_mask).logits
        if features.shape[1]:
            outputs = outputs + 2 * torch.asinh(features / 2) @ self.others  # This limits the effect of outliers.
        if self.target_scale is None:
            return outputs
        mean, deviation = self.target_scale
        return mean + deviation * outputs.squeeze(1)


TOKENIZER_BYTES = 0
SPECIAL_TOKENS = {}

CONFIG = {}

# The names that checkpoints of Transformers have for the network's tensors, where they differ. Every release can
# convert these, so predictions still work after a later one has renamed the tensors.
CHECKPOINT_NAMES = {}
