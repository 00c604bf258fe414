"""Parses the environment variables of the controller, learners and the operator (`metisfl.variables`).

It does not use pydantic, whose import would delay the start of every learner.
"""

import logging
import re
from collections.abc import Callable, Mapping
from pathlib import Path

from metisfl.logs import LogFormat

_MAX_INTEGER = 2**31 - 1


class SettingsError(ValueError):
    """Settings are missing or invalid. `problems` has one line for each, which names the variable."""

    def __init__(self, *problems: str) -> None:
        super().__init__("; ".join(problems))
        self.problems = problems


class SettingsReader:
    """Reads variables and collects their problems, so that `check` can report all of them at once.

    An empty variable counts as not set. For an invalid one, the methods return the default. `expected` completes the
    sentence "it must be …".
    """

    def __init__(self, environment: Mapping[str, str]) -> None:
        self._environment = environment
        self.problems: list[str] = []

    def check(self) -> None:
        """Raise SettingsError with all problems that were found while reading the settings, if there are any."""
        if self.problems:
            raise SettingsError(*self.problems)

    def text(self, name: str) -> str:
        return self._environment.get(name, "")

    def parsed[T](self, name: str, default: T, parse: Callable[[str], T], expected: str) -> T:
        """Read a variable with `parse`, which raises ValueError, or SettingsError if it has a more exact message."""
        text = self.text(name)
        try:
            return parse(text) if text else default
        except SettingsError as error:
            self.problems += error.problems
        except ValueError:
            self.problems.append(f"{name} is {text!r}; it must be {expected}")
        return default

    def required(self, name: str, expected: str, pattern: str = r"(?s).+") -> str:
        """Read a variable that must be set and match `pattern`. The result is empty if it has a problem."""
        if not self.text(name).strip():
            self.problems.append(f"{name} is not set; it must be {expected}")
            return ""
        return self.parsed(name, "", lambda text: _require_match(pattern, text), expected)

    def path(self, name: str) -> Path | None:
        text = self.text(name)
        return Path(text) if text else None

    def one_of(self, name: str, default: str, *allowed: str) -> str:
        """Read a variable that must have one of the `allowed` values."""

        def parse(text: str) -> str:
            return allowed[allowed.index(text)]  # Raises ValueError for any other text.

        return self.parsed(name, default, parse, expected=f"one of {', '.join(allowed)}")

    def flag(self, name: str, *, default: bool = False) -> bool:
        return self.one_of(name, str(default).lower(), "true", "false") == "true"

    def integer(self, name: str, minimum: int, maximum: int = _MAX_INTEGER) -> int | None:
        expected = f"a number from {minimum}"
        if maximum < _MAX_INTEGER:
            expected += f" to {maximum}"
        return self.parsed(name, None, lambda text: parse_integer(text, minimum, maximum), expected)

    def seconds(self, name: str, default: float) -> float:
        return self.parsed(name, default, _parse_seconds, "a number of seconds above 0")

    def log_format(self, name: str, default: LogFormat) -> LogFormat:
        return "json" if self.one_of(name, default, "json", "text") == "json" else "text"

    def log_level(self, name: str) -> str:
        levels = "|".join(logging.getLevelNamesMapping())
        expected = "one of DEBUG, INFO, WARNING, ERROR, CRITICAL"
        return self.parsed(name, "INFO", lambda text: _require_match(levels, text.upper()), expected)


def parse_integer(text: str, minimum: int, maximum: int) -> int:
    """Parse a whole number. Raises ValueError unless the text consists of ASCII digits and is within the limits."""
    number = int(_require_match(r"[0-9]+", text))
    if not minimum <= number <= maximum:
        raise ValueError(text)
    return number


def _parse_seconds(text: str) -> float:
    seconds = float(_require_match(r"[0-9]+(\.[0-9]+)?", text))
    if seconds <= 0:
        raise ValueError(text)
    return seconds


def _require_match(pattern: str, text: str) -> str:
    """Return `text` unchanged. Raises ValueError unless all of it matches the pattern."""
    if not re.fullmatch(pattern, text):
        raise ValueError(text)
    return text
