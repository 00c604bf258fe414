"""Trains a U-Net on random patches of NIfTI volumes, and evaluates it on whole volumes with a sliding window."""

import itertools
import zlib
from pathlib import Path

import nibabel
import numpy as np
import torch
from monai import transforms
from monai.data import CacheDataset
from monai.inferers import sliding_window_inference
from monai.losses import DiceCELoss
from monai.networks.nets import UNet
from torch.utils.data import DataLoader

from metisfl_learner.adapters.torch import TorchLearner

CHANNELS = 1
CLASSES = 3  # The background is class 0.
PATCH = (32, 32, 32)  # Each size must be a multiple of 4.
KEYS = ["image", "label"]


def build_model():
    return UNet(3, CHANNELS, CLASSES, channels=(16, 32, 64), strides=(2, 2), num_res_units=1, norm="batch")


def preparation(keys):
    """The steps that training and prediction share. If the voxels of your scans differ in size, add Spacingd."""
    return [
        transforms.LoadImaged(keys, ensure_channel_first=True),
        transforms.Orientationd(keys, "RAS", labels=None),
        transforms.NormalizeIntensityd("image", channel_wise=True),
    ]


def segment(model, images):
    """Returns the logits of whole volumes, with the shape (volumes, classes, x, y, z)."""
    return sliding_window_inference(images, PATCH, 4, model, mode="gaussian")


def find_volumes(folder):
    return sorted([*folder.glob("[!.]*.nii"), *folder.glob("[!.]*.nii.gz")])


def find_cases(folder):
    cases = [{"image": file, "label": folder / "labels" / file.name} for file in find_volumes(folder / "images")]
    if not cases:
        raise FileNotFoundError(f"{folder / 'images'} has no NIfTI files; run generate.py, or set the parameter data")
    for case in cases:
        if not case["label"].exists():
            raise FileNotFoundError(f"{case['label']} is missing; each image needs a label map with the same name")
        check_geometry(case)
    return cases


def check_geometry(case):
    """Each volume is turned by its own affine, so a label map with another one could be mirrored against its scan."""
    image, label = (nibabel.load(case[key]) for key in KEYS)  # This reads only the headers.
    if image.shape[:3] != label.shape[:3]:
        difference = f"the shape {label.shape[:3]}, but its scan has {image.shape[:3]}"
    elif largest_shift(image, label) > 0.1:  # Programs round affines differently.
        difference = f"the affine {label.affine.round(4).tolist()}, but its scan has {image.affine.round(4).tolist()}"
    else:
        return
    raise ValueError(f"{case['label']} has {difference}; save the label map with the voxels and the affine of its scan")


def largest_shift(image, label):
    """Returns how far the two affines place the same voxel apart, at most, in voxels of the image."""
    corners = np.array(list(itertools.product(*((0, size) for size in image.shape[:3]))))
    moved = nibabel.affines.apply_affine(np.linalg.inv(image.affine) @ label.affine, corners)
    return np.abs(moved - corners).max()


def is_held_out(case):
    """A file's name decides, so new cases move no others. If a person has several scans, use the person's id here."""
    return zlib.crc32(case["image"].name.encode()) % 5 == 0


def data_set(cases, cached, patch=None):
    """Returns whole volumes, or a random patch of each. The first `cached` volumes stay in memory."""
    steps = [*preparation(KEYS), transforms.EnsureTyped(KEYS, track_meta=False)]
    if patch:
        # Half of the patches have a structure at their centre, so that small ones in large volumes are seen.
        steps += [transforms.SpatialPadd(KEYS, patch), transforms.RandCropByPosNegLabeld(KEYS, "label", patch)]
        steps.append(transforms.EnsureTyped(KEYS, track_meta=False))
    return CacheDataset(cases, transforms.Compose(steps), cache_num=cached, progress=False)


class Segmenter(TorchLearner):
    def __init__(self, context):
        folder = Path(context.parameters["data"])
        cases = find_cases(folder)
        # Learners that are given the same folder divide it. A site with its own folder uses all of it.
        partition = context.partition_of(folder)
        train = [case for case in cases if not is_held_out(case)][partition.index :: partition.count]
        test = [case for case in cases if is_held_out(case)][partition.index :: partition.count]
        if context.evaluator and not context.is_trained_on(folder):
            train, test = [], cases

        cached = context.integer("cached", 20)
        super().__init__(
            context,
            build_model(),
            train=data_set(train, cached, PATCH),
            test=DataLoader(data_set(test, cached), batch_size=1),
            loss=DiceCELoss(include_background=False, to_onehot_y=True, softmax=True, batch=True),
            optimizer=torch.optim.Adam,
            pooled_metrics=["dice"],
        )

    def outputs_and_targets(self, batch):
        if self.model.training:
            return super().outputs_and_targets(batch)
        return segment(self.model, batch["image"]), batch["label"]
