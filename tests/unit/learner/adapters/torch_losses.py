"""Losses that compare the examples of a batch, and losses that only seem to. Targets: a time and an event."""

import torch
from torch import nn
from torch.nn import functional

from tests.support.torch_samples import LABELS, RANDOM

TARGETS = torch.stack([torch.tensor(RANDOM.exponential(size=23)).float(), (LABELS > 0).float()], dim=1)


def cox(scores, targets):
    order = targets[:, 0].argsort(descending=True)
    ranked = scores[order, 0]
    return ((ranked.logcumsumexp(0) - ranked) * targets[order, 1]).mean()


def cox_and_classes(scores, targets):
    return 0.1 * cox(scores, targets) + functional.cross_entropy(scores[:, 1:], targets[:, 1].long())


def contrastive(scores, targets):
    return functional.cross_entropy(scores @ scores.flip(1).T, torch.arange(len(targets)))


def ranking(scores, targets):
    later = targets[:, None, 0] > targets[None, :, 0]
    return (later * (1 - scores[:, None, 0] + scores[None, :, 0]).relu()).mean()


def dice(scores, targets, dim=(0, 1)):
    p = scores[:, :2].sigmoid()
    return (1 - 2 * (p * targets).sum(dim) / (p + targets).sum(dim)).mean()


def dice_of_each(scores, targets):
    return dice(scores, targets, 1)


def class_weights(scores, targets):
    return functional.cross_entropy(scores, targets[:, 1].long(), torch.tensor([9.0, 1, 1]))


def masked(scores, targets):
    return ((scores[:, 0] - targets[:, 0]) ** 2 * targets[:, 1]).sum() / targets[:, 1].sum().clamp(min=1)


def probabilities(scores, targets):
    return functional.binary_cross_entropy(scores[:, 0].clamp(0.01, 0.99), targets[:, 1])


def sampled(scores, targets):
    return ((scores[:, :2] + torch.randn_like(targets) - targets) ** 2).mean()


def root_of_mean(scores, targets):
    return functional.mse_loss(scores[:, :2], targets).sqrt()


COMPARING = [cox, cox_and_classes, contrastive, ranking, dice]
MEANS = [dice_of_each, class_weights, masked, probabilities, sampled, root_of_mean]


class CoxInside(nn.Linear):
    def forward(self, x, labels):
        scores = super().forward(x)
        return {"logits": scores, "loss": cox(scores, labels)}
