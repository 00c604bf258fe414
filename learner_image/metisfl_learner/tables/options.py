"""What a site can say about its file where the file itself is ambiguous."""

from __future__ import annotations

import codecs
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, fields, replace
from typing import Any, Self

from metisfl_learner.tables.errors import TableError

PREFIX = "table."


@dataclass(frozen=True)
class FileOptions:
    """Each is detected if it is None. Raises TableError for invalid values."""

    decimal: str | None = None
    """"." or ","."""

    separator: str | None = None
    encoding: str | None = None
    sheet: str | None = None
    missing: Sequence[str] = ()
    """Further markers of missing values, such as "-999"."""

    def __post_init__(self) -> None:
        if self.decimal not in (None, ".", ","):
            raise TableError(f"{PREFIX}decimal is '{self.decimal}'; it must be a point or a comma")
        if self.separator is not None and (len(self.separator.encode()) != 1 or self.separator in '"\r\n'):
            raise TableError(f"{PREFIX}separator is '{self.separator}'; it must be one character, such as ';'")
        try:
            codecs.lookup(self.encoding or "utf-8")
        except LookupError:
            raise TableError(f"{PREFIX}encoding is '{self.encoding}', which is not a known encoding") from None
        markers = self.missing.split("|") if isinstance(self.missing, str) else self.missing
        object.__setattr__(self, "missing", tuple(str(marker).strip() for marker in markers))

    def overridden_by(self, parameters: Mapping[str, str]) -> Self:
        """With a learner's parameters, such as `table.decimal`."""
        given: dict[str, Any] = {key[len(PREFIX) :]: text for key, text in parameters.items() if key.startswith(PREFIX)}
        known = [field.name for field in fields(self)]
        if unknown := given.keys() - known:
            raise TableError(f"there is no parameter {PREFIX}{min(unknown)}; those of tables are {', '.join(known)}")
        return replace(self, **given)
