"""Fine-tunes a pretrained network. The parameter `data` names a folder that has one subfolder for each class."""

import numpy as np
import torch
from network import CHANNELS, MEAN, RESAMPLING, STD, Network

from metisfl_learner.adapters.torch import PretrainedLearner, torch_predictor
from metisfl_learner.image_sets import split_images
from metisfl_learner.images import image_reader, read_image

SIZE = 224

# All sites number the classes in this order. A site need not have images of each class. pretrained.safetensors has an
# output for each, so run `metisfl new` again if their number changes.
CLASSES = []

# After the head, the parameters whose names begin like this are trained too. The others are frozen, and are sent to
# each site only once. For images that are unlike photographs, train more layers. FINE_TUNED = [""] trains all.
FINE_TUNED = []


def build_model(classes):
    model = Network(classes)
    for name, parameter in model.network.named_parameters():
        parameter.requires_grad = name.startswith(tuple(FINE_TUNED))
    return model


def load_image(file):
    """Returns float32 of shape (3, SIZE, SIZE).

    The result is cached, so pass random changes to split_images as `augment`. They apply to the fine-tuning.
    """
    pixels = np.array(read_image(file).resize((SIZE, SIZE), RESAMPLING))[..., CHANNELS] / 255
    return torch.from_numpy((pixels - MEAN) / STD).permute(2, 0, 1).float()


def choose_metrics(context):
    """The metrics that are computed over the held-out images of all sites together."""
    metrics = ["confusion_matrix"] if len(CLASSES) <= 128 else []
    # auc brings the calibration too. It needs histograms of scores, which only sites and masked metrics protect.
    protects_scores = context.has_sites or context.masks_metrics
    if len(CLASSES) <= 8 and (protects_scores or not context.protects_updates):
        metrics.append("auc")
    return metrics


class MyLearner(PretrainedLearner):
    def __init__(self, context):
        # About a fifth of the images is held out. Learners that are given the same folder divide it.
        train, test = split_images(
            context, context.parameters["data"], CLASSES, load_image, person=context.parameters.get("person")
        )
        model = build_model(len(CLASSES))
        model.check_release()
        self.input_names = {"classes": CLASSES}  # The model's file stores them for predictions.
        super().__init__(
            context,
            model,
            train=train,
            test=test,
            pooled_metrics=choose_metrics(context),
        )

    @classmethod
    def create_predictor(cls, trained):
        """`metisfl predict` and `metisfl evaluate` call this. It must work without the training data."""
        return torch_predictor(build_model(len(CLASSES)), trained, read=image_reader(load_image))
