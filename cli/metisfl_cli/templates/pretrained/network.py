"""The architecture of the pretrained network. Its weights are in pretrained.safetensors, so nothing is downloaded."""

from torch import nn
from transformers import AutoConfig, AutoModelForImageClassification

# The network was pretrained on images whose channels were scaled with these values.
MEAN = []
STD = []

CONFIG = {}


class Network(nn.Module):
    """Maps images of shape (n, 3, height, width) to logits of shape (n, classes)."""

    def __init__(self, classes):
        super().__init__()
        config = AutoConfig.for_model(**CONFIG, num_labels=classes)
        self.network = AutoModelForImageClassification.from_config(config)

    def forward(self, images):
        return self.network(pixel_values=images).logits

    def train(self, mode=True):
        """BatchNorm keeps its pretrained statistics, which are more reliable than those of a site's small batches."""
        super().train(mode)
        for layer in self.modules():
            if isinstance(layer, nn.BatchNorm2d):
                layer.eval()
        return self
