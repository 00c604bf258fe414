"""What an external site needs to know of a federation to run a group for it (`metisfl join --aggregate`)."""

from collections.abc import Sequence
from pathlib import Path
from typing import Any, Self

from pydantic import BaseModel, ConfigDict, field_validator

from metisfl.federation.groups import derive_group
from metisfl.federation.inheritance import MASKS, SENT_TO_SITES
from metisfl.host.files import write_private
from metisfl.spec import Federation, LearnerGroup
from metisfl.spec.aggregators import ParentSpec
from metisfl.spec.privacy import MAX_LEARNERS, SecureAggregationSpec

_FILE = "group-terms.json"

OUTDATED_FILE = "group-outdated"
"""The file in its state directory with which an aggregator asks `metisfl join` to start the group on new terms."""


class GroupTerms(BaseModel):
    """The parent's response to the aggregator's Join, as far as it concerns the group."""

    model_config = ConfigDict(frozen=True)

    parent: ParentSpec
    federation_uid: str
    earlier_uids: list[str] = []
    """The federations that the parent continues, from an archive or their volume."""

    parameters: dict[str, str]
    """The federation's parameters, overridden by the site's."""

    settings: dict[str, Any]
    """The inherited fields of the spec, by path."""

    why_not_masked: str = ""
    """A line for the site, if its group uses no masks although the federation has them."""

    @field_validator("settings")
    @classmethod
    def _only_inherited_fields(cls, settings: dict[str, Any]) -> dict[str, Any]:
        """Refuse settings that groups do not inherit. A parent must not configure a site's code or files, and an
        unknown setting must not be dropped."""
        if unknown := sorted(settings.keys() - SENT_TO_SITES):
            raise ValueError(f"this release cannot apply {', '.join(unknown)} to a group")
        SecureAggregationSpec.model_validate(settings.get(MASKS, {}))
        return settings

    def for_size(self, learners: int) -> Self:
        """Return the terms for a group of up to this many learners.

        If the group is too small or too large for masks, they are turned off.
        """
        if MASKS not in self.settings:
            return self
        min_contributors = SecureAggregationSpec.model_validate(self.settings[MASKS]).min_contributors
        if min_contributors <= learners <= MAX_LEARNERS:
            return self
        message = (
            f"secure aggregation needs {min_contributors} to {MAX_LEARNERS} learners, and the site's group has "
            f"{learners}: the site's own controller can read their updates, and only their mean is masked for the "
            "federation"
        )
        settings = {path: value for path, value in self.settings.items() if path != MASKS}
        return self.model_copy(update={"settings": settings, "why_not_masked": message})

    def federation(
        self, entrypoint: str, members: Sequence[LearnerGroup], command: Sequence[str] | None = None
    ) -> Federation:
        """Build the federation that the group runs on these terms, with the site's own code. Raises SpecError."""
        settings = {**self.settings, "learner.entrypoint": entrypoint, "learner.command": command}
        return derive_group(
            name=self.parent.federation,
            parent=self.parent,
            settings=settings,
            members=members,
            parameters=self.parameters,
        )

    def save(self, state_dir: Path) -> None:
        """Record in the aggregator's state directory that its group runs on these terms. Raises OSError."""
        write_private(state_dir / _FILE, self.model_dump_json(by_alias=True).encode())

    @classmethod
    def saved(cls, state_dir: Path) -> Self | None:
        """The terms that were saved in a state directory; None if this release can read none there. Raises OSError."""
        try:
            return cls.model_validate_json((state_dir / _FILE).read_bytes())
        except FileNotFoundError, ValueError:
            return None
