"""The manifest of an archive."""

from datetime import datetime
from typing import Annotated, Self

from pydantic import BaseModel, ConfigDict, Field, StringConstraints, ValidationError, model_validator

from metisfl.federation.partitions import PartitionPlan
from metisfl.formats import FIRST_STATE, NewerFormatError, newest_state
from metisfl.wire.limits import GLOBAL_MODEL, MODEL_NAME

MANIFEST = "metisfl-archive.json"
HISTORY = "history.sqlite"
MODELS = "models"

MAX_MANIFEST_BYTES = 4 << 20

_FormatNumber = Annotated[int, Field(ge=FIRST_STATE)]
_Count = Annotated[int, Field(ge=0, lt=1 << 60)]
FROZEN_FILE = "frozen.safetensors"
"""The file in `MODELS` with the tensors that never change, which all versions share."""

_MemberName = Annotated[
    str,
    StringConstraints(
        pattern=rf"^(history\.sqlite|models/(v[0-9]{{6,12}}(-rule|-model-{MODEL_NAME})?|frozen)\.safetensors)$"
    ),
]
_Text = Annotated[str, StringConstraints(min_length=1, max_length=253)]


def model_file(version: int, name: str = GLOBAL_MODEL) -> str:
    """Return the name of a version's file in `MODELS`, or that of its named model `name`.

    The name is built from the number instead of being read from the archive, so it cannot point to another folder.
    """
    return f"v{version:06d}.safetensors" if name == GLOBAL_MODEL else f"v{version:06d}-model-{name}.safetensors"


def rule_state_file(version: int) -> str:
    """Name of the file with the state that the aggregation rule keeps with a version."""
    return f"v{version:06d}-rule.safetensors"


class ArchiveError(Exception):
    """The file is not an archive, or it is damaged. Nothing has been created from it."""


class _Document(BaseModel):
    model_config = ConfigDict(frozen=True, extra="forbid")


class Member(_Document):
    """A file of the archive, by its path in the state directory."""

    name: _MemberName
    bytes: _Count
    sha256: Annotated[str, StringConstraints(pattern=r"^[0-9a-f]{64}$")]

    @property
    def is_rule_state(self) -> bool:
        return self.name.endswith("-rule.safetensors") and "-model-" not in self.name


class Manifest(_Document):
    """The first member of an archive. The other members follow in the order of `members`."""

    format: _FormatNumber = FIRST_STATE
    """Format of the state directory in the archive; see `metisfl.formats`."""
    release: _Text
    """Release of MetisFL that wrote the archive."""
    created: datetime
    federation: _Text
    uid: _Text
    version: _Count | None = None
    """Newest version of the model, and so the number of committed rounds. None for a federation with analyses, whose
    results are in the history."""
    plan: PartitionPlan
    members: list[Member]

    @property
    def content(self) -> str:
        """What the archive holds, for messages, such as `version 3`."""
        return "the results" if self.version is None else f"version {self.version}"

    @model_validator(mode="after")
    def _check_members(self) -> Self:
        names = [member.name for member in self.members]
        if names.count(HISTORY) != 1 or len(set(names)) != len(names):
            raise ValueError(f"members: {HISTORY} once, and each model once, were expected")
        return self

    @classmethod
    def parse(cls, text: bytes) -> Manifest:
        """Read a manifest. Raises ArchiveError, with different messages for a newer format and for damage."""
        try:
            origin = _FormatAndRelease.model_validate_json(text)
            if origin.format > newest_state():
                raise ArchiveError(str(NewerFormatError(origin.format, newest_state(), origin.release)))
            return cls.model_validate_json(text)
        except ValidationError as error:
            first_error = error.errors()[0]
            where = ".".join(map(str, first_error["loc"])) or MANIFEST
            raise ArchiveError(f"its manifest cannot be read: {where}: {first_error['msg']}") from error


class _FormatAndRelease(BaseModel):
    format: _FormatNumber
    release: str = ""
