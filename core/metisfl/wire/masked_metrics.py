"""Metrics as the integers of a masked sum (`metisfl.wire.sums`), so that only their totals become known. Pure.

A learner evaluates a version as usual, but sends only the names of its metrics. The controller then asks a
`MetricsQuestion`, which fixes the sites and the layout of the sum. Every site of a total contributes to every metric in
it. Otherwise, the accuracy of five sites and the confusion matrix of four would give the accuracy of the fifth.
"""

import json
import secrets
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass
from fractions import Fraction
from typing import NamedTuple

import numpy as np

from metisfl.metrics.pooled import AUC, CONFUSION_MATRIX, Sums, sums_of
from metisfl.metrics.tokens import UNKNOWN
from metisfl.wire.sums import PIECE_BITS, Shape, Summands

MEAN = 0
"""The size of a metric that is a mean, and so has no sums."""

TOTALLED_BEFORE = "an earlier study has opened a total of this model for other sites"
"""A site's refusal of one version's total. It does not name those sites, because the controller may not know them."""

KEEPS_TO_EARLIER_SITES = "an earlier study has trained this study's initial model, and has totals for other sites"
"""A site's refusal of every total whose sites are not those of that study."""

_ONE = 1 << 150
"""The wide number that stands for 1."""

_LARGEST = 2.0**90
_RANDOM_BITS = 385
"""The size of the random numbers that hide a total. The sum of 1,000 of them still is a wide number."""

_COUNTED = frozenset({AUC, CONFUSION_MATRIX, "precision", "recall", "f1"})
"""The metrics whose sums are counts. There can be thousands, so each takes three words instead of a wide number."""

_BASE = float(1 << PIECE_BITS)
_UNITS = np.array([[_BASE], [1.0], [1 / _BASE]])
"""The units of those three words. Counts have fractions if they are scaled to persons."""


class Measured(NamedTuple):
    """A mean or the sums of a pooled metric, over `examples` examples. A mean is NaN if it is undefined."""

    value: float | Sums
    examples: int
    tokens: int | None = None
    """For a mean over tokens: their number, or UNKNOWN."""

    @property
    def size(self) -> int:
        return self.value.size if isinstance(self.value, np.ndarray) else MEAN


@dataclass(frozen=True)
class MetricsQuestion:
    """Asks `sites` for the total of their metrics of one version. Learners get the sites' aliases."""

    version: int
    sites: Sequence[str]
    sizes: Mapping[str, int]
    """The number of each metric's sums, or MEAN, in the order of the sum."""
    by_tokens: Sequence[str] = ()
    """The means that are weighted by tokens instead of examples. Their numbers of tokens are part of the sum."""

    @classmethod
    def from_json(cls, text: str) -> MetricsQuestion:
        """The inverse of `to_json`. Raises ValueError."""
        match json.loads(text):
            case {"version": int(version), "sites": list(sites), "sizes": dict(sizes), **others}:
                by_tokens = others.get("by_tokens", [])
                if isinstance(by_tokens, list):
                    return cls(version, sorted(map(str, sites)), sizes, tuple(by_tokens))
        raise ValueError("this is not a query for metrics")

    def to_json(self) -> str:
        return json.dumps(asdict(self))

    @property
    def shape(self) -> Shape:
        counts = sum(size for name, size in self.sizes.items() if _is_counted(name, size))
        numbers = sum(size or 1 for name, size in self.sizes.items() if not _is_counted(name, size))
        numbers += sum(name in self.by_tokens for name in self.sizes)
        # Each metric also has its number of examples, and the number of sites at which it is undefined.
        return Shape(wide=numbers + 2 * len(self.sizes), counts=len(_UNITS) * counts)

    def answer(self, metrics: Mapping[str, Measured]) -> Summands:
        """Return a site's part of the total. Raises ValueError if it must not answer."""
        wide: list[int] = []
        counts = [np.zeros(0)]
        for name, size in self.sizes.items():
            if name not in metrics or metrics[name].size != size:
                raise ValueError(f"this learner has not offered the metric {name!r:.80} in this form")
            values = np.ravel(metrics[name].value)
            examples = weight = metrics[name].examples
            tokens = []
            if name in self.by_tokens:
                weight = metrics[name].tokens or UNKNOWN
                if size != MEAN or weight == UNKNOWN:
                    raise ValueError(f"this learner has not offered the number of tokens behind {name!r:.80}")
                tokens = [weight]

            if _is_counted(name, size):
                wide += [0, examples]
                counts += [values // _BASE, values // 1 % _BASE, np.rint(values % 1 * _BASE)]
            elif (np.abs(values) < _LARGEST).all():
                numbers = [Fraction(values[0]) * weight] if size == MEAN else _additive(name, values)
                wide += [0, examples, *tokens, *(round(number * _ONE) for number in numbers)]
            else:
                # With zeros, the total would be that of the other sites, which may be a single one.
                wide += [1, *(secrets.randbits(_RANDOM_BITS) for _ in range(1 + len(tokens) + len(values)))]
        return Summands(tuple(wide), np.concatenate(counts).astype(np.int64))

    def read(self, total: Summands) -> dict[str, Measured]:
        """Return the metrics in the sum of all answers, without those that are undefined at some site.

        Raises ValueError if the sums are not those of their metrics.
        """
        wide = iter(total.wide)
        counts = total.counts
        metrics = {}
        for name, size in self.sizes.items():
            undefined_sites, examples = next(wide), next(wide)
            tokens = next(wide) if name in self.by_tokens else None
            if _is_counted(name, size):
                words, counts = np.split(counts, [len(_UNITS) * size])
                metrics[name] = Measured(sums_of(name, (words.reshape(-1, size) * _UNITS).sum(axis=0)), examples)
                continue
            numbers = [Fraction(next(wide), _ONE) for _ in range(size or 1)]
            if not undefined_sites and examples > 0:
                value = float(numbers[0] / (tokens or examples)) if size == MEAN else _from_additive(name, numbers)
                metrics[name] = Measured(value, examples, tokens)
        return metrics


class LossQuestion(MetricsQuestion):
    """Asks for the losses that classifiers have kept back (`metisfl.metrics.events`), in a study with other metrics
    that are not masked."""

    @classmethod
    def parse(cls, text: str) -> MetricsQuestion | None:
        """The inverse of `to_json`. Returns None for another kind of question. Raises ValueError."""
        match json.loads(text):
            case {"losses": True}:
                return cls.from_json(text)
        return None

    def to_json(self) -> str:
        return json.dumps({**asdict(self), "losses": True})


def _is_counted(name: str, size: int) -> bool:
    return size != MEAN and name in _COUNTED


def _additive(name: str, values: Sums) -> list[Fraction]:
    """Return a pooled metric's sums in a form that can be added. For R², that has the targets' raw moments."""
    numbers = np.array([Fraction(value) for value in values])
    if name == "r2":
        count, _, mean, squares = numbers.reshape(4, -1)
        squares += count * mean**2
        mean *= count
    return list(numbers)


def _from_additive(name: str, total: Sequence[Fraction]) -> Sums:
    """The inverse of `_additive`."""
    numbers = np.array(total)
    if name == "r2":
        count, _, mean, squares = numbers.reshape(4, -1)
        mean /= np.where(count > 0, count, 1)
        squares[:] = np.maximum(squares - count * mean**2, 0)
    return sums_of(name, numbers)
