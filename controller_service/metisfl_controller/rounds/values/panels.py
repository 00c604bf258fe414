"""Decides which versions' metrics can be compared: those that were measured on the same examples. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field

from metisfl_controller.rounds.values.evaluation import EvaluationReport

LASTING_ABSENCE = 3
"""The number of consecutive evaluations that a site has to miss before versions are compared without it."""


@dataclass(frozen=True)
class Panel:
    """The sites that have evaluated a version."""

    sizes: Mapping[str, int] = field(default_factory=dict)
    """The number of held-out examples of each site or, for a sample, the number of learners in each group."""

    is_sample: bool = False
    """Whether other learners evaluate each version by design. They are not recorded, because they may be secret."""

    gone: frozenset[str] = frozenset()
    """The sites that have evaluated earlier versions, and have been removed or have left for good."""

    @classmethod
    def of(cls, reports: Mapping[str, EvaluationReport], gone: frozenset[str] = frozenset()) -> Panel:
        """Return the panel of the sites whose reports have metrics."""
        sizes = {name: report.examples for name, report in reports.items() if report.metrics or report.sums}
        return cls({name: examples for name, examples in sizes.items() if examples > 0}, gone=gone - sizes.keys())


class Comparison:
    """Finds the comparable versions among those that one source has evaluated.

    The comparison begins again when a site evaluates for the first time or on more examples, or is gone. Fewer examples
    count as an absence, because an aggregator reports those of its learners that are present.
    """

    def __init__(self) -> None:
        self._full: dict[str, int] = {}
        """The largest size of each site that is not gone."""
        self._sizes: dict[int, Mapping[str, int]] = {}
        """The panel of each version since the comparison began."""

    def add(self, version: int, panel: Panel) -> None:
        """Record who has evaluated a version, which must be newer than the previous ones."""
        staying = {name: size for name, size in self._full.items() if name not in panel.gone}
        full = _largest([staying, panel.sizes])
        if full != self._full:
            self._full = full
            self._sizes = {}
        self._sizes[version] = panel.sizes

    def versions(self) -> list[int]:
        """Return the versions that are compared now, oldest first.

        These were evaluated by exactly the sites that have evaluated recently. If sites come and go so often that there
        are no such versions to go by, all count, as with sampled rounds.
        """
        recent = list(self._sizes.values())[-LASTING_ABSENCE:]
        present = _largest(recent)
        # A smaller panel has to repeat, because the size of an aggregator's sample can change with every version.
        needed = 1 if present == self._full else 2
        if recent.count(present) < needed:
            return list(self._sizes)
        return self._evaluated_by(present)

    def alternatives(self) -> list[list[int]]:
        """Return the sets of versions that are compared now, or will be if an absence ends, lasts or recurs."""
        newest = next(reversed(self._sizes.values()), {})
        return [self.versions(), self._evaluated_by(self._full), self._evaluated_by(newest), list(self._sizes)]

    def _evaluated_by(self, sizes: Mapping[str, int]) -> list[int]:
        return [version for version, own_sizes in self._sizes.items() if own_sizes == sizes]


def _largest(panels: Iterable[Mapping[str, int]]) -> dict[str, int]:
    """Return all sites of these panels, each with its largest size."""
    largest: dict[str, int] = {}
    for sizes in panels:
        for name, size in sizes.items():
            largest[name] = max(size, largest.get(name, 0))
    return largest
