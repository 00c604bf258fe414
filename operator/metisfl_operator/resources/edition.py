"""An edition: the values that all pods of a federation must share, namely the code, the number of changes of the
learners' images, and the time of the last continuation.

When the edition changes, no new pod starts until the old ones are gone.
"""

from dataclasses import dataclass, field

from metisfl.spec import API_GROUP
from metisfl_operator.resources.source import SourceConfigMap

SOURCE_ANNOTATION = f"{API_GROUP}/source-sha256"
IMAGE_CHANGES_ANNOTATION = f"{API_GROUP}/image-changes"
CONTINUE_ANNOTATION = f"{API_GROUP}/continue-before"
RESTORE_ANNOTATION = f"{API_GROUP}/restore-id"
"""On the controller's ConfigMap: the ID of the latest restore."""


@dataclass(frozen=True)
class Edition:
    source: SourceConfigMap | None = None
    """The learners' code, if it is in a ConfigMap that exists."""

    continue_before: int | None = None
    """Seconds since the epoch. If the run has ended before this time, it continues."""

    image_changes: int = 0
    """How often the learners' images have changed. A pod's own image would not tell, as webhooks may rewrite it."""

    restore_id: str | None = None
    """The ID of the latest restore. Only the controller gets it."""

    @property
    def annotations(self) -> dict[str, str]:
        """The pods' annotations. There are none by default, so that an upgrade of the operator replaces no pods."""
        values = {
            SOURCE_ANNOTATION: self.source and self.source.sha256,
            IMAGE_CHANGES_ANNOTATION: self.image_changes or None,
            CONTINUE_ANNOTATION: self.continue_before,
        }
        return {key: str(value) for key, value in values.items() if value is not None}


FIRST_EDITION = Edition()


@dataclass(frozen=True)
class Rollout:
    """The decision about the edition that the pods should have."""

    edition: Edition = FIRST_EDITION
    annotations: dict[str, str] = field(default_factory=dict)
    """The annotations that store this decision on the controller's ConfigMap."""

    blocks_pods: bool = False
    """Whether no pod may run now."""

    continuing: bool = False
    """Whether the run continues, so that an end reported by the status or by an old controller must be ignored."""
