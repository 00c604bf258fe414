"""The settings of a learner process, read from the environment at startup."""

from __future__ import annotations

import json
import logging
import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path

from metisfl.logs import LogFormat
from metisfl.variables import LearnerVariable as Variable

CONNECT_DEADLINE_SECONDS = 300.0


class SettingsError(ValueError):
    """Environment variables are missing or invalid. `problems` has one line for each."""

    def __init__(self, problems: list[str], termination_log: Path | None) -> None:
        super().__init__("; ".join(problems))
        self.problems = tuple(problems)
        self.termination_log = termination_log


@dataclass(frozen=True)
class Settings:
    """Settings of one learner process."""

    controller: str
    """host:port of the controller's gRPC."""

    entrypoint: str
    """module:Class."""

    group: str
    ordinal: int | None
    """The group and the ordinal, from 0, identify the learner. With TLS, the ordinal may be None: the controller then
    assigns it during enrolment."""

    state_dir: Path | None = None
    """Folder for data that the learner's class keeps between runs, and for the residual of codec TopK."""

    tls_dir: Path | None = None
    """Folder with the federation's root certificate and the group's bootstrap certificate. None: no encryption."""

    instance: str = ""
    """UID of the pod, for groups whose pods the operator announces."""

    parameters: Mapping[str, str] = field(default_factory=dict)
    """Parameters of this site, which override those of the federation."""

    park_after_stop: bool = False
    """Keep running after STOP until SIGTERM, because Kubernetes would restart a pod that exits."""

    share_errors: bool = False
    """Send the messages of exceptions to the controller, which may contain data, and not only their types."""

    share_metrics: bool = True
    """Whether the controller may store and show this learner's own metrics."""

    identity: Path | None = None
    peers: Path | None = None
    """Files with the learner's identity key, and with the public ones of all learners. Both or none."""

    termination_log: Path | None = None
    """File for the message of a fatal error."""

    connect_deadline_seconds: float = CONNECT_DEADLINE_SECONDS
    """How long the controller may be unreachable before the learner gives up."""

    log_format: LogFormat = "text"
    log_level: str = "INFO"

    @property
    def learner(self) -> str:
        """The learner's id, as far as it is known."""
        return self.group if self.ordinal is None else f"{self.group}-{self.ordinal}"

    @classmethod
    def from_environment(cls, environment: Mapping[str, str]) -> Settings:
        """Raises SettingsError, which lists all problems."""
        reader = _Reader(environment)
        settings = cls(
            controller=reader.matching(Variable.CONTROLLER, r".+:[0-9]{1,5}", "host:port"),
            entrypoint=reader.matching(Variable.ENTRYPOINT, r"[\w.]+:\w+", "module:Class"),
            group=reader.matching(Variable.GROUP, r".+", "the name of a learner group"),
            ordinal=reader.ordinal(),
            state_dir=reader.path(Variable.STATE_DIR),
            tls_dir=reader.tls_dir(),
            instance=environment.get(Variable.INSTANCE, ""),
            parameters=reader.parameters(),
            park_after_stop=reader.one_of(Variable.PARK_AFTER_STOP, "false", "true", "false") == "true",
            share_errors=reader.one_of(Variable.SHARE_ERRORS, "false", "true", "false") == "true",
            share_metrics=reader.one_of(Variable.SHARE_METRICS, "true", "true", "false") == "true",
            identity=reader.path(Variable.IDENTITY),
            peers=reader.path(Variable.PEERS),
            termination_log=reader.path(Variable.TERMINATION_LOG),
            connect_deadline_seconds=reader.seconds(Variable.CONNECT_DEADLINE_SECONDS, CONNECT_DEADLINE_SECONDS),
            log_format="json" if reader.one_of(Variable.LOG_FORMAT, "text", "json", "text") == "json" else "text",
            log_level=reader.one_of(Variable.LOG_LEVEL, "INFO", *logging.getLevelNamesMapping()),
        )
        if (settings.identity is None) != (settings.peers is None):
            reader.problems.append("METISFL_IDENTITY and METISFL_PEERS must be set together")
        if reader.problems:
            raise SettingsError(reader.problems, settings.termination_log)
        return settings


class _Reader:
    """Reads variables and collects problems. Returns a placeholder for invalid values."""

    def __init__(self, environment: Mapping[str, str]) -> None:
        self._environment = environment
        self.problems: list[str] = []

    def matching(self, name: str, pattern: str, expected: str) -> str:
        value = self._environment.get(name, "")
        if not value:
            self.problems.append(f"{name} is not set; it must be {expected}")
        elif not re.fullmatch(pattern, value):
            self.problems.append(f"{name} is '{value}'; it must be {expected}")
        return value

    def tls_dir(self) -> Path | None:
        """METISFL_TLS_DIR, which needs a folder for the learner's own key."""
        folder = self.path(Variable.TLS_DIR)
        if folder is not None and self.path(Variable.STATE_DIR) is None:
            self.problems.append("METISFL_STATE_DIR is not set; with METISFL_TLS_DIR it keeps the learner's own key")
        return folder

    def ordinal(self) -> int | None:
        """METISFL_LEARNER_ORDINAL, or the number at the end of METISFL_POD_NAME."""
        text = self._environment.get(Variable.ORDINAL, "")
        if text:
            if text.isdecimal():
                return int(text)
            self.problems.append(f"METISFL_LEARNER_ORDINAL is '{text}'; it must be a number from 0")
            return 0
        pod = self._environment.get(Variable.POD_NAME, "")
        found = re.search(r"-([0-9]+)$", pod)
        if found:
            return int(found.group(1))
        if not pod and self.path(Variable.TLS_DIR) is not None:
            return None
        self.problems.append(
            f"METISFL_POD_NAME is '{pod}'; it must end in -<ordinal>"
            if pod
            else (
                "neither METISFL_LEARNER_ORDINAL nor METISFL_POD_NAME is set; set one of them to give the "
                "learner's ordinal"
            )
        )
        return 0

    def parameters(self) -> dict[str, str]:
        """METISFL_PARAMETERS, a JSON object of text."""
        text = self._environment.get(Variable.PARAMETERS, "") or "{}"
        try:
            found = json.loads(text)
        except ValueError:
            found = None
        if isinstance(found, dict) and all(isinstance(value, str) for value in found.values()):
            return found
        self.problems.append('METISFL_PARAMETERS must be a JSON object of text, such as {"data": "/data"}')
        return {}

    def path(self, name: str) -> Path | None:
        value = self._environment.get(name, "")
        return Path(value) if value else None

    def one_of(self, name: str, default: str, *allowed: str) -> str:
        value = self._environment.get(name, "") or default
        if value not in allowed:
            self.problems.append(f"{name} is '{value}'; it must be one of {', '.join(allowed)}")
        return value

    def seconds(self, name: str, default: float) -> float:
        text = self._environment.get(name, "")
        if not text:
            return default
        if not re.fullmatch(r"[0-9]+(\.[0-9]+)?", text) or float(text) <= 0:
            self.problems.append(f"{name} is '{text}'; it must be a number of seconds above 0")
            return default
        return float(text)
