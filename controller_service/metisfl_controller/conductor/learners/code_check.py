"""Compares the digests of code that learners send in Join. They detect mistakes: a site can send any digest."""

import re
import zipfile
from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence, Set
from dataclasses import dataclass, field
from pathlib import Path
from tempfile import TemporaryDirectory

from metisfl.api.warnings import WarningReason
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.spec import FederationSpec
from metisfl.spec.studies import ENTRYPOINT as BUILT_IN
from metisfl.text import listed
from metisfl.user_code.code_digest import SHOWN_DIGITS, code_of
from metisfl.user_code.kept_code import unpacked
from metisfl_controller.state.learner_code import CodeRecord, LearnerCode
from metisfl_controller.state.parts.checkpoints import Checkpoints
from metisfl_controller.state.registry import Registry
from metisfl_controller.state.warnings import WarningList

_COORDINATOR = "the coordinator"
_MAX_NAMES = 5


@dataclass(eq=False)
class CodeCheck:
    """Checks the code of joining learners. `spec` returns the latest spec. `expected` is the digest of the
    coordinator's own copy at the start, or empty if it is unknown. `folders` says where that copy is, if the controller
    can read it."""

    spec: Callable[[], FederationSpec]
    registry: Registry
    record: CodeRecord
    checkpoints: Checkpoints
    warnings: WarningList
    expected: str = ""
    folders: Sequence[Path] = ()
    _edited: str = field(default="", init=False)
    """The digest of the coordinator's copy of the code, as it was last read. It can be edited without a restart."""

    def __post_init__(self) -> None:
        if self.folders and not self.expected:
            self.expected = self._read_digest()

    def refusal(self, request: pb.JoinRequest) -> str | None:
        """Return why a learner may not join with its code, or None if it may."""
        if request.code_sha256 and not re.fullmatch("[0-9a-f]{64}", request.code_sha256):
            return "code_sha256 is not a hexadecimal SHA-256"
        if request.only_to_leave or not self.spec().learner.same_code:
            return None
        if not request.code_sha256:
            if not self._is_external(request.group):
                return None
            return (
                "learner.sameCode is set, and this learner sends no digest of its code: that needs an entrypoint in "
                "a Python file"
            )

        required = self._required_digest(f"{request.group}-{request.ordinal}")
        if required in ("", request.code_sha256):
            return None
        return (
            f"learner.sameCode is set, and this learner's code is {request.code_sha256[:SHOWN_DIGITS]}, not "
            f"{required[:SHOWN_DIGITS]}: use the same files and entrypoint as the federation"
        )

    def _required_digest(self, learner: str) -> str:
        """Return the digest that this learner must have, or an empty text if any will do. Until there is a model, the
        code may still change."""
        record = self.record
        if self.checkpoints.latest is not None:
            # The first learner in the record sets the standard, with its latest code.
            latest_digests = (record.latest(entry.learner) for entry in record)
            return next(latest_digests, self.expected)
        digests_of_others = (entry.sha256 for entry in record if entry.learner != learner)
        return self.expected or next(digests_of_others, "")

    def joined(self, learner: str, request: pb.JoinRequest) -> None:
        """Record the learner's code, and warn if it differs from the coordinator's, from that of other learners, or
        from its earlier code."""
        if not request.code_sha256:
            return
        previous_digest = self.record.latest(learner)
        if request.code_sha256 != previous_digest:
            self._record(learner, request)
        if not request.only_to_leave and self._has_own_code:
            self._compare(request.code_sha256, previous_digest)

    @property
    def _has_own_code(self) -> bool:
        """Whether the study has a learner class of its own. The digest of the built-in one only shows the release."""
        return self.spec().learner.entrypoint != BUILT_IN

    def _record(self, learner: str, request: pb.JoinRequest) -> None:
        """Record from which round a learner uses its new code, and warn if the code has changed during the run."""
        record = self.record
        warnings = self.warnings
        latest = self.checkpoints.latest
        first_round = 1 if latest is None else latest.version + 1
        record.add(LearnerCode(learner, first_round, request.code_sha256), replace=latest is None)

        # An edit of learner.sourceRef has one warning for all pods.
        has_shared_warning = warnings.get(WarningReason.CODE_CHANGED, "") is not None
        is_already_reported = has_shared_warning and not self._is_external(request.group)
        entries = record.of(learner)
        if len(entries) > 1 and self._has_own_code and not is_already_reported:
            revisions = ", ".join(f"{entry.sha256[:SHOWN_DIGITS]} from round {entry.first_round}" for entry in entries)
            warnings.add(
                WarningReason.CODE_CHANGED, f"its code has changed during the run: {revisions}", learner=learner
            )

    def _compare(self, sha256: str, before: str) -> None:
        """Add or withdraw the warning CodeDiffers, after a learner has joined with the code `sha256`. `before` is its
        previous code, or empty if it has had none."""
        record = self.record
        warnings = self.warnings
        coordinator_digest = self._coordinator_digest(sha256)
        digests = {*record.digests, coordinator_digest or sha256}
        if len(digests) == 1:
            warnings.withdraw(WarningReason.CODE_DIFFERS, "")
            return

        # An absent site may be about to approve the new code, and is compared when it returns. Without the
        # coordinator's code, absent sites are all that a new learner can be compared with.
        includes_absent_sites = not coordinator_digest and not before
        users_by_digest: defaultdict[str, set[str]] = defaultdict(set)
        for name, digest in record.latest_of_all().items():
            if includes_absent_sites or self.registry.is_present(name):
                users_by_digest[digest].add(name)
        if coordinator_digest:
            users_by_digest[coordinator_digest].add(_COORDINATOR)

        if len(users_by_digest) > 1:
            advice = "unless that is intended, let all sites join with the same files"
            warnings.add(
                WarningReason.CODE_DIFFERS, f"the code differs: {_describe_digests(users_by_digest)}; {advice}"
            )
        elif digests == {sha256, before}:
            # Only absent sites still have the code that this learner has replaced. If it trained, CodeChanged says so.
            warnings.withdraw(WarningReason.CODE_DIFFERS, "")

    def _coordinator_digest(self, sha256: str) -> str:
        """Return the digest of the coordinator's code with which a learner's `sha256` is compared, or an empty text if
        it is unknown. An edit of the coordinator's files counts as soon as a learner joins with it."""
        if self.folders and sha256 not in (self.expected, self._edited):
            self._edited = self._read_digest()
        return sha256 if sha256 == self._edited else self.expected

    def _read_digest(self) -> str:
        """Return the digest of the code in the first of `folders` that has it; empty if it cannot be read."""
        try:
            with TemporaryDirectory() as scratch:
                folders = [unpacked(folder, Path(scratch)) for folder in self.folders]
                return code_of(self.spec().learner.entrypoint, folders).sha256
        except OSError, zipfile.BadZipFile:
            return ""

    def _is_external(self, name: str) -> bool:
        return any(group.external and group.name == name for group in self.spec().learner_groups)


def _describe_digests(users: Mapping[str, Set[str]]) -> str:
    """Return a text that lists each digest with its `users`, beginning with the digest that has the fewest."""
    digests = sorted(users, key=lambda digest: (len(users[digest]), min(users[digest])))
    return "; ".join(f"{digest[:SHOWN_DIGITS]} at {listed(sorted(users[digest]), _MAX_NAMES)}" for digest in digests)
