"""Classifies images. The parameter `data` names a folder that has one subfolder for each class."""

import zlib
from pathlib import Path

import numpy as np
import torch
from PIL import Image, ImageOps
from torch import nn

from metisfl_learner.adapters.torch import TorchLearner

SIZE = 32
SUFFIXES = {".bmp", ".gif", ".jpeg", ".jpg", ".pgm", ".png", ".ppm", ".tif", ".tiff", ".webp"}


def build_model(classes):
    """A small network that trains quickly on a CPU. For photographs, use a pretrained one and a larger SIZE."""
    layers = []
    for inputs, outputs in ((3, 16), (16, 32), (32, 64)):
        layers += [nn.Conv2d(inputs, outputs, 3, padding=1), nn.MaxPool2d(2), nn.GroupNorm(4, outputs), nn.ReLU()]
    return nn.Sequential(*layers, nn.Flatten(), nn.Linear(64 * (SIZE // 8) ** 2, classes))


def find_images(folder):
    """The images in a folder and its subfolders, without hidden ones. Every learner gets the same order."""
    found = (file.relative_to(folder) for file in sorted(folder.rglob("*")) if file.suffix.lower() in SUFFIXES)
    return [folder / file for file in found if not any(part.startswith(".") for part in file.parts)]


def load_image(file):
    """Returns float32 of shape (3, SIZE, SIZE), with values from -1 to 1."""
    with Image.open(file) as image:
        if image.mode.startswith(("I", "F")):
            raise ValueError(f"{file} has more than 8 bits per channel; scale its values in load_image()")
        try:
            pixels = np.array(ImageOps.exif_transpose(image).convert("RGB").resize((SIZE, SIZE)))
        except OSError as error:
            raise ValueError(f"{file} is damaged; replace or remove it: {error}") from None
    return torch.from_numpy(pixels).permute(2, 0, 1) / 127.5 - 1


class MyLearner(TorchLearner):
    def __init__(self, context):
        folder = Path(context.parameters["data"])
        found = [(file, each.name) for each in sorted(folder.glob("[!.]*")) for file in find_images(each)]
        classes, labels = np.unique([name for _, name in found], return_inverse=True)
        if len(classes) < 2:
            raise ValueError(f"{folder} must have a subfolder with images for each of at least two classes")

        # A file's content decides whether it is in the held-out fifth, and who trains on it. Copies of an image thus
        # stay together, and no image changes sides when you add others and continue the run.
        checksums = np.array([zlib.crc32(file.read_bytes()) for file, _ in found])
        held_out = checksums % 5 == 0
        partition = context.partition_of(folder)  # Only learners that were given the same folder divide it.
        index, count = partition.index, partition.count
        train = np.flatnonzero(~held_out & (checksums // 5 % count == index))
        test = np.flatnonzero(held_out)[index::count]
        if not len(train) or not len(test):
            raise ValueError(f"{folder} has too few images for {count} learners to train and to test; add more")

        def load(rows):
            return torch.stack([load_image(found[row][0]) for row in rows]), torch.from_numpy(labels[rows])

        self.input_names = {"classes": classes}  # The model's file stores them for predict.py.
        super().__init__(
            context,
            build_model(len(classes)),
            train=load(train),
            test=load(test),
            optimizer=torch.optim.Adam,
            pooled_metrics=["confusion_matrix"] if len(classes) <= 128 else [],
        )
