"""Votes on the best version, as the integers of a masked sum (`metisfl.wire.sums`). Pure.

A total of metrics must always cover the same sites, so there is none while one of them is absent. Each present site
then compares the new version with the best one so far, on its own held-out examples. Votes have no weights and no
margin, so even a single site's vote only shows which of two versions it prefers.
"""

import json
import math
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass

import numpy as np

from metisfl.local_baseline import Criterion
from metisfl.wire.sums import Shape, Summands


@dataclass(frozen=True)
class VoteQuestion:
    """Asks `sites` whether `version` is better than the earlier version `rival`. Learners get the sites' aliases."""

    version: int
    rival: int
    sites: Sequence[str]
    metric: str
    maximise: bool

    shape = Shape(wide=2, counts=0)

    @classmethod
    def from_json(cls, text: str) -> VoteQuestion | None:
        """The inverse of `to_json`. Returns None for another kind of question. Raises ValueError."""
        match json.loads(text):
            case {
                "version": int(version),
                "rival": int(rival),
                "sites": list(sites),
                "metric": str(metric),
                "maximise": bool(maximise),
            }:
                return cls(version, rival, sorted(map(str, sites)), metric, maximise)
        return None

    def to_json(self) -> str:
        return json.dumps(asdict(self))

    def answer(self, of_version: Mapping[str, float], of_rival: Mapping[str, float]) -> Summands:
        """Return the vote of a site with these metrics. A version whose metric is undefined is the worse one."""
        cost = Criterion(self.metric, self.maximise).cost
        new, old = (cost(each) if self.metric in each else math.inf for each in (of_version, of_rival))
        return Summands((int(new < old), int(new > old)), np.zeros(0, np.int64))

    def read(self, total: Summands) -> tuple[int, int]:
        """Return how many sites find the version better, and how many worse. Raises ValueError if they cannot."""
        better, worse = total.wide
        if min(better, worse) < 0 or better + worse > len(self.sites):
            raise ValueError("the sum is not that of one vote for each site")
        return better, worse
