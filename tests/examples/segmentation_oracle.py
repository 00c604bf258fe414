"""Prints MONAI's Dice of the masks in a folder, after checking their geometry. Arguments: MASKS LABELS"""

import sys
from pathlib import Path

import nibabel
import numpy as np
import torch
from monai.metrics import DiceMetric

dice = DiceMetric(include_background=False, reduction="mean_batch", num_classes=3)
for file in Path(sys.argv[1]).iterdir():
    mask, label = nibabel.load(file), nibabel.load(Path(sys.argv[2], file.name))
    np.testing.assert_allclose(mask.affine, label.affine)
    dice(*(torch.tensor(volume.get_fdata())[None, None] for volume in (mask, label)))
print(dice.aggregate().mean().item())
