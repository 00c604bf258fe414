"""Power-of-choice (Cho, Wang and Joshi 2020, arXiv 2010.01243): prefer learners for which the model is still bad.

1. Draw `candidates` learners without replacement, learner k with probability n_k / Σ n, its share of the data. One draw
   of a uniform number u_k for each does it: those with the largest u_k^(1/n_k) (Efraimidis and Spirakis 2006).
2. Of those take the `learners` with the highest last known value of `metric`.

The more candidates, the faster and the more biased towards bad fits; with as many candidates as learners nothing but
the draw remains. Values are those of the last report, however old, which is the paper's π_rpow-d: no learner does
anything for a round in which it is not selected.
"""

import math
from collections.abc import Sequence
from dataclasses import dataclass

from metisfl_controller.rounds.policies.selection.chance import uniform
from metisfl_controller.rounds.policies.selection.policy import Candidate


@dataclass(frozen=True)
class PowerOfChoice:
    """Selects the learners with the highest loss among randomly drawn candidates. `candidates` is d, and `learners` is
    m in the paper. Learners without a known loss are preferred."""

    candidates: int
    learners: int
    metric: str
    seed: int

    def select(self, ready: Sequence[Candidate], round: int, extra: int = 0) -> list[str]:
        wanted_count = self.learners + extra
        in_random_order = sorted(ready, key=lambda candidate: self._draw(candidate, round))
        drawn = in_random_order[: max(self.candidates, wanted_count)]
        worst_first = sorted(drawn, key=lambda candidate: -candidate.metrics.get(self.metric, math.inf))
        return [candidate.learner for candidate in worst_first[:wanted_count]]

    def replacements(
        self, idle: Sequence[Candidate], round: int, count: int, staying: Sequence[Candidate]
    ) -> list[str]:
        return PowerOfChoice(self.candidates, count, self.metric, self.seed).select(idle, round)

    def _draw(self, candidate: Candidate, round: int) -> float:
        """Return a candidate's random sort key, which tends to be smaller for those with more examples n.

        The key -log(u) / n gives the order of u^(1/n), largest first, but does not round to 1 for large n.
        """
        return -math.log(uniform(self.seed, round, candidate.learner)) / max(candidate.examples, 1)
