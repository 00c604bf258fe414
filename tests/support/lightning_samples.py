"""Lightning's own training, as an oracle."""

import warnings

import lightning
import torch
from lightning.pytorch.plugins import MixedPrecision

from tests.support.torch_samples import arrays


def fit(module, *data, **options):
    """The module's weights after one call of Trainer.fit."""
    quiet = dict.fromkeys(("logger", "enable_checkpointing", "enable_progress_bar", "enable_model_summary"), False)
    with warnings.catch_warnings(action="ignore"):
        lightning.Trainer(accelerator="cpu", num_sanity_val_steps=0, **quiet, **options).fit(module, *data)
    return arrays(module)


def float16(scale):
    """The plug-in of precision="16-mixed" on a GPU. On a CPU, that option would mean bfloat16."""
    return MixedPrecision("16-mixed", "cpu", torch.amp.GradScaler("cpu", init_scale=scale))
