"""The examples with instructions, each computed by a plain loop that shares no code with them."""

import hashlib
from pathlib import Path

import numpy as np
from sklearn.datasets import load_digits

EXAMPLES = Path(__file__).parents[2] / "examples"
SITES = range(4)
SEED_OFFSET = int.from_bytes(hashlib.sha256(b"0").digest()) % 2**30
"""What the default `training.seed` adds to the number of a round to give the seed of its tasks."""


def batches(rows, round_number, seed_offset=SEED_OFFSET):
    """Two epochs in batches of 32, in the order that a task documents."""
    random = np.random.default_rng(seed_offset + round_number)
    for _ in range(2):
        order = random.permutation(rows)
        yield from (order[start : start + 32] for start in range(0, rows, 32))


def split(x, y):
    train = [row for row in range(len(x)) if row % 5]
    return (x[train], y[train]), (x[::5], y[::5])


def relabelled(site):
    x, y = load_digits(return_X_y=True)
    return split(x[site::4] / 16, (y[site::4] + site % 2) % 10)


def output_error(scores, labels):
    error = np.exp(scores) / np.exp(scores).sum(axis=1)[:, None]
    error[range(len(labels)), labels] -= 1
    return error / len(labels)


def federated_averaging(sites, rounds, seed_offset=SEED_OFFSET):
    """Return the model of these sites, with the bias as its last row."""
    data = [relabelled(site)[0] for site in sites]
    model = np.zeros((65, 10))
    for round_number in range(1, rounds + 1):
        total = np.zeros_like(model)
        for x, y in data:
            own, x = model.copy(), np.c_[x, np.ones(len(x))]
            for rows in batches(len(x), round_number, seed_offset):
                own -= 0.5 * x[rows].T @ output_error(x[rows] @ own, y[rows])
            total += len(x) * own
        model = total / sum(len(x) for x, _ in data)
    return model


def accuracy(model, site):
    x, y = relabelled(site)[1]
    return np.mean((x @ model[:64] + model[64]).argmax(axis=1) == y)


def as_matrix(tensors):
    return np.vstack([tensors["w"], tensors["b"]])


def fedproto(rounds):
    """Return the prototypes, and the three layers of each site."""
    x, y = load_digits(return_X_y=True)
    data, networks = [], []
    for site in SITES:
        own = [row for row in range(site, len(x), 4) if (y[row] - 2 * site) % 10 < 6]
        data.append(split(x[own] / 16, y[own])[0])
        random, sizes = np.random.default_rng(site), [64, 24 + 8 * site, 16, 10]
        networks.append([random.normal(size=sizes[at : at + 2]) / sizes[at] ** 0.5 for at in range(3)])
    prototypes = None
    for round_number in range(1, rounds + 1):
        embeddings = []
        for (x, y), (first, second, third) in zip(data, networks, strict=True):
            for rows in batches(len(x), round_number):
                hidden = np.tanh(x[rows] @ first)
                error = output_error(hidden @ second @ third, y[rows])
                back = error @ third.T
                if prototypes is not None:
                    back += 0.1 * (hidden @ second - prototypes[y[rows]]) / len(rows)
                third -= 0.2 * (hidden @ second).T @ error
                first -= 0.2 * x[rows].T @ (back @ second.T / np.cosh(x[rows] @ first) ** 2)
                second -= 0.2 * hidden.T @ back
            embeddings.append(np.tanh(x @ first) @ second)
        labels = np.concatenate([y for _, y in data])
        prototypes = np.array([np.vstack(embeddings)[labels == label].mean(axis=0) for label in range(10)])
    return prototypes, networks
