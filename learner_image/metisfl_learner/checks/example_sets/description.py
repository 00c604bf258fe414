"""The number, classes and fingerprints of a learner's examples."""

import logging
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any, Self

import numpy as np

from metisfl.host.files import PRIVATE, replacing
from metisfl_learner.checks.example_sets.fingerprints import Fingerprints, fingerprints_of
from metisfl_learner.checks.example_sets.forms import (
    is_loader,
    is_torch,
)
from metisfl_learner.checks.example_sets.trends import trends_of

TARGETS = ("labels", "label", "label_ids", "targets", "target")
"""Names of the targets in batches that are dictionaries, as Hugging Face's data sets and others have them."""


@dataclass(frozen=True, eq=False)
class ExampleSet:
    """The training examples or the held-out examples of one learner."""

    count: int = 0
    classes: tuple[str, ...] = ()
    """The names of the classes in the order of the labels; empty if they are not known."""
    fingerprints: Fingerprints = field(default_factory=lambda: np.empty(0, np.uint64))
    """One fingerprint for each example; empty if the data allows none."""
    trends: Fingerprints = field(default_factory=lambda: np.empty(0, np.uint64))
    """Hashes of how values rise and fall between neighbouring examples (see the module `trends`).

    It is empty if there are no fingerprints, or if release 0.5.0 has stored the description.
    """

    @classmethod
    def of(cls, data: Any, count: int) -> Self:
        """Describe `data`, of which the learner uses `count` examples. `data` may be None, or already a description."""
        if not count or data is None:
            return cls(count)
        if isinstance(data, cls):
            return data
        described = cls(count)
        try:
            described = replace(described, classes=tuple(map(str, class_names(data))))
            # If the counts differ, the learner uses an unknown part of the data, or the items are batches.
            has_batches = is_loader(data) and getattr(data, "batch_sampler", True) is None and count > len(data.dataset)
            if not has_batches and len(fingerprints := fingerprints_of(data)) == count:
                described = replace(described, fingerprints=fingerprints)
                described = replace(described, trends=trends_of(data))
        except Exception as error:  # noqa: BLE001 - data that only the user's own loop can read must keep working
            logging.getLogger(__name__).debug("the examples have no fingerprints: %s", error)
        return described


@dataclass(frozen=True)
class LearnerExamples:
    """All examples of one learner."""

    train: ExampleSet = field(default_factory=ExampleSet)
    test: ExampleSet = field(default_factory=ExampleSet)

    def save(self, path: Path) -> None:
        """Write a file that only its owner can read. Raises OSError."""
        with replacing(path, PRIVATE) as file:
            for example_set in (self.train, self.test):
                np.save(file, example_set.count)
                np.save(file, np.array(example_set.classes, str))
                np.save(file, example_set.fingerprints)
            # The trends come last, so that a learner and its script can have different releases.
            for example_set in (self.train, self.test):
                np.save(file, example_set.trends)

    @classmethod
    def load(cls, path: Path) -> Self:
        """Read a file that `save` has written. Raises OSError, and ValueError or EOFError for a damaged file."""
        sets = []
        with path.open("rb") as file:
            for _ in ("train", "test"):
                count = np.load(file)
                classes = np.load(file)
                fingerprints = np.load(file)
                sets.append(ExampleSet(int(count), tuple(classes.tolist()), fingerprints))
            if file.peek(1):  # Files of earlier releases end here, without trends.
                sets = [replace(example_set, trends=np.load(file)) for example_set in sets]
        return cls(*sets)


def class_names(dataset: Any) -> list[str]:
    """Return the names of the classes in the order of their indices, where a data set of torchvision, Hugging Face or
    Keras has them; otherwise empty."""
    if is_torch(dataset, "Subset") or is_torch(dataset, "DataLoader"):
        return class_names(dataset.dataset)
    if is_torch(dataset, "ConcatDataset"):
        first, *others = map(class_names, dataset.datasets)
        agree = all(names == first for names in others)
        return first if agree else []
    indices = getattr(dataset, "class_to_idx", None)
    if isinstance(indices, Mapping):
        return [str(name) for name in sorted(indices, key=indices.__getitem__)]
    features = getattr(dataset, "features", None)
    if isinstance(features, Mapping):
        label = next((features[name] for name in TARGETS if name in features), None)
        class_label = getattr(label, "feature", label)  # With a label for each token, the column is a list of labels.
        return list(getattr(class_label, "names", ()))
    names = getattr(dataset, "class_names", None)
    if isinstance(names, list | tuple):
        return [str(name) for name in names]
    # Some data sets have the label of each example under this name.
    names = getattr(dataset, "classes", None)
    if isinstance(names, list | tuple) and all(isinstance(name, str) for name in names):
        return list(names) if len(set(names)) == len(names) else []
    return []
