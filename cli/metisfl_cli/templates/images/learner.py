"""Classifies images. The parameter `data` names a folder that has one subfolder for each class."""

import zlib
from pathlib import Path

import numpy as np
import torch
from torch import nn

from metisfl_learner.adapters.torch import TorchLearner
from metisfl_learner.images import class_folders, find_images, read_image

SIZE = 32

# All sites number the classes in this order. A site need not have images of each class.
CLASSES = []


def build_model(classes):
    """A small network that trains quickly on a CPU. For photographs, use a pretrained one and a larger SIZE."""
    layers = []
    for inputs, outputs in ((3, 16), (16, 32), (32, 64)):
        layers += [nn.Conv2d(inputs, outputs, 3, padding=1), nn.MaxPool2d(2), nn.GroupNorm(4, outputs), nn.ReLU()]
    return nn.Sequential(*layers, nn.Flatten(), nn.Linear(64 * (SIZE // 8) ** 2, classes))


def load_image(file):
    """Returns float32 of shape (3, SIZE, SIZE), with values from -1 to 1."""
    pixels = np.array(read_image(file).resize((SIZE, SIZE)))
    return torch.from_numpy(pixels).permute(2, 0, 1) / 127.5 - 1


class MyLearner(TorchLearner):
    def __init__(self, context):
        folder = Path(context.parameters["data"])
        files = []
        labels = []
        for subfolder, label in class_folders(context, folder, CLASSES).items():
            for file in find_images(subfolder):
                files.append(file)
                labels.append(label)

        # A file's content decides whether it is in the held-out fifth, and who trains on it. Copies of an image thus
        # stay together, and no image changes sides when you add others and continue the run.
        checksums = np.array([zlib.crc32(file.read_bytes()) for file in files])
        held_out = checksums % 5 == 0
        # Learners that are given the same folder divide it. A site with its own folder uses all of it.
        partition = context.partition_of(folder)
        owners = checksums // 5 % partition.count
        train = np.flatnonzero(~held_out & (owners == partition.index))
        test = np.flatnonzero(held_out)[partition.index :: partition.count]
        if context.evaluator and not context.is_trained_on(folder):
            test = np.arange(len(files))
        if not len(train) or not len(test):
            raise ValueError(f"{folder} has too few images for each learner to train and to test; add more")

        def load(rows):
            return torch.stack([load_image(files[row]) for row in rows]), torch.tensor(labels)[rows]

        self.input_names = {"classes": CLASSES}  # The model's file stores them for predictions.
        super().__init__(
            context,
            build_model(len(CLASSES)),
            train=load(train),
            test=load(test),
            optimizer=torch.optim.Adam,
            pooled_metrics=["confusion_matrix"] if len(CLASSES) <= 128 else [],
        )

    @classmethod
    def create_predictor(cls, trained):
        """`metisfl predict` and `metisfl evaluate` call this. It must work without the training data."""
        # Imported here, because sites of release 0.6.0 lack these. They never call this method.
        from metisfl_learner.adapters.torch import torch_predictor
        from metisfl_learner.images import image_reader

        return torch_predictor(build_model(len(CLASSES)), trained, read=image_reader(load_image))
