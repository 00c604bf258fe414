"""The variables with which MLflow's own client reaches a server: credentials, workspace and certificates."""

from __future__ import annotations

import ssl
from collections.abc import Mapping
from pathlib import Path

import httpx

from metisfl_controller.tracking.tracker import TrackingError
from metisfl_controller.transfers.proxy_transport import ProxyTransport

CREDENTIALS = "MLFLOW_TRACKING_TOKEN, or MLFLOW_TRACKING_USERNAME and MLFLOW_TRACKING_PASSWORD"
_SERVER_CERTIFICATE = "MLFLOW_TRACKING_SERVER_CERT_PATH"
_CLIENT_CERTIFICATE = "MLFLOW_TRACKING_CLIENT_CERT_PATH"
_INSECURE = "MLFLOW_TRACKING_INSECURE_TLS"
_REQUEST_SECONDS = 60.0


def client_for(environment: Mapping[str, str]) -> httpx.AsyncClient:
    """Create a client from MLflow's variables and the proxy variables. Raises TrackingError for a variable that cannot
    be honoured."""
    # Secrets that were created from files often end with a line break.
    values = {name: value.strip() for name, value in environment.items() if value.strip()}
    if "MLFLOW_TRACKING_AUTH" in values:
        raise TrackingError(f"MLFLOW_TRACKING_AUTH is not supported: unset it, and set {CREDENTIALS}")
    if _is_true(values, "MLFLOW_TRACKING_AWS_SIGV4"):
        raise TrackingError(f"MLFLOW_TRACKING_AWS_SIGV4 is not supported: unset it, and set {CREDENTIALS}")

    headers = {}
    if token := _header_value(values, "MLFLOW_TRACKING_TOKEN"):
        headers["Authorization"] = f"Bearer {token}"
    if workspace := _header_value(values, "MLFLOW_WORKSPACE"):
        headers["X-MLFLOW-WORKSPACE"] = workspace

    user = values.get("MLFLOW_TRACKING_USERNAME")
    password = values.get("MLFLOW_TRACKING_PASSWORD")
    return httpx.AsyncClient(
        transport=ProxyTransport(environment, _tls_context(values)),
        auth=(user, password) if user and password else None,
        headers=headers,
        timeout=_REQUEST_SECONDS,
        trust_env=False,
    )


def _tls_context(values: Mapping[str, str]) -> ssl.SSLContext | None:
    """Return the TLS settings that the variables ask for, or None for the defaults."""
    authority = values.get(_SERVER_CERTIFICATE)
    client_certificate = values.get(_CLIENT_CERTIFICATE)
    insecure = _is_true(values, _INSECURE)
    if insecure and authority:
        raise TrackingError(f"{_INSECURE} and {_SERVER_CERTIFICATE} contradict each other: unset one")
    if not (authority or client_certificate or insecure):
        return None

    try:
        if not authority:
            context = httpx.create_ssl_context(verify=not insecure)
        elif Path(authority).is_dir():
            context = ssl.create_default_context(capath=authority)
        else:
            context = ssl.create_default_context(cafile=authority)
    except OSError as error:
        variable = _SERVER_CERTIFICATE if authority else "SSL_CERT_FILE"
        raise TrackingError(f"{variable} must name certificates in PEM format: {error}") from error

    if client_certificate:
        try:
            # Without a password, OpenSSL would ask for that of an encrypted key on the terminal.
            context.load_cert_chain(client_certificate, password="")
        except OSError as error:
            raise TrackingError(
                f"{_CLIENT_CERTIFICATE} must name a PEM file with a certificate and its unencrypted key: {error}"
            ) from error
    return context


def _header_value(values: Mapping[str, str], name: str) -> str:
    value = values.get(name, "")
    if not (value.isascii() and value.isprintable()):
        raise TrackingError(f"{name} must be one line of ASCII characters")
    return value


def _is_true(values: Mapping[str, str], name: str) -> bool:
    value = values.get(name, "false").lower()
    if value not in ("true", "1", "false", "0"):
        raise TrackingError(f"{name} must be true or false")
    return value in ("true", "1")
