"""A pretrained encoder. Its weights and its tokenizer are in pretrained.safetensors, so nothing is downloaded."""

import torch

from metisfl_learner.adapters.transformers.encoders import MeanEncoder

# Longer texts are cut. The time of a round grows with the number of tokens.
MAX_TOKENS = 0

# After the head, the parameters whose names begin like this are trained too, unless table.text.frozenEncoder is set.
# The others are frozen, and are sent to each site only once.
FINE_TUNED = []


class Network(MeanEncoder):
    """Returns the logits of the classes, or a number in the unit of the target.

    `table` is a site's table, or the trained model in `create_predictor`.
    """

    def __init__(self, table):
        # pretrained.safetensors has the head, so run `metisfl new` again if the columns or the classes change.
        super().__init__(CONFIG, table.classes, TOKENIZER_BYTES, SPECIAL_TOKENS, MAX_TOKENS, others=len(table.features))
        self.network.checkpoint_names = CHECKPOINT_NAMES
        for name, parameter in self.network.base_model.named_parameters():
            parameter.requires_grad = name.startswith(tuple(FINE_TUNED)) and not table.frozen_encoder
        self.target_scale = None if table.classes else table.target_scale
        self.is_plain_classifier = bool(table.classes and not table.features)

    def batch_of(self, rows):
        """Return the arguments of `forward` for some rows."""
        others = torch.stack([torch.tensor(row.features) for row in rows])
        return {"others": others, **self.tokenize([row.text for row in rows])}

    def features(self, others, input_ids, attention_mask):
        # asinh limits the effect of outliers, and the factor sets how fast the other columns' weights learn.
        return torch.cat([self.embed(input_ids, attention_mask), 8 * torch.asinh(others / 2)], dim=1)

    def from_features(self, features):
        if self.target_scale is None:
            return self.head(features)
        mean, deviation = self.target_scale
        return mean + deviation * self.head(features).squeeze(1)

    def forward(self, others, input_ids, attention_mask):
        return self.from_features(self.features(others, input_ids, attention_mask))


TOKENIZER_BYTES = 0
SPECIAL_TOKENS = {}

CONFIG = {}

# The names that checkpoints of Transformers have for the network's tensors, where they differ. Every release can
# convert these, so predictions still work after a later one has renamed the tensors.
CHECKPOINT_NAMES = {}
