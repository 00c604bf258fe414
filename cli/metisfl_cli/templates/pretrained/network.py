"""The architecture of the pretrained network. Its weights are in pretrained.safetensors, so nothing is downloaded."""

import zlib

import transformers
from PIL import Image
from torch import nn

from metisfl_learner.adapters.torch import standardised

# The network was pretrained on images that were resized with this filter, and had these channels of RGB and this scale.
RESAMPLING = Image.Resampling.BICUBIC
CHANNELS = []
MEAN = []
STD = []

# The features are the inputs of these layers, which `head` replaces.
OUTPUT_LAYERS = []

# The checksum of the tensors' names in pretrained.safetensors.
NAMES_CHECKSUM = 0

CONFIG = {}


class Network(nn.Module):
    """Maps images of shape (n, 3, height, width) to logits of shape (n, classes)."""

    def __init__(self, classes):
        super().__init__()
        config = transformers.AutoConfig.for_model(**CONFIG, num_labels=classes)
        self.network = transformers.AutoModelForImageClassification(config).float()
        self.network.checkpoint_names = CHECKPOINT_NAMES
        for name in OUTPUT_LAYERS:
            self.network.get_submodule(name).register_forward_hook(lambda layer, inputs, outputs: inputs[0])
        self.head = nn.Linear(self.network.get_submodule(OUTPUT_LAYERS[0]).in_features, classes)

    def features(self, images):
        return standardised(self.network(pixel_values=images).logits)

    def from_features(self, features):
        return self.head(features)

    def forward(self, images):
        return self.from_features(self.features(images))

    def train(self, mode=True):
        """BatchNorm keeps its pretrained statistics, which are more reliable than those of a site's small batches."""
        super().train(mode)
        for layer in self.modules():
            if isinstance(layer, nn.BatchNorm1d | nn.BatchNorm2d):
                layer.eval()
        return self

    def check_release(self):
        """In training, all sites need the same names for the tensors. Releases of Transformers change some of them."""
        is_other_release = transformers.__version__ != CONFIG["transformers_version"]
        if is_other_release and zlib.crc32(" ".join(sorted(self.state_dict())).encode()) != NAMES_CHECKSUM:
            raise RuntimeError(
                f"Transformers {transformers.__version__} has other names for the network's tensors; "
                "run `pip install 'transformers==RELEASE'`"
            )


# The names that checkpoints of Transformers have for the network's tensors, where they differ. Every release can
# convert these, so predictions still work after a later one has renamed the tensors.
CHECKPOINT_NAMES = {}
