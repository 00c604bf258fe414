"""The controller's configuration files, which may change while it runs.

In a cluster, they come from a mounted ConfigMap, which the kubelet updates within about a minute.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, replace
from pathlib import Path

from metisfl.api.configuration import configuration_digest
from metisfl.extensions.loading import ExtensionError, load_all
from metisfl.federation.earlier_defaults import with_earlier_defaults
from metisfl.federation.partitions import PartitionPlan
from metisfl.logs import ContextLogger
from metisfl.settings import SettingsError
from metisfl.spec import Federation, FederationFile, SpecError
from metisfl.spec.constraints import immutable_changes
from metisfl.variables import ControllerVariable
from metisfl_controller.libraries import allow_scipy
from metisfl_controller.settings import text_in

POLL_SECONDS = 2.0


@dataclass(frozen=True)
class Configuration:
    """A Federation, the partition plan, and the digest of both files."""

    federation: Federation
    plan: PartitionPlan
    digest: str

    def with_earlier_defaults(self) -> Configuration:
        """Return this configuration for a run that keeps the defaults of the release with which it began."""
        return replace(self, federation=with_earlier_defaults(self.federation))


@dataclass(frozen=True)
class ConfigurationFiles:
    """The paths of the configuration. `plan` is None if there is no operator, and the plan is then derived from the
    federation."""

    federation: Path
    plan: Path | None = None

    def digest(self) -> str:
        """Return the digest of both files. Raises SettingsError if a file cannot be read."""
        return configuration_digest(self._federation_text(), self._plan_text())

    def read(self) -> Configuration:
        """Read and validate both files. Raises SettingsError if a file cannot be read or a class of the user cannot be
        loaded, and SpecError if the Federation is invalid."""
        federation_text = self._federation_text()
        plan_text = self._plan_text()
        federation = FederationFile(federation_text).federation()
        _load_custom_classes(federation)
        plan = PartitionPlan.of(federation.spec) if self.plan is None else _parse_partition_plan(self.plan, plan_text)
        return Configuration(federation, plan, configuration_digest(federation_text, plan_text))

    def _federation_text(self) -> str:
        return text_in(ControllerVariable.FEDERATION_FILE, self.federation)

    def _plan_text(self) -> str:
        return "" if self.plan is None else text_in(ControllerVariable.PARTITION_PLAN, self.plan)


def _load_custom_classes(federation: Federation) -> None:
    """Load the user's classes now, so that a mistake shows before anybody trains. Raises SettingsError."""
    if federation.spec.controller_entrypoints:
        allow_scipy()
        try:
            load_all(federation.spec)
        except ExtensionError as error:
            raise SettingsError(str(error)) from error


def _parse_partition_plan(file: Path, text: str) -> PartitionPlan:
    try:
        return PartitionPlan.of_controller(text)
    except ValueError as error:
        raise SettingsError(f"METISFL_PARTITION_PLAN={file}: {error}") from error


async def follow(
    files: ConfigurationFiles,
    present: Configuration,
    amend: Callable[[Configuration], Awaitable[None]],
    warn: Callable[[str], None],
    log: ContextLogger,
    poll_seconds: float = POLL_SECONDS,
) -> None:
    """Until cancelled, call `amend` for every changed configuration.

    If one is invalid, the current one stays in effect. `warn` gets the message, and an empty one when all is well.
    """
    seen_digest = present.digest
    warn("")  # An earlier controller may have left a warning.
    while True:
        await asyncio.sleep(poll_seconds)
        try:
            if (digest := await asyncio.to_thread(files.digest)) == seen_digest:
                continue
            seen_digest = digest
            changed = await asyncio.to_thread(files.read)
            if forbidden_changes := immutable_changes(present.federation, changed.federation):
                raise SpecError(forbidden_changes)
        except (SettingsError, SpecError) as error:
            log.error("the changed configuration is ignored: %s", error)
            warn(f"the earlier configuration stays in effect: {error}")
            continue
        warn("")
        present = changed
        log.info("the configuration has changed", extra={"configuration": changed.digest})
        await amend(changed)
