"""The controller's settings, read from the environment at startup."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import cast

from metisfl.host.files import TextError, read_text
from metisfl.logs import LogFormat
from metisfl.variables import ControllerVariable as Variable
from metisfl_controller.cpus import available_cpus


class SettingsError(ValueError):
    """A setting is missing or invalid. The message names it."""


@dataclass(frozen=True)
class Address:
    host: str
    port: int

    @classmethod
    def parse(cls, name: str, text: str) -> Address:
        host, _, port = text.rpartition(":")
        if not host or not _is_number(port) or int(port) > 65535:
            raise SettingsError(f"{name}={text}: expected host:port, such as 0.0.0.0:50051")
        return cls(host.strip("[]"), int(port))

    def __str__(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"


LEASE_SECONDS = 20
MAX_FILE_BYTES = 4 << 20
_LEVELS = ("DEBUG", "INFO", "WARNING", "ERROR", "CRITICAL")


@dataclass(frozen=True)
class Settings:
    """docs/settings.md describes the environment variables."""

    federation_file: Path
    state_dir: Path
    grpc_address: Address
    http_address: Address
    threads: int
    lease_seconds: int = LEASE_SECONDS
    checkpoints: bool = True
    adopt_state: bool = False
    partition_plan: Path | None = None
    federation_uid: str | None = None
    endpoint_file: Path | None = None
    tls_dir: Path | None = None
    certificate_seconds: int | None = None
    announced_pods: bool = False
    api_token_file: Path | None = None
    user_actions: bool = False
    earlier_controller: str | None = None
    earlier_token_file: Path | None = None
    log_format: LogFormat = "json"
    log_level: str = "INFO"

    @classmethod
    def parse(cls, environment: Mapping[str, str]) -> Settings:
        """Raises SettingsError."""

        def path(name: str) -> Path | None:
            return Path(environment[name]) if environment.get(name) else None

        def required(name: str) -> Path:
            found = path(name)
            if found is None:
                raise SettingsError(f"{name} is not set")
            return found

        def flag(name: str, default: bool) -> bool:
            text = environment.get(name) or str(default).lower()
            if text not in ("true", "false"):
                raise SettingsError(f"{name}={text}: expected true or false")
            return text == "true"

        def number(name: str, above: int) -> int | None:
            text = environment.get(name, "")
            if text and not (_is_number(text) and int(text) > above):
                raise SettingsError(f"{name}={text}: expected a number above {above}")
            return int(text) if text else None

        log_format = environment.get(Variable.LOG_FORMAT, "json")
        if log_format not in ("json", "text"):
            raise SettingsError(f"METISFL_LOG_FORMAT={log_format}: expected json or text")
        log_level = environment.get(Variable.LOG_LEVEL, "INFO").upper()
        if log_level not in _LEVELS:
            raise SettingsError(f"METISFL_LOG_LEVEL={log_level}: expected one of {', '.join(_LEVELS)}")
        token_file, announced_pods = path(Variable.API_TOKEN_FILE), flag(Variable.ANNOUNCED_PODS, False)
        if announced_pods and token_file is None:
            raise SettingsError(
                "METISFL_ANNOUNCED_PODS requires METISFL_API_TOKEN_FILE: without a token, anyone could announce pods"
            )
        user_actions = flag(Variable.USER_ACTIONS, False)
        if user_actions and token_file is None:
            raise SettingsError(
                "METISFL_USER_ACTIONS is true and METISFL_API_TOKEN_FILE is not set: anybody could stop the run"
            )
        threads, cpus = number(Variable.THREADS, 0), available_cpus()
        return cls(
            federation_file=required(Variable.FEDERATION_FILE),
            state_dir=required(Variable.STATE_DIR),
            grpc_address=Address.parse(Variable.GRPC_ADDRESS, environment.get(Variable.GRPC_ADDRESS, "0.0.0.0:50051")),
            http_address=Address.parse(Variable.HTTP_ADDRESS, environment.get(Variable.HTTP_ADDRESS, "0.0.0.0:8080")),
            threads=min(threads or cpus, cpus),
            lease_seconds=number(Variable.LEASE_SECONDS, 1) or LEASE_SECONDS,
            checkpoints=flag(Variable.CHECKPOINTS, True),
            adopt_state=flag(Variable.ADOPT_STATE, False),
            partition_plan=path(Variable.PARTITION_PLAN),
            federation_uid=environment.get(Variable.FEDERATION_UID) or None,
            endpoint_file=path(Variable.ENDPOINT_FILE),
            tls_dir=path(Variable.TLS_DIR),
            certificate_seconds=number(Variable.CERTIFICATE_SECONDS, 0),
            announced_pods=announced_pods,
            api_token_file=token_file,
            user_actions=user_actions,
            earlier_controller=environment.get(Variable.EARLIER_CONTROLLER) or None,
            earlier_token_file=path(Variable.EARLIER_TOKEN_FILE),
            log_format=cast(LogFormat, log_format),
            log_level=log_level,
        )


def text_in(setting: str, file: Path) -> str:
    """The content of a file that a setting names. Raises SettingsError, which names the setting."""
    try:
        return read_text(file, MAX_FILE_BYTES)
    except OSError as error:
        raise SettingsError(f"{setting}={file}: {error.strerror or error}") from error
    except TextError as error:
        raise SettingsError(f"{setting}={file}: {error}") from error


def _is_number(text: str) -> bool:
    return text.isascii() and text.isdigit() and len(text) < 10
