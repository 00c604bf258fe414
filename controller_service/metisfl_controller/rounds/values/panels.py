"""Decides which versions' metrics can be compared: those that were measured on the same examples. Pure."""

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field

from metisfl_controller.rounds.values.evaluation import EvaluationReport, tokens_of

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

    by_tokens: bool = False
    """Whether the sites are weighted by their tokens in some metric."""

    @classmethod
    def of(
        cls, reports: Mapping[str, EvaluationReport], gone: frozenset[str] = frozenset(), criteria: Iterable[str] = ()
    ) -> Panel:
        """Return the panel of the sites whose reports have metrics.

        `criteria` are the metrics by which versions are compared. A site that withholds one of them counts as absent.
        """
        compared = {metric for metric in criteria if any(report.covers(metric) for report in reports.values())}
        sizes: dict[str, int] = {}
        for name, report in reports.items():
            if (report.metrics or report.sums or report.masked_losses) and all(map(report.covers, compared)):
                sizes |= report.sites or {name: report.examples}
        evaluated = {name: examples for name, examples in sizes.items() if examples > 0}
        return cls(evaluated, gone=gone - sizes.keys(), by_tokens=_is_by_tokens(reports))

    @classmethod
    def of_sample(cls, reports: Mapping[str, EvaluationReport], group_sizes: Mapping[str, int]) -> Panel:
        """Return the panel of learners that are a sample of groups with these sizes."""
        return cls(group_sizes, is_sample=True, by_tokens=_is_by_tokens(reports))


def _is_by_tokens(reports: Mapping[str, EvaluationReport]) -> bool:
    return any(tokens_of(reports.values()).values())


type _Sizes = frozenset[tuple[str, int]]
"""The items of `Panel.sizes`, in a form that can be the key of a dictionary."""


@dataclass(frozen=True)
class _Period:
    """Consecutive versions between two beginnings of the comparison."""

    full: _Sizes
    """The largest size of each site that is not gone."""

    by_tokens: bool = False
    versions: list[int] = field(default_factory=list)
    sizes: list[_Sizes] = field(default_factory=list)
    """The panel of each of `versions`."""

    evaluated_by: dict[_Sizes, list[int]] = field(default_factory=dict)
    """The versions of each panel."""


class Comparison:
    """Finds the comparable versions among those that one source has evaluated.

    The comparison begins again when a site evaluates for the first time or on more examples, or is gone. Fewer examples
    count as an absence, because an aggregator reports those of its learners that are present. It also begins again when
    the sites are weighted differently.

    No method takes longer as the run grows. The sequences of versions that they return grow with `add`.
    """

    def __init__(self) -> None:
        self._periods = [_Period(frozenset())]

    @property
    def newest(self) -> int:
        """The last version that was added, or -1."""
        versions = self._periods[-1].versions
        return versions[-1] if versions else -1

    def add(self, version: int, panel: Panel) -> None:
        """Record who has evaluated a version, which must be newer than the previous ones."""
        period = self._periods[-1]
        sizes = frozenset(panel.sizes.items())
        staying = [(name, size) for name, size in period.full if name not in panel.gone]
        full = _largest([staying, sizes])
        if full != period.full or panel.by_tokens != period.by_tokens:
            period = _Period(full, panel.by_tokens)
            self._periods.append(period)
        period.versions.append(version)
        period.sizes.append(period.full if sizes == period.full else sizes)  # Most versions share one object.
        period.evaluated_by.setdefault(sizes, []).append(version)

    def forget_from(self, version: int) -> None:
        """Undo the calls of `add` for this version and all later ones."""
        while self.newest >= version:
            period = self._periods[-1]
            period.versions.pop()
            period.evaluated_by[period.sizes.pop()].pop()
            if not period.versions and len(self._periods) > 1:
                self._periods.pop()

    def versions(self) -> Sequence[int]:
        """Return the versions that are compared now, oldest first.

        These were evaluated by exactly the sites that have evaluated recently. If sites come and go so often that there
        are no such versions to go by, all count, as with sampled rounds.
        """
        period = self._periods[-1]
        recent = period.sizes[-LASTING_ABSENCE:]
        present = _largest(recent)
        # A smaller panel has to repeat, because the size of an aggregator's sample can change with every version.
        needed = 1 if present == period.full else 2
        if recent.count(present) < needed:
            return period.versions
        return period.evaluated_by[present]

    def left_out_after(self, version: int) -> Iterator[int]:
        """Yield the later versions that are not compared now, of those since the comparison last began again."""
        period = self._periods[-1]
        compared = self.versions()
        if compared is period.versions:
            return
        for alike in period.evaluated_by.values():
            if alike is not compared:
                yield from (alike[index] for index in range(bisect_right(alike, version), len(alike)))

    def accepts(self, panel: Panel) -> bool:
        """Return whether metrics of this panel can be compared with those of `versions`."""
        period = self._periods[-1]
        if panel.by_tokens != period.by_tokens:
            return False
        alike = period.evaluated_by.get(frozenset(panel.sizes.items()))
        compared = self.versions()
        return bool(alike) and (compared is alike or compared is period.versions)

    @property
    def leaves_out_versions(self) -> bool:
        """Whether some versions are not among those that are compared now."""
        return len(self.versions()) < sum(len(period.versions) for period in self._periods)

    def alternatives(self) -> list[Sequence[int]]:
        """Return the sets of versions that are compared now, or will be if an absence ends, lasts or recurs."""
        period = self._periods[-1]
        panels = [period.full, *period.sizes[-1:]]
        return [self.versions(), *(period.evaluated_by.get(sizes, []) for sizes in panels), period.versions]


def is_among(version: int, versions: Sequence[int]) -> bool:
    """Return whether a version is in an ascending sequence, such as those of `Comparison`, without reading it all."""
    index = bisect_left(versions, version)
    return index < len(versions) and versions[index] == version


def _largest(panels: Iterable[Iterable[tuple[str, int]]]) -> _Sizes:
    """Return all sites of these panels, each with its largest size."""
    largest: dict[str, int] = {}
    for sizes in panels:
        for name, size in sizes:
            largest[name] = max(size, largest.get(name, 0))
    return frozenset(largest.items())
