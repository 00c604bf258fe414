"""The controller's settings, read from the environment at startup."""

import os
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from metisfl.host.files import TextError, read_text
from metisfl.logs import LogFormat
from metisfl.settings import SettingsError, SettingsReader, parse_integer
from metisfl.variables import ControllerVariable as Variable
from metisfl_controller.cgroups import available_cpus


@dataclass(frozen=True)
class Address:
    host: str
    port: int

    @classmethod
    def parse(cls, text: str) -> Address:
        """Parse host:port. Raises ValueError for any other text."""
        host, _, port = text.rpartition(":")
        if not host:
            raise ValueError(text)
        return cls(host.strip("[]"), parse_integer(port, 0, 65535))

    def __str__(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"


TICK_SECONDS = 0.5
"""Interval at which the state machine is told the time."""

LEASE_SECONDS = 20
MAX_FILE_BYTES = 4 << 20


@dataclass(frozen=True)
class Settings:
    """The controller's settings. docs/reference/settings.md describes the environment variables."""

    federation_file: Path
    state_dir: Path
    grpc_address: Address
    http_address: Address
    threads: int
    lease_seconds: int = LEASE_SECONDS
    checkpoints: bool = True
    adopt_state: bool = False
    continue_before: float | None = None
    restore_id: str = ""
    source_sha256: str = ""
    code_sha256: str = ""
    code_folders: tuple[Path, ...] = ()
    frozen_code: Path | None = None
    partition_plan: Path | None = None
    federation_uid: str | None = None
    endpoint_file: Path | None = None
    tls_dir: Path | None = None
    certificate_seconds: int | None = None
    announced_pods: bool = False
    api_token_file: Path | None = None
    metrics_token_sha256: str = ""
    user_actions: bool = False
    earlier_controller: str | None = None
    earlier_token_file: Path | None = None
    log_format: LogFormat = "json"
    log_level: str = "INFO"

    @classmethod
    def parse(cls, environment: Mapping[str, str]) -> Settings:
        """Read the settings from environment variables. Raises SettingsError, which lists all problems."""
        reader = SettingsReader(environment)
        cpus = available_cpus()
        settings = cls(
            federation_file=Path(reader.required(Variable.FEDERATION_FILE, "the file with the Federation")),
            state_dir=Path(reader.required(Variable.STATE_DIR, "the directory for models and history")),
            grpc_address=_address(reader, Variable.GRPC_ADDRESS, "0.0.0.0:50051"),
            http_address=_address(reader, Variable.HTTP_ADDRESS, "0.0.0.0:8080"),
            threads=min(reader.integer(Variable.THREADS, 1) or cpus, cpus),
            lease_seconds=reader.integer(Variable.LEASE_SECONDS, 2) or LEASE_SECONDS,
            checkpoints=reader.flag(Variable.CHECKPOINTS, default=True),
            adopt_state=reader.flag(Variable.ADOPT_STATE),
            continue_before=reader.parsed(Variable.CONTINUE_BEFORE, None, float, "seconds since the epoch"),
            restore_id=reader.text(Variable.RESTORE_ID),
            source_sha256=reader.text(Variable.SOURCE_SHA256),
            code_sha256=reader.text(Variable.CODE_SHA256),
            frozen_code=reader.path(Variable.FROZEN_CODE),
            code_folders=tuple(Path(path) for path in reader.text(Variable.CODE_FOLDERS).split(os.pathsep) if path),
            partition_plan=reader.path(Variable.PARTITION_PLAN),
            federation_uid=reader.text(Variable.FEDERATION_UID) or None,
            endpoint_file=reader.path(Variable.ENDPOINT_FILE),
            tls_dir=reader.path(Variable.TLS_DIR),
            certificate_seconds=reader.integer(Variable.CERTIFICATE_SECONDS, 1),
            announced_pods=reader.flag(Variable.ANNOUNCED_PODS),
            api_token_file=reader.path(Variable.API_TOKEN_FILE),
            metrics_token_sha256=reader.text(Variable.METRICS_TOKEN_SHA256),
            user_actions=reader.flag(Variable.USER_ACTIONS),
            earlier_controller=reader.text(Variable.EARLIER_CONTROLLER) or None,
            earlier_token_file=reader.path(Variable.EARLIER_TOKEN_FILE),
            log_format=reader.log_format(Variable.LOG_FORMAT, "json"),
            log_level=reader.log_level(Variable.LOG_LEVEL),
        )
        if settings.announced_pods and settings.api_token_file is None:
            reader.problems.append(
                "METISFL_ANNOUNCED_PODS requires METISFL_API_TOKEN_FILE: without a token, anyone could announce pods"
            )
        if settings.user_actions and settings.api_token_file is None:
            reader.problems.append(
                "METISFL_USER_ACTIONS is true and METISFL_API_TOKEN_FILE is not set: anybody could stop the run"
            )
        reader.check()
        return settings


def _address(reader: SettingsReader, name: str, default: str) -> Address:
    return reader.parsed(name, Address.parse(default), Address.parse, f"host:port, such as {default}")


def text_in(setting: str, file: Path) -> str:
    """The content of a file that a setting names. Raises SettingsError, which names the setting."""
    try:
        return read_text(file, MAX_FILE_BYTES)
    except OSError as error:
        raise SettingsError(f"{setting}={file}: {error.strerror or error}") from error
    except TextError as error:
        raise SettingsError(f"{setting}={file}: {error}") from error
