"""Structured logs: JSON lines in pods, readable lines on a terminal, both with the same context.

Context (federation, learner, round) is bound once to a LoggerAdapter and added to every line that it writes.
"""

import logging
import sys
from collections.abc import Mapping, MutableMapping
from typing import Any, Literal

from pythonjsonlogger.json import JsonFormatter

LogFormat = Literal["json", "text"]


_WARNINGS_ONLY = (
    *("PIL", "asyncio", "grpc", "hpack", "httpcore", "httpx", "matplotlib", "numba", "urllib3"),
    *("uvicorn.access", "uvicorn.error"),
)
"""Libraries that log their own internals. Level DEBUG is for this program and for learners' code."""


class ContextLogger(logging.LoggerAdapter[logging.Logger]):
    """A logger with fields that are added to every line. `bind` returns a logger with more fields."""

    def __init__(self, logger: logging.Logger, context: Mapping[str, object]) -> None:
        super().__init__(logger, dict(context))

    def bind(self, **context: object) -> ContextLogger:
        return ContextLogger(self.logger, {**(self.extra or {}), **context})

    def process(self, msg: Any, kwargs: MutableMapping[str, Any]) -> tuple[Any, MutableMapping[str, Any]]:
        kwargs["extra"] = {"context": {**(self.extra or {}), **kwargs.pop("extra", {})}}
        return msg, kwargs


class _TextFormatter(logging.Formatter):
    def format(self, record: logging.LogRecord) -> str:
        """Format a record, and append its context fields in brackets to its first line."""
        text = super().format(record)
        context = getattr(record, "context", {})
        # Some values come from peers, which must not be able to write lines of their own.
        fields = " ".join(f"{key}={value}" for key, value in context.items()).replace("\n", "\\n").replace("\r", "\\r")
        first_line, newline, rest = text.partition("\n")
        return f"{first_line}  [{fields}]{newline}{rest}" if fields else text


class _JsonFormatter(JsonFormatter):
    def process_log_record(self, log_data: dict[str, Any]) -> dict[str, Any]:
        log_data.update(log_data.pop("context", None) or {})
        return log_data


def configure(form: LogFormat, level: str = "INFO") -> None:
    """Write this process's logs to standard error in the given format. Call it once, from `__main__`."""
    handler = logging.StreamHandler(sys.stderr)
    if form == "json":
        handler.setFormatter(
            _JsonFormatter(
                "{asctime}{levelname}{name}{message}",
                style="{",
                rename_fields={"asctime": "time", "levelname": "level", "name": "logger"},
            )
        )
    else:
        handler.setFormatter(_TextFormatter("{asctime} {levelname:<7} {message}", datefmt="%H:%M:%S", style="{"))
    logging.basicConfig(level=level, handlers=[handler], force=True)
    for library in _WARNINGS_ONLY:
        logging.getLogger(library).setLevel(logging.WARNING)


def logger(name: str, **context: object) -> ContextLogger:
    """A logger for one module, with context fields."""
    return ContextLogger(logging.getLogger(name), context)
