"""Decides when the sites vote on a version, and stores the outcome (`rounds.values.votes`)."""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field

from metisfl_controller.rounds.evaluation.masked import TotalChoice
from metisfl_controller.rounds.machine import Machine
from metisfl_controller.rounds.values.votes import Lead, Vote
from metisfl_controller.state.history import HistoryReader
from metisfl_controller.state.parts.evaluations import Evaluations
from metisfl_controller.state.parts.results import Results
from metisfl_controller.state.parts.store_thread import StoreThread


@dataclass
class Ballots:
    """Compares each version with the best one so far, unless both have a masked total."""

    machine: Machine
    store_thread: StoreThread
    evaluations: Evaluations
    results: Results
    _refused: set[int] = field(default_factory=set)
    """The best versions that got no total although all sites were there. They are not evaluated yet again."""

    async def compare(self, version: int, total: TotalChoice, ask: Callable[[Vote], Awaitable[Vote]]) -> Lead | None:
        """Let `ask` hold a vote if one is needed, and return who leads. Returns None if no vote has compared `version`.

        `total` is the version's own, which has not been stored yet.
        """
        criterion = self.machine.plan.voted_on
        if criterion is None:
            return None
        await self.results.find_best()
        best = self.results.best
        has_total = total.question is not None or version in self.evaluations.version_metrics
        if has_total and (best is None or best.voters is None or best.version == version):
            return None

        # A restarted controller evaluates the newest version again, and the best one can be evaluated for its total.
        votes = {vote.version: vote for vote in await self.store_thread.read(HistoryReader.votes)}
        vote = votes.get(version)
        if best is not None and best.version == version and not total.absent:
            self._refused.add(version)
        if vote is None or not vote.is_decided or vote.criterion != criterion:
            votes[version] = vote = await ask(Vote(version, best.version if best else None, criterion))
            await self.store_thread.run(lambda store: store.record_vote(vote))
            if not has_total:  # Otherwise, storing the total does that.
                await self.results.find_best()
        if not vote.is_decided:
            return None

        leader = version if best is None or vote.is_won else best.version
        compared = {*self.evaluations.version_metrics, *(each.version for each in votes.values() if each.is_decided)}
        can_get_total = total.question is not None and leader != version and leader not in self._refused
        return Lead(version, leader, sum(each > leader for each in compared), can_get_total)
