"""Obtains a user's token or client certificate: from the kubeconfig, from a plug-in or from an identity provider."""

import base64
import json
import math
import os
import ssl
import subprocess
import time
from dataclasses import dataclass, field, replace
from datetime import datetime
from urllib.parse import quote

import certifi

from metisfl.host.files import write_private
from metisfl.spec.reading.documents import plain, yaml_text
from metisfl_driver.cluster.connection.kubeconfig import AuthProvider, Json, Plugin, Server, User, read_document

_PLUGIN_SECONDS = 600
"""The time limit of a plug-in, which may wait for the user to log in with a browser."""
_TOKEN_FILE_SECONDS = 60
"""The time after which a token file is read again, because the kubelet replaces that of a pod."""
_PLUGIN_EXTENSION = "client.authentication.k8s.io/exec"


class CredentialsError(Exception):
    """A plug-in or an identity provider has not given any credentials."""


@dataclass(frozen=True)
class Credentials:
    """What proves the user's identity. Each part may be empty."""

    authorization: str = field(default="", repr=False)
    """The value of the header Authorization."""
    certificate: bytes = field(default=b"", repr=False)
    """The client certificate and its key, in PEM."""
    expires_at: float = math.inf
    """When to obtain new credentials, in seconds since the epoch."""


def obtain_credentials(user: User, server: Server) -> Credentials:
    """Return the user's credentials. Raises KubeconfigError and CredentialsError.

    As with kubectl, a plug-in only runs if the kubeconfig has no credentials itself.
    """
    stored = Credentials()
    if certificate := user.content(user.client_certificate_data, user.client_certificate):
        stored = Credentials(certificate=certificate + b"\n" + user.content(user.client_key_data, user.client_key))

    if user.token_file and (not user.token or user.path(user.token_file).exists()):
        token = user.content("", user.token_file).decode(errors="replace")
        return replace(stored, authorization=_bearer(token), expires_at=time.time() + _TOKEN_FILE_SECONDS)
    if user.token:
        return replace(stored, authorization=_bearer(user.token))
    if user.username:
        return replace(stored, authorization=basic(user.username, user.password))
    if user.auth_provider:
        return replace(stored, authorization=_ask_provider(user.auth_provider, user))
    if user.exec and not certificate:
        return _run_plugin(user.exec, user, server)
    return stored


def impersonation(user: User) -> list[tuple[str, str]]:
    """Return the headers with which the user acts as another one, if the kubeconfig asks for that."""
    headers = [("Impersonate-User", user.as_user), ("Impersonate-Uid", user.as_uid)]
    headers += [("Impersonate-Group", group) for group in user.as_groups]
    for key, values in user.as_user_extra.items():
        headers += [(f"Impersonate-Extra-{quote(key, safe='')}", value) for value in values]
    return [(name, value) for name, value in headers if value]


def basic(name: str, password: str) -> str:
    """Return the value of a header for HTTP's basic authentication."""
    return "Basic " + base64.b64encode(f"{name}:{password}".encode()).decode()


def _bearer(token: str) -> str:
    return f"Bearer {token.strip()}"


def _run_plugin(plugin: Plugin, user: User, server: Server) -> Credentials:
    """Run a credential plug-in. It writes its prompts and errors to the user's terminal. Raises CredentialsError."""
    subject = f"the credential plug-in '{plugin.command}'"
    is_interactive = plugin.interactive_mode != "Never" and os.isatty(0)
    if plugin.interactive_mode == "Always" and not is_interactive:
        raise CredentialsError(f"{subject} needs a terminal, because its interactiveMode is Always")
    spec: Json = {"interactive": is_interactive}
    if plugin.provide_cluster_info:
        spec["cluster"] = _cluster_info(server)
    request = {"apiVersion": plugin.api_version, "kind": "ExecCredential", "spec": spec}
    variables = {variable.name: variable.value for variable in plugin.env}
    program = str(user.path(plugin.command)) if os.sep in plugin.command else plugin.command

    try:
        output = subprocess.check_output(
            [program, *plugin.args],
            stdin=None if is_interactive else subprocess.DEVNULL,
            env={**os.environ, **variables, "KUBERNETES_EXEC_INFO": json.dumps(request, default=str)},
            timeout=_PLUGIN_SECONDS,
        )
    except OSError as error:
        advice = plugin.install_hint.strip() or f"install it, or correct its command in {user.file}"
        raise CredentialsError(f"{subject} cannot be started: {error.strerror}; {advice}") from error
    except subprocess.CalledProcessError as error:
        raise CredentialsError(f"{subject} has failed with status {error.returncode}; log in again") from None
    except subprocess.TimeoutExpired:
        raise CredentialsError(f"{subject} has not finished within {_PLUGIN_SECONDS} s") from None

    try:
        return _plugin_credentials(json.loads(output)["status"])
    except ValueError, KeyError, TypeError, AttributeError:
        raise CredentialsError(f"{subject} has printed no ExecCredential with a token or a certificate") from None


