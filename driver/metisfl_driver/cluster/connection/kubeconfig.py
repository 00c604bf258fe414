"""Reads and merges kubeconfig files by the rules of kubectl."""

import base64
import json
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import yaml
from pydantic import BaseModel, ConfigDict, Field, ValidationError, model_validator

from metisfl.spec.reading.yaml_types import Loader

Json = dict[str, Any]


class KubeconfigError(Exception):
    """The kubeconfig is missing, or cannot be used. The message never contains a secret."""


class UnknownContextError(KubeconfigError):
    """The context that the user has asked for does not exist."""


class _Section(BaseModel):
    model_config = ConfigDict(alias_generator=lambda name: name.replace("_", "-"), populate_by_name=True, frozen=True)

    @model_validator(mode="before")
    @classmethod
    def _without_nulls(cls, fields: Any) -> Any:
        """Treat null as a missing field, because kubectl writes it for an empty list."""
        if not isinstance(fields, dict):
            return fields
        return {name: value for name, value in fields.items() if value is not None}


class _Entry(_Section):
    """A cluster or a user."""

    file: Path = Path()
    """The kubeconfig that defines the entry."""

    def path(self, name: str) -> Path:
        """Return the path of a file that the entry names. A relative one starts at the entry's own kubeconfig."""
        return self.file.parent / name

    def content(self, encoded: str, name: str) -> bytes:
        """Return what is given in base64, or else the file of this name, or else nothing. Raises KubeconfigError."""
        try:
            if encoded:
                return base64.b64decode(encoded)
            return self.path(name).read_bytes() if name else b""
        except OSError as error:
            raise KubeconfigError(f"{error.filename} cannot be read: {error.strerror}") from error
        except ValueError as error:
            raise KubeconfigError(f"a certificate or key in {self.file} is not valid base64") from error


class Server(_Entry):
    """An entry of `clusters`."""

    server: str
    certificate_authority: str = ""
    certificate_authority_data: str = ""
    insecure_skip_tls_verify: bool = False
    tls_server_name: str = ""
    proxy_url: str = ""
    extensions: list[Json] = []

    def authority(self) -> bytes:
        """Return the certificates to trust in PEM, or nothing for those of the system. Raises KubeconfigError."""
        return self.content(self.certificate_authority_data, self.certificate_authority)


class Variable(_Section):
    name: str
    value: str = ""


class Plugin(_Section):
    """A program that prints credentials."""

    command: str
    api_version: str = Field(alias="apiVersion")
    args: list[str] = []
    env: list[Variable] = []
    install_hint: str = Field("", alias="installHint")
    provide_cluster_info: bool = Field(False, alias="provideClusterInfo")
    interactive_mode: str = Field("IfAvailable", alias="interactiveMode")


class AuthProvider(_Section):
    name: str
    config: Json = {}


class User(_Entry):
    """An entry of `users`."""

    name: str = ""
    token: str = ""
    token_file: str = Field("", alias="tokenFile")
    username: str = ""
    password: str = ""
    client_certificate: str = ""
    client_certificate_data: str = ""
    client_key: str = ""
    client_key_data: str = ""
    exec: Plugin | None = None
    auth_provider: AuthProvider | None = None
    as_user: str = Field("", alias="as")
    as_uid: str = ""
    as_groups: list[str] = []
    as_user_extra: dict[str, list[str]] = {}


class _Names(_Section):
    """An entry of `contexts`."""

    cluster: str = ""
    user: str = ""
    namespace: str = ""


@dataclass(frozen=True)
class Context:
    """A context, with the cluster and the user that it names."""

    name: str
    namespace: str
    server: Server
    user: User


def read_context(files: Sequence[Path], name: str | None) -> Context:
    """Return the context of this name, by default the current one. Raises KubeconfigError.

    Files that do not exist are skipped. If several define the same entry or a current context, the first one counts.
    """
    documents = {file: read_document(file) for file in files if file.exists()}
    if not documents:
        raise KubeconfigError(f"there is no file {' or '.join(map(str, files))}")
    contexts = _entries(documents, "context")
    clusters = _entries(documents, "cluster")
    users = _entries(documents, "user")

    known = ", ".join(sorted(contexts)) or "none"
    if name and name not in contexts:
        raise UnknownContextError(f"the kubeconfig has no context '{name}'; it has: {known}")
    current = (str(document["current-context"]) for document in documents.values() if document.get("current-context"))
    name = name or next(current, "")
    if name not in contexts:
        problem = f"its current context '{name}' does not exist" if name else "it has no current context"
        raise KubeconfigError(f"{problem} (its contexts are: {known})")

    names = _parse(_Names, contexts[name])
    if names.cluster not in clusters:
        raise KubeconfigError(f"context '{name}' names the cluster '{names.cluster}', which does not exist")
    server = _parse(Server, clusters[names.cluster])
    user = _parse(User, users.get(names.user, {}))
    return Context(name, names.namespace or "default", server, user)


def read_document(file: Path) -> Json:
    """Return the content of one kubeconfig, which may be empty. Raises KubeconfigError."""
    try:
        content = file.read_bytes()
        try:
            document = json.loads(content)  # JSON may be indented with tabs, which PyYAML refuses.
        except ValueError:
            document = next(yaml.load_all(content, Loader), None) or {}  # kubectl ignores further documents.
    except OSError as error:
        raise KubeconfigError(f"{file} cannot be read: {error.strerror}") from error
    except yaml.YAMLError as error:
        # The error's own text quotes the line, which may contain a token.
        mark = getattr(error, "problem_mark", None)
        where = f" in line {mark.line + 1}" if mark else ""
        raise KubeconfigError(f"{file} is not valid YAML{where}") from None
    if not isinstance(document, dict):
        raise KubeconfigError(f"{file} is not a kubeconfig")
    return document


def _entries(documents: dict[Path, Json], kind: str) -> dict[str, Json]:
    """Return the fields of all clusters, users or contexts by their names, each with its name and its file."""
    entries: dict[str, Json] = {}
    for file, document in documents.items():
        try:
            for entry in document.get(f"{kind}s") or []:
                name = str(entry.get("name") or "")
                entries.setdefault(name, {**(entry.get(kind) or {}), "name": name, "file": file})
        except (AttributeError, TypeError) as error:
            raise KubeconfigError(f"{kind}s in {file} is not a list of entries with a name and a {kind}") from error
    return entries


def _parse[S: _Section](section: type[S], fields: Json) -> S:
    try:
        return section.model_validate(fields)
    except ValidationError as error:
        problem = error.errors()[0]
        field = ".".join(map(str, problem["loc"]))
        raise KubeconfigError(f"{field} of '{fields['name']}' in {fields['file']}: {problem['msg']}") from None
