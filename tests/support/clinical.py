"""Calibration and concordance by their definitions, as oracles."""

import numpy as np


def calibration_error(targets, risks):
    bins = np.digitize(risks, np.linspace(0, 1, 11)[1:-1], right=True)
    return sum(
        abs(risks[bins == each].mean() - targets[bins == each].mean()) * np.mean(bins == each) for each in set(bins)
    )


def concordant_and_comparable(targets, risks):
    """`targets`: time and event. Compares every pair."""
    times, events = targets[:, :1], targets[:, 1:] == 1
    comparable = events & ((times < times.T) | ((times == times.T) & ~events.T))
    order = (np.sign(np.subtract.outer(risks, risks)) + 1) / 2
    return order[comparable].sum(dtype=float), comparable.sum()


def harrells_c(targets, risks):
    return np.divide(*concordant_and_comparable(targets, risks))
