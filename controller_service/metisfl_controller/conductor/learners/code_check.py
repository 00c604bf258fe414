"""Compares the digests of code that learners send in Join. They detect mistakes: a site can send any digest."""

from __future__ import annotations

import re
from collections.abc import Callable
from dataclasses import dataclass

from metisfl.api.warnings import WarningReason
from metisfl.code_digest import SHOWN_DIGITS
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.spec import FederationSpec
from metisfl_controller.state.committed import CommittedState
from metisfl_controller.state.learner_code import LearnerCode


@dataclass(eq=False)
class CodeCheck:
    """`spec`: returns the latest one. `expected`: the digest of the coordinator's own copy; empty if it is unknown."""

    spec: Callable[[], FederationSpec]
    committed: CommittedState
    expected: str = ""

    def refusal(self, request: pb.JoinRequest) -> str | None:
        """Why this learner may not join; None if it may."""
        if request.code_sha256 and not re.fullmatch("[0-9a-f]{64}", request.code_sha256):
            return "code_sha256 is not a hexadecimal SHA-256"
        if request.only_to_leave or not self.spec().learner.same_code:
            return None
        if not request.code_sha256:
            if not self._is_external(request.group):
                return None
            return (
                "learner.sameCode is set, and this learner sends no digest of its code: that needs release 0.3.0 or "
                "later, and an entrypoint in a Python file"
            )
        required = self._required(f"{request.group}-{request.ordinal}")
        if required in ("", request.code_sha256):
            return None
        return (
            f"learner.sameCode is set, and this learner's code is {request.code_sha256[:SHOWN_DIGITS]}, not "
            f"{required[:SHOWN_DIGITS]}: use the same files and entrypoint as the federation"
        )

    def _required(self, learner: str) -> str:
        """Until there is a model, the code may still change."""
        record = self.committed.code
        if self.committed.latest is not None:
            return next((record.latest(entry.learner) for entry in record), self.expected)
        return self.expected or next((entry.sha256 for entry in record if entry.learner != learner), "")

    def joined(self, learner: str, request: pb.JoinRequest) -> None:
        """Record the learner's code, and warn if it differs from that of others, or from its earlier code."""
        record, warnings, latest = self.committed.code, self.committed.warnings, self.committed.latest
        if request.code_sha256 in ("", record.latest(learner)):
            return
        first_round = 1 if latest is None else latest.version + 1
        record.add(LearnerCode(learner, first_round, request.code_sha256), replace=latest is None)
        # An edit of learner.sourceRef has one warning for all pods.
        replaced = warnings.get(WarningReason.CODE_CHANGED, "") is not None and not self._is_external(request.group)
        if len(entries := record.of(learner)) > 1 and not replaced:
            editions = ", ".join(f"{entry.sha256[:SHOWN_DIGITS]} from round {entry.first_round}" for entry in entries)
            warnings.add(
                WarningReason.CODE_CHANGED, f"its code has changed during the run: {editions}", learner=learner
            )
        if differences := record.differences():
            warnings.add(WarningReason.CODE_DIFFERS, f"the learners do not run the same code: {differences}")
        else:
            # If other code has trained, CodeChanged says so.
            warnings.withdraw(WarningReason.CODE_DIFFERS, "")

    def _is_external(self, name: str) -> bool:
        return any(group.external and group.name == name for group in self.spec().learner_groups)
