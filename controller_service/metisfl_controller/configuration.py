"""The controller's configuration files, which may change while it runs.

In a cluster, they come from a mounted ConfigMap, which the kubelet updates within about a minute.

A controller never sees images, volumes and other settings of pods. `ConfigurationFiles` removes them on one machine
too, so that no test can rely on them. Instead, the operator describes each group's mounts (`resources/mounts.py`), and
`metisfl.federation.locations` resolves a path with that description. Everything that depends on who reads the same data
asks `Sources`. In tests, `tests/support/deployed.py` passes a spec through the real ConfigMap.
"""

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, replace
from pathlib import Path

from metisfl.api.configuration import configuration_digest
from metisfl.extensions.loading import ExtensionError
from metisfl.federation.configuration import SOURCES_FILE, without_operator_fields
from metisfl.federation.earlier_defaults import with_earlier_defaults
from metisfl.federation.fixed_fields import FixedValues, with_stored_defaults
from metisfl.federation.partitions import PartitionPlan
from metisfl.federation.sources import Sources
from metisfl.logs import ContextLogger
from metisfl.settings import SettingsError
from metisfl.spec import Federation, FederationFile, FederationSpec, SpecError
from metisfl.spec.checks import immutable_changes
from metisfl.variables import ControllerVariable
from metisfl_controller.custom_classes import load_all
from metisfl_controller.libraries import allow_scipy
from metisfl_controller.settings import text_in

POLL_SECONDS = 2.0


@dataclass(frozen=True)
class Configuration:
    """A Federation, who reads which data, and the digest of the files that say so."""

    federation: Federation
    sources: Sources
    digest: str

    @property
    def plan(self) -> PartitionPlan:
        return self.sources.plan

    def with_earlier_defaults(self) -> Configuration:
        """Return this configuration for a run that keeps the defaults of the release with which it began."""
        return replace(self, federation=with_earlier_defaults(self.federation))

    def with_stored_defaults(self, stored: FixedValues) -> Configuration:
        """Return this configuration for a run that may have begun with another `clippingRange` or `minTexts`."""
        return replace(self, federation=with_stored_defaults(self.federation, stored))


@dataclass(frozen=True)
class ConfigurationFiles:
    """The paths of the configuration. `plan` is None if there is no operator, and the plan is then derived from the
    federation."""

    federation: Path
    plan: Path | None = None

    def digest(self) -> str:
        """Return the digest of the files. Raises SettingsError if a file cannot be read."""
        return configuration_digest(*self._texts())

    def read(self) -> Configuration:
        """Read and validate the files. Raises SettingsError if a file cannot be read or a class of the user cannot be
        loaded, and SpecError if the Federation is invalid."""
        federation_text, plan_text, sources_text = self._texts()
        # Every controller sees only what one in a pod gets, so that local runs and tests cannot rely on more.
        federation = without_operator_fields(FederationFile(federation_text).federation())
        _load_custom_classes(federation)
        sources = self._sources(federation.spec, plan_text, sources_text)
        return Configuration(federation, sources, configuration_digest(federation_text, plan_text, sources_text))

    def _texts(self) -> tuple[str, str, str]:
        """Return the Federation, the plan and the sources. The text of a file that is not given is empty."""
        federation_text = text_in(ControllerVariable.FEDERATION_FILE, self.federation)
        if self.plan is None:
            return federation_text, "", ""
        sources_file = self.plan.with_name(SOURCES_FILE)
        sources_text = text_in(ControllerVariable.PARTITION_PLAN, sources_file) if sources_file.exists() else ""
        return federation_text, text_in(ControllerVariable.PARTITION_PLAN, self.plan), sources_text

    def _sources(self, spec: FederationSpec, plan_text: str, sources_text: str) -> Sources:
        """Return who reads which data. Unless the pods are described, equal paths count as the same data."""
        try:
            if sources_text:
                return Sources.parse(spec, sources_text)
            return Sources.on_one_machine(spec, None if self.plan is None else PartitionPlan.of_controller(plan_text))
        except ValueError as error:
            file = f" ({SOURCES_FILE} beside it)" if sources_text else ""
            raise SettingsError(f"METISFL_PARTITION_PLAN={self.plan}{file}: {error}") from error


def _load_custom_classes(federation: Federation) -> None:
    """Load the user's classes now, so that a mistake shows before anybody trains. Raises SettingsError."""
    if federation.spec.controller_entrypoints:
        allow_scipy()
        try:
            load_all(federation.spec)
        except ExtensionError as error:
            raise SettingsError(str(error)) from error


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
