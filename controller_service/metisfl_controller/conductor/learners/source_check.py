"""Checks that learners which divide one source really have the same data, which the spec cannot prove."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from metisfl.api.reasons import RunReason
from metisfl.api.warnings import WarningReason
from metisfl.federation.locations import Location
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.wire.sources import FINGERPRINT_PARTS, ROOT, UNNAMED
from metisfl_controller.rounds import messages as m
from metisfl_controller.state.parts.checkpoints import Checkpoints
from metisfl_controller.state.parts.membership import Membership
from metisfl_controller.state.registry import Learner, Registry
from metisfl_controller.state.warnings import WarningList

_LEAST_EQUAL_PARTS = FINGERPRINT_PARTS // 4
"""Sources with fewer equal parts differ. A source may grow while learners start, and different ones have hardly any."""

_ADVICE = (
    "give each site a learner group with its own volume or its own absolute path, or let the code use all of the data "
    "instead of divide=True or partition_of()"
)


class _Reader(NamedTuple):
    """A learner with the fingerprint that it has sent under one lease."""

    learner: Learner
    lease: str
    parts: Sequence[bytes]


@dataclass(eq=False)
class SourceCheck:
    """Compares each learner's fingerprints with those of a connected learner that divides the same source."""

    registry: Registry
    checkpoints: Checkpoints
    membership: Membership
    warnings: WarningList
    handle: Callable[[m.Event], None]
    _readers: dict[tuple[Location, str, bytes], _Reader] = field(default_factory=dict)
    """One reader for each location, parameter and key."""

    _divided: dict[str, set[str]] = field(default_factory=dict)
    """The names of the sources that each group divides."""

    def compare(self, learner: Learner, fingerprints: Sequence[pb.SourceFingerprint]) -> None:
        """Fail the run if the learner's source differs from another's before the first round.

        After that, the source may have been replaced in the meantime. A difference is then only a warning, and only
        for a learner that has not trained yet.
        """
        sources = self.registry.sources
        if learner.parameters != sources.parameters.get(learner.group):
            return  # The spec has changed since the learner joined, and it will join again.
        for fingerprint in fingerprints:
            if fingerprint.parameter not in sources.names(learner.group):
                continue
            location = sources.location(learner.group, fingerprint.parameter)
            if location is None or len(fingerprint.parts) != FINGERPRINT_PARTS:
                continue
            # Groups may mount one volume at different folders.
            parameter = UNNAMED if fingerprint.parameter.startswith(ROOT) else fingerprint.parameter
            source = (location, parameter, fingerprint.key_id)
            other = self._readers.get(source)
            if other is None or other.learner is learner or other.learner.lease != other.lease:
                self._readers[source] = _Reader(learner, learner.lease, list(fingerprint.parts))
                continue
            equal_parts = sum(own == others for own, others in zip(fingerprint.parts, other.parts, strict=True))
            if equal_parts < _LEAST_EQUAL_PARTS:
                self._report(sorted([learner.id, other.learner.id]), parameter)

    def check_shares(self, group: str, fingerprints: Sequence[pb.SourceFingerprint]) -> None:
        """Warn if a share of a mounted folder is not read. A learner of `group` has loaded all of its data."""
        names = {fingerprint.parameter for fingerprint in fingerprints}
        if self._divided.get(group) == names:
            return
        self._divided[group] = names
        if unread := self.registry.sources.unread_shares(self._divided):
            reader, folder, other = unread[0]
            message = (
                f"group {reader} leaves a share of its data in {folder} to group {other}, which has that folder too "
                "but does not divide it, so these examples may be unused; name each group's path in the parameter data"
            )
            self.warnings.add(WarningReason.PARTITIONS_CHANGED, message)

    def _report(self, learners: list[str], parameter: str) -> None:
        source = "a source that no parameter names" if parameter == UNNAMED else f"the source in parameter {parameter}"
        problem = f"{' and '.join(learners)} divide {source}, but have found different data there"
        latest = self.checkpoints.latest
        if latest is None or latest.version == 0:
            message = f"{problem}, so each would use only a part of its own; {_ADVICE}"
            self.handle(m.Concluded(complete=False, reason=RunReason.SOURCES_DIFFER, message=message))
        elif any(learner not in self.membership.contributions for learner in learners):
            message = f"{problem}; unless it was replaced during the run, each uses only a part of its own: {_ADVICE}"
            self.warnings.add(WarningReason.PARTITIONS_CHANGED, message)
