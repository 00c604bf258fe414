"""The exchange of keys and shares for one masked sum (`metisfl.secure_aggregation`)."""

import secrets
from collections.abc import Mapping, Set
from functools import cached_property

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.secure_aggregation.roster import Announcement, Roster
from metisfl.wire.announcements import from_message, to_message
from metisfl_controller.conductor.summation.masking_steps import share_contents, shares_message
from metisfl_controller.conductor.tables.sums.streams import SumStream


class Exchange:
    """Collects the learners' keys, and then their shares. The first use of `roster` ends the collection of keys."""

    def __init__(self, members: Mapping[str, SumStream], min_contributors: int) -> None:
        self.task_id = secrets.token_hex(16)
        self.keys: dict[str, Announcement] = {}
        self.shares: dict[str, Mapping[int, bytes]] = {}
        """The encrypted shares, by sender and by the position of the recipient."""
        self._members = members
        self._min_contributors = min_contributors

    def is_complete_for(self, members: Mapping[str, SumStream], min_contributors: int) -> bool:
        """Return whether this exchange was made for exactly these members, and has the keys and shares of them all.

        The members' streams are compared too, because a learner with a new stream has lost its secrets.
        """
        is_same_setup = (members, min_contributors) == (self._members, self._min_contributors)
        return is_same_setup and self.shares.keys() == members.keys() == self.keys.keys()

    def add_keys(self, learner: str, reply: pb.MaskingReply) -> None:
        """Record a learner's keys. Raises ValueError if they are invalid."""
        self.keys[learner] = from_message(reply.keys)

    def add_shares(self, learner: str, reply: pb.MaskingReply) -> None:
        self.shares[learner] = share_contents(reply.shares)

    @cached_property
    def positions(self) -> Mapping[str, int]:
        """The position of each learner. The order is random, because it determines the neighbours."""
        order = secrets.SystemRandom().sample(sorted(self.keys), len(self.keys))
        return {learner: position for position, learner in enumerate(order)}

    @cached_property
    def roster(self) -> Roster:
        """The learners' keys in the order of their positions. Raises ValueError."""
        return Roster(self.task_id, tuple(self.keys[learner] for learner in self.positions), self._min_contributors)

    def positions_of(self, learners: Set[str]) -> list[int]:
        return sorted(self.positions[learner] for learner in learners)

    def rosters(self) -> dict[str, pb.Roster]:
        """Return the roster's message for each learner that has sent keys. Raises ValueError."""
        members = [to_message(member) for member in self.roster.members]
        return {
            learner: pb.Roster(
                session=self.task_id, members=members, position=position, min_contributors=self._min_contributors
            )
            for learner, position in self.positions.items()
        }

    def shares_for(self, learner: str) -> pb.Shares:
        """Return the shares that were encrypted for a learner, by the position of their sender."""
        recipient = self.positions[learner]
        shares_by_sender = {
            self.positions[sender]: shares[recipient] for sender, shares in self.shares.items() if recipient in shares
        }
        return shares_message(shares_by_sender)
