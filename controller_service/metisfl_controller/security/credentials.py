"""The controller's TLS folder: the server's certificate and the client issuer. Both are read again when the files
change."""

import os
from collections.abc import Callable
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import Any

import grpc

from metisfl.logs import ContextLogger
from metisfl.tls.authority import Authority
from metisfl.tls.pem import (
    CA_FILE,
    CERTIFICATE_FILE,
    ISSUER_CERTIFICATE_FILE,
    ISSUER_KEY_FILE,
    KEY_FILE,
    KeyPair,
    PemError,
    read_certificates,
)
from metisfl.tls.verification import issuer_flaw


class CredentialsError(ValueError):
    """The TLS folder cannot be used. The message says why."""


class ServerCertificate:
    """The certificate with which the controller serves. Creating it raises CredentialsError."""

    def __init__(self, folder: Path, log: ContextLogger) -> None:
        self._files = _Watched(
            [folder / name for name in (CA_FILE, CERTIFICATE_FILE, KEY_FILE)], _server_configuration, log
        )

    def credentials(self) -> grpc.ServerCredentials:
        """Return TLS credentials that require a certificate from every client, and follow changes of the files."""

        def fetch() -> Any:
            return self._files.newest() if self._files.changed() else None

        return grpc.dynamic_ssl_server_credentials(self._files.value, fetch, require_client_authentication=True)


class TlsFolder:
    """The controller's certificates. Creating it raises CredentialsError. If renewed files cannot be read later, the
    previous ones stay in use."""

    def __init__(self, folder: Path, federation: str, log: ContextLogger) -> None:
        """Read the certificates in `folder`, for the federation whose UID is `federation`."""
        self.server = ServerCertificate(folder, log)
        self._issuer = _Watched(
            [folder / name for name in (ISSUER_CERTIFICATE_FILE, ISSUER_KEY_FILE, CA_FILE)],
            partial(_load_issuer, federation),
            log,
        )

    def issuer(self) -> Authority:
        return self._issuer.newest()


class _Watched[T]:
    """A value that `read` computes from the contents of some files."""

    def __init__(self, files: list[Path], read: Callable[..., T], log: ContextLogger) -> None:
        self._files = files
        self._read = read
        self._log = log
        self._last_signature = self._signature()
        try:
            self.value = read(*(file.read_bytes() for file in files))
        except (OSError, PemError) as error:
            raise CredentialsError(f"TLS files {', '.join(map(str, files))}: {error}") from error

    def changed(self) -> bool:
        return self._signature() != self._last_signature

    def newest(self) -> T:
        """Return the value, after reading the files again if they have changed.

        If the changed files cannot be used, the error is logged and the previous value is returned.
        """
        signature = self._signature()
        if signature != self._last_signature:
            # Not retried until the files change again.
            self._last_signature = signature
            try:
                self.value = self._read(*(file.read_bytes() for file in self._files))
                self._log.info("certificates were renewed", extra={"file": str(self._files[0])})
            except (OSError, PemError) as error:
                self._log.error("renewed certificates cannot be used, keeping the previous ones: %s", error)
        return self.value

    def _signature(self) -> tuple[tuple[int, int, int] | None, ...]:
        return tuple(map(_file_signature, self._files))


def _file_signature(file: Path) -> tuple[int, int, int] | None:
    """Return the modification time, inode and size of a file, or None if they cannot be read."""
    try:
        stat = os.stat(file)  # noqa: PTH116 - in every handshake
    except OSError:
        return None
    return stat.st_mtime_ns, stat.st_ino, stat.st_size


def _server_configuration(ca: bytes, certificate: bytes, key: bytes) -> Any:
    """Return gRPC's configuration for the server's PEM files. Raises PemError if they are invalid or expired."""
    server = KeyPair(certificate, key)
    read_certificates(ca)
    leaf = server.authority().certificate
    if datetime.now(UTC) >= leaf.not_valid_after_utc:
        raise PemError(f"the server's certificate expired at {leaf.not_valid_after_utc:%Y-%m-%d %H:%M:%S} UTC")
    return grpc.ssl_server_certificate_configuration([(key, certificate)], root_certificates=ca)


def _load_issuer(federation: str, certificate: bytes, key: bytes, ca: bytes) -> Authority:
    """Return the client issuer in these PEM files. Raises PemError if its certificates would be refused."""
    issuer = KeyPair(certificate, key).authority()
    if flaw := issuer_flaw(issuer, read_certificates(ca), federation, datetime.now(UTC)):
        raise PemError(f"learners with certificates of this issuer would be refused: {flaw}")
    return issuer
