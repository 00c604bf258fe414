"""Classifies images. The parameter `data` names a folder that has one subfolder for each class."""

import numpy as np
import torch
from torch import nn

from metisfl_learner.adapters.torch import TorchLearner, torch_predictor
from metisfl_learner.image_sets import split_images
from metisfl_learner.images import image_reader, read_image

SIZE = 32

# All sites number the classes in this order. A site need not have images of each class.
CLASSES = []


def build_model(classes):
    """A small network that trains quickly on a CPU. For photographs, use `metisfl new --pretrained`."""
    layers = []
    for inputs, outputs in ((3, 16), (16, 32), (32, 64)):
        layers += [nn.Conv2d(inputs, outputs, 3, padding=1), nn.MaxPool2d(2), nn.GroupNorm(4, outputs), nn.ReLU()]
    return nn.Sequential(*layers, nn.Flatten(), nn.Linear(64 * (SIZE // 8) ** 2, classes))


def load_image(file):
    """Returns float32 of shape (3, SIZE, SIZE), with values from -1 to 1.

    The result is cached, so pass random changes to split_images as `augment`.
    """
    pixels = np.array(read_image(file).resize((SIZE, SIZE)))
    return torch.from_numpy(pixels).permute(2, 0, 1) / 127.5 - 1


def choose_metrics(context):
    """The metrics that are computed over the held-out images of all sites together."""
    metrics = ["confusion_matrix"] if len(CLASSES) <= 128 else []
    # auc brings the calibration too. It needs histograms of scores, which only sites and masked metrics protect.
    protects_scores = context.has_sites or context.masks_metrics
    if len(CLASSES) <= 8 and (protects_scores or not context.protects_updates):
        metrics.append("auc")
    return metrics


class MyLearner(TorchLearner):
    def __init__(self, context):
        # About a fifth of the images is held out. Learners that are given the same folder divide it.
        train, test = split_images(
            context, context.parameters["data"], CLASSES, load_image, person=context.parameters.get("person")
        )
        self.input_names = {"classes": CLASSES}  # The model's file stores them for predictions.
        super().__init__(
            context,
            build_model(len(CLASSES)),
            train=train,
            test=test,
            optimizer=torch.optim.Adam,
            pooled_metrics=choose_metrics(context),
        )

    @classmethod
    def create_predictor(cls, trained):
        """`metisfl predict` and `metisfl evaluate` call this. It must work without the training data."""
        return torch_predictor(build_model(len(CLASSES)), trained, read=image_reader(load_image))
