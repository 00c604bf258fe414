"""A linear classifier of digits. Nothing here is about privacy: TorchLearner clips and adds the noise."""

import torch

from metisfl_learner.adapters.torch import TorchLearner
from metisfl_learner.examples.digits import load_digits
from metisfl_learner.partitioning import held_out_split, iid


class LinearLearner(TorchLearner):
    def __init__(self, context):
        train, test = digits()
        torch.manual_seed(context.seed or 0)
        model = torch.nn.Linear(train[0].shape[1], 10)
        own_train = share(*train, context.partition)
        own_test = share(*test, context.partition)
        super().__init__(context, model, own_train, own_test)


def share(pixels, labels, partition):
    rows = iid(len(labels), partition.index, partition.count)
    # Scaled with constants, because a mean or maximum of the data would not be covered by the noise.
    return torch.tensor(pixels[rows] / 16 - 0.3, dtype=torch.float32), torch.tensor(labels[rows]).long()


def digits():
    pixels, labels = load_digits()
    split = held_out_split(labels)
    return (pixels[split.train], labels[split.train]), (pixels[split.test], labels[split.test])
