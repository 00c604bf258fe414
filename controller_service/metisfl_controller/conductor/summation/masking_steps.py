"""Converts the steps of secure aggregation to messages of the wire protocol, and back."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import assert_never

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.secure_aggregation.roster import Roster
from metisfl.spec.privacy import MAX_LEARNERS
from metisfl.wire.announcements import from_message, to_message
from metisfl_controller.rounds import messages as m
from metisfl_controller.rounds.training.masked import messages as masks
from metisfl_controller.rounds.values.tasks import TaskId

MAX_SHARE_BYTES = 256
"""An encrypted pair of shares has 160 bytes."""


@dataclass(eq=False)
class StepEncoder:
    """Encodes the steps of secure aggregation (roster, shares, contributors) as task messages for learners."""

    _roster: Roster | None = None
    _members: pb.Roster | None = None
    """The roster's message, which is the same for all learners except for their position. It is kept, because creating
    it for a thousand learners takes a millisecond."""

    def encode(self, command: masks.LearnerStep) -> pb.Task:
        match command:
            case masks.SendRoster():
                step = pb.MaskingStep(roster=self._roster_message(command))
            case masks.PassShares(_, shares):
                step = pb.MaskingStep(shares=shares_message(shares))
            case masks.AskForShares(task, contributors, confirmations, aliases):
                signatures = shares_message(confirmations).shares
                contributors_message = pb.Contributors(positions=sorted(contributors), confirmations=signatures)
                if aliases:
                    number = task.base_version + 1
                    contributors_message.opened.CopyFrom(
                        pb.OpenedRounds(first=number, last=number, contributors=aliases)
                    )
                step = pb.MaskingStep(contributors=contributors_message)
            case _:
                assert_never(command)
        return pb.Task(task_id=str(command.task), kind=pb.TASK_KIND_MASKING, masking=step)

    def _roster_message(self, command: masks.SendRoster) -> pb.Roster:
        """Return the roster's message for one learner. The part that all learners share is built only once."""
        roster = command.roster
        if self._members is None or self._roster is not roster:
            self._roster = roster
            self._members = pb.Roster(
                session=roster.session,
                members=map(to_message, roster.members),
                min_contributors=roster.min_contributors,
                largest_examples=command.largest_examples,
                shifts=command.shifts,
                clipping_range=command.clipping_range or 0,
                clips=command.clipping_range is None,
            )
        message = pb.Roster(position=command.position)
        message.MergeFrom(self._members)
        return message


def event_of(learner: str, reply: pb.MaskingReply) -> m.SummationEvent:
    """The event for a learner's reply. Raises ValueError if the reply is invalid."""
    task = TaskId.parse(reply.task_id)
    if task.learner != learner:
        raise ValueError(f"the task belongs to {task.learner}")
    match reply.WhichOneof("reply"):
        case "keys":
            return masks.KeysAnnounced(task, from_message(reply.keys))
        case "shares":
            return masks.SecretsShared(task, share_contents(reply.shares))
        case "opened":
            return masks.SharesOpened(task, share_contents(reply.opened))
        case "confirmed":
            return masks.ContributorsConfirmed(task, reply.confirmed)
        case _:
            raise ValueError("the reply is empty")


def shares_message(contents: Mapping[int, bytes]) -> pb.Shares:
    return pb.Shares(shares=[pb.Share(position=position, content=content) for position, content in contents.items()])


def share_contents(shares: pb.Shares) -> dict[int, bytes]:
    """Return the content of each share by position. Raises ValueError if there are too many, or one is too large."""
    if len(shares.shares) > MAX_LEARNERS or any(len(share.content) > MAX_SHARE_BYTES for share in shares.shares):
        raise ValueError(f"at most {MAX_LEARNERS} shares of {MAX_SHARE_BYTES} bytes are taken")
    return {share.position: share.content for share in shares.shares}
