"""The errors of tables."""

from collections.abc import Iterator
from contextlib import contextmanager

from metisfl.exits import ConfidentialError, DataError

_SHOWN_CHARACTERS = 60


class TableError(ConfidentialError, DataError):
    """A table cannot be read, or does not match `spec.table`. The controller only hears the name of the column."""

    def __init__(self, message: str, column: str | None = None) -> None:
        subject = "the table" if column is None else f"column '{column}' of the table"
        super().__init__(message, shared=f"{subject} cannot be used; the learner's log says why")
        self.column = column


class CellError(Exception):
    """A cell of a column cannot be converted. `index` is the first such cell, and `count` is their number."""

    def __init__(self, index: int, problem: str, count: int = 1) -> None:
        super().__init__(problem)
        self.index = index
        self.count = count

    def at(self, row: int, column: str) -> str:
        """Return the message, with the cell's place."""
        more = f" (the first of {self.count} such cells)" if self.count > 1 else ""
        return f"row {row}, column '{column}'{more}: {self}"


def shown(text: object) -> str:
    """Shorten and quote a text for a message, so that stray spaces are visible."""
    return repr(str(text)[:_SHOWN_CHARACTERS])


@contextmanager
def decoding(what: str) -> Iterator[None]:
    """Turns the errors of a library that reads `what`, such as "a gzip file", into TableError."""
    try:
        yield
    except TableError:
        raise
    except Exception as error:  # noqa: BLE001 - the libraries raise many types for damaged files
        raise TableError(f"it cannot be read as {what}: {type(error).__name__}: {error}") from None
