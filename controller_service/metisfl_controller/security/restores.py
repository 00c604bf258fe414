"""Makes external sites wait after a restore, until the coordinator has confirmed who takes part.

The confirmation is a field of the spec, so that it takes effect together with `security.revoked`. Each restore has a
random code, because the restored spec may contain the confirmation of an earlier one.
"""

import asyncio
import secrets
from dataclasses import replace

from metisfl.api.warnings import WarningReason
from metisfl.archive.manifest import HISTORY
from metisfl.host.birth_time import birth_time
from metisfl.spec import FederationSpec
from metisfl_controller.security.setup import Security
from metisfl_controller.security.starts import Start
from metisfl_controller.settings import Settings
from metisfl_controller.state.warnings import WarningList


class RestoreGuard:
    """Call `follow` before any learner is served, and for each changed spec. Raises StateError."""

    def __init__(self, settings: Settings, uid: str, security: Security, warnings: WarningList) -> None:
        self._security = security
        self._warnings = warnings
        earlier = security.store.last_start(uid)
        start = Start(uid, birth_time(settings.state_dir / HISTORY), settings.restore_id)
        self.is_restored = start.is_restore(earlier)
        """Whether this is the first start after a restore."""
        earlier_code = earlier.awaited_code if earlier else ""
        code = f"restore-{secrets.token_hex(4)}" if self.is_restored else earlier_code
        self._start = replace(start, awaited_code=code)

    async def follow(self, spec: FederationSpec) -> None:
        """Let the sites wait, unless the spec confirms the restore. Without TLS, anybody may join anyway."""
        sites = frozenset(group.name for group in spec.learner_groups if group.external)
        code = self._start.awaited_code
        must_wait = bool(code and sites) and spec.security.tls.enabled and spec.security.confirmed_restore != code
        self._start = replace(self._start, awaited_code=code if must_wait else "")
        await asyncio.to_thread(self._security.store.record_start, self._start)

        self._security.certificates.waiting_groups = sites if must_wait else frozenset()
        if must_wait:
            self._warnings.add(
                WarningReason.RESTORE_NOT_CONFIRMED,
                "external sites wait, because the run was restored from a backup; add those that were revoked or have "
                f"left since to spec.security.revoked, and set spec.security.confirmedRestore to {code}",
            )
        else:
            self._warnings.withdraw(WarningReason.RESTORE_NOT_CONFIRMED, "")