def _plugin_credentials(status: Json) -> Credentials:
    """Read the status of an ExecCredential, which has a token, a certificate or both."""
    authorization = _bearer(status["token"]) if status.get("token") else ""
    certificate = ""
    if status.get("clientCertificateData") or not authorization:
        certificate = status["clientCertificateData"] + "\n" + status["clientKeyData"]
    expiry = status.get("expirationTimestamp")
    expires_at = datetime.fromisoformat(expiry).timestamp() if expiry else math.inf
    return Credentials(authorization, certificate.encode(), expires_at)


def _cluster_info(server: Server) -> Json:
    """Describe the cluster for a plug-in that asks for it."""
    extensions = {extension.get("name"): extension.get("extension") for extension in server.extensions}
    info = {
        "server": server.server,
        "tls-server-name": server.tls_server_name,
        "insecure-skip-tls-verify": server.insecure_skip_tls_verify,
        "certificate-authority-data": base64.b64encode(server.authority()).decode(),
        "proxy-url": server.proxy_url,
        "config": extensions.get(_PLUGIN_EXTENSION),
    }
    return {name: value for name, value in info.items() if value}


def _ask_provider(provider: AuthProvider, user: User) -> str:
    """Return the header Authorization for an `auth-provider`, such as oidc. Raises CredentialsError.

    The Kubernetes client renews an expired token. New tokens are saved, because a refresh token may only work once.
    """
    from kubernetes.client import Configuration  # It takes long to import.
    from kubernetes.config.kube_config import KubeConfigLoader

    # Without an authority, the client would not verify the provider's certificate. It also requires a secret.
    system_authority = ssl.get_default_verify_paths().cafile or certifi.where()
    given = {"client-secret": "", "idp-certificate-authority": system_authority, **provider.config}
    renewed = dict(given)
    document = {
        "contexts": [{"name": "only", "context": {"cluster": "only", "user": "only"}}],
        "clusters": [{"name": "only", "cluster": {}}],
        "users": [{"name": "only", "user": {"auth-provider": {"name": provider.name, "config": renewed}}}],
    }
    subject = f"the auth-provider '{provider.name}' of user '{user.name}'"
    settings = Configuration()
    try:
        KubeConfigLoader(document, active_context="only").load_and_set(settings)
    except Exception as error:  # the client passes on the errors of several libraries
        raise CredentialsError(f"{subject} has given no token: {error}; log in again") from error
    if not settings.api_key:
        raise CredentialsError(f"{subject} has given no token; log in again, or use a credential plug-in")

    if changes := {name: value for name, value in renewed.items() if value != given.get(name)}:
        _save_tokens(user, changes)
    return str(next(iter(settings.api_key.values())))


def _save_tokens(user: User, tokens: Json) -> None:
    """Write the tokens of an `auth-provider` to the kubeconfig that defines the user. Raises CredentialsError."""
    document = read_document(user.file)
    for entry in document["users"]:
        if entry.get("name") == user.name:
            entry["user"]["auth-provider"].setdefault("config", {}).update(tokens)
    try:
        write_private(user.file.resolve(), yaml_text(plain(document)).encode())
    except OSError as error:
        raise CredentialsError(f"the renewed token cannot be saved in {user.file}: {error.strerror}") from error
