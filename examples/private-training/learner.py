"""A linear classifier of digits or clothes. Nothing here is about privacy: TorchLearner clips and adds the noise."""

import gzip
from pathlib import Path

import numpy as np
import torch

from metisfl_learner.adapters.torch import TorchLearner
from metisfl_learner.examples.digits import load_digits
from metisfl_learner.partitioning import held_out_split, iid


class LinearLearner(TorchLearner):
    def __init__(self, context):
        folder = context.parameters.get("fashionMnist")
        train, test = fashion_mnist(Path(folder)) if folder else digits()
        brightest = 255 if folder else 16
        torch.manual_seed(context.seed or 0)
        model = torch.nn.Linear(train[0].shape[1], 10)
        own_train = share(*train, brightest, context.partition)
        own_test = share(*test, brightest, context.partition)
        super().__init__(context, model, own_train, own_test)


def share(pixels, labels, brightest, partition):
    rows = iid(len(labels), partition.index, partition.count)
    # Scaled with constants, because a mean or maximum of the data would not be covered by the noise.
    return torch.tensor(pixels[rows] / brightest - 0.3, dtype=torch.float32), torch.tensor(labels[rows]).long()


def digits():
    pixels, labels = load_digits()
    split = held_out_split(labels)
    return (pixels[split.train], labels[split.train]), (pixels[split.test], labels[split.test])


def fashion_mnist(folder):
    def read(name, header):
        return np.frombuffer(gzip.decompress((folder / f"{name}-ubyte.gz").read_bytes()), np.uint8, offset=header)

    def images_and_labels(part):
        return read(f"{part}-images-idx3", 16).reshape(-1, 784), read(f"{part}-labels-idx1", 8)

    return images_and_labels("train"), images_and_labels("t10k")
