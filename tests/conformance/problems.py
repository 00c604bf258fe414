"""The learning problems that all adapters are tested on, and their metrics in float64 NumPy.

| problem | inputs | targets | a model's outputs |
|---|---|---|---|
| classification | float32 (n, 4) | int64 (n,) | logits (n, 3) |
| binary | float32 (n, 4) | float32 (n, 1), 0 or 1 | logits (n, 1) |
| multi_label | float32 (n, 4) | float32 (n, 3), 0 or 1 | logits (n, 3) |
| regression | float32 (n, 4) | float32 (n, 1) | values (n, 1) |
| tokens | int64 (n, 6), below VOCABULARY | int64 (n, 6), some IGNORED | logits (n, 6, 3) |
"""

from collections.abc import Callable
from dataclasses import dataclass

import numpy as np

FEATURES, VOCABULARY, LENGTH = 4, 12, 6
IGNORED = -100
# Neither is a multiple of the batch size, so an unweighted mean over batches gives a wrong metric.
TRAIN_EXAMPLES, TEST_EXAMPLES = 44, 37


@dataclass(frozen=True)
class Problem:
    name: str
    outputs: int
    """The size of the last axis of a model's outputs."""
    train: tuple[np.ndarray, np.ndarray]
    test: tuple[np.ndarray, np.ndarray]
    measure: Callable[[np.ndarray, np.ndarray], dict[str, float]]

    def metrics(self, outputs) -> dict[str, float]:
        """The loss of a model's outputs for the held-out inputs and, except for regression, the accuracy."""
        return self.measure(np.asarray(outputs, np.float64), self.test[1])


def _categorical(logits, labels):
    logits, labels = logits[labels != IGNORED], labels[labels != IGNORED]
    losses = np.logaddexp.reduce(logits, axis=1) - logits[np.arange(len(labels)), labels]
    return {"loss": losses.mean(), "accuracy": (logits.argmax(axis=1) == labels).mean()}


def _binary(logits, labels):
    logits = logits.reshape(labels.shape)
    return {"loss": (np.logaddexp(0, logits) - labels * logits).mean(), "accuracy": ((logits > 0) == labels).mean()}


def _squared_error(values, targets):
    return {"loss": np.square(values.reshape(targets.shape) - targets).mean()}


def _problems():
    random, count = np.random.default_rng(0), TRAIN_EXAMPLES + TEST_EXAMPLES
    standard = random.normal(size=(count, FEATURES))
    scores = standard @ random.normal(size=(FEATURES, 3)) + 0.3 * random.normal(size=(count, 3))
    # The features are not standardised, so a model that loses its normalisation statistics has other outputs.
    features = (standard * [0.5, 1, 1.5, 1] + [1, -0.5, 0, 0.5]).astype(np.float32)
    tokens = random.integers(1, VOCABULARY, (count, LENGTH))
    labelled = np.arange(LENGTH) < random.integers(1, LENGTH + 1, (count, 1))
    for name, outputs, x, y, measure in (
        ("classification", 3, features, scores.argmax(axis=1), _categorical),
        ("binary", 1, features, (scores[:, :1] > 0).astype(np.float32), _binary),
        ("multi_label", 3, features, (scores > 0).astype(np.float32), _binary),
        ("regression", 1, features, scores[:, :1].astype(np.float32), _squared_error),
        ("tokens", 3, tokens, np.where(labelled, tokens % 3, IGNORED), _categorical),
    ):
        train, test = slice(TRAIN_EXAMPLES), slice(TRAIN_EXAMPLES, None)
        yield Problem(name, outputs, (x[train], y[train]), (x[test], y[test]), measure)


PROBLEMS = {problem.name: problem for problem in _problems()}
WITHOUT_TOKENS = tuple(name for name in PROBLEMS if name != "tokens")
