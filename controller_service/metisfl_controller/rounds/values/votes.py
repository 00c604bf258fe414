"""The outcomes of votes (`metisfl.wire.votes`), and the best version that follows from them. Pure.

A version is compared with the best one so far by their totals if both have one, and otherwise by a vote.
"""

from collections.abc import Sequence, Set
from dataclasses import dataclass

from metisfl.api import BestVersion
from metisfl.local_baseline import Criterion
from metisfl.spec.termination import MetricSource
from metisfl.text import plural

VOTES = "votes"
"""The `metric` of a best version that has no total."""


@dataclass(frozen=True)
class Vote:
    """The comparison of `version` with `rival`. It has no voters if too few sites could vote."""

    version: int
    rival: int | None
    """None if there was no best version yet. `version` then wins without a vote."""

    criterion: Criterion
    voters: int = 0
    better: int = 0
    worse: int = 0

    @property
    def is_decided(self) -> bool:
        return self.voters > 0

    @property
    def is_won(self) -> bool:
        return self.is_decided and (self.rival is None or self.better > self.worse)


@dataclass(frozen=True)
class Lead:
    """Which version is the best after the vote on `version`."""

    version: int
    best: int
    later_versions: int
    """How many later versions were compared with it."""

    can_get_total: bool = False
    """Whether it has no total, and all sites are back to evaluate it."""


def best_with_votes(
    by_totals: BestVersion | None, with_totals: Set[int], votes: Sequence[Vote], criterion: Criterion
) -> BestVersion | None:
    """Return the best version, with a remark if totals alone have not chosen it from all versions.

    `by_totals` is the best of the versions `with_totals`, and `votes` are in the order of their versions.
    """
    decided = {vote.version: vote for vote in votes if vote.is_decided and vote.criterion == criterion}
    winner = next((vote for vote in reversed(decided.values()) if vote.is_won), None)
    best = by_totals
    if winner is not None and winner.version not in with_totals:
        best = _chosen_by(winner)
    compared = with_totals | decided.keys()
    uncompared = [vote.version for vote in votes if vote.version not in compared]
    if best is None or not uncompared:
        return best

    which = "could be compared" if decided.keys() - with_totals else "have metrics"
    among = f"best of the {len(compared)} versions that {which}" if len(compared) > 1 else "no other has metrics"
    other = "the last one" if uncompared[-1] > max(compared) else "another one"
    remark = "; ".join(filter(None, [best.remark, f"{among}, and {other} may be better"]))
    return best.model_copy(update={"remark": remark})


def _chosen_by(vote: Vote) -> BestVersion:
    metric = vote.criterion.metric
    if vote.rival is None:
        remark = f"no later version has a better {metric} at most sites"
    else:
        remark = f"{vote.better} of {plural(vote.voters, 'site')} find its {metric} better than version {vote.rival}'s"
    return BestVersion(
        version=vote.version,
        metric=VOTES,
        source=MetricSource.LEARNERS,
        value=vote.better,
        voters=vote.voters,
        remark=remark,
    )
