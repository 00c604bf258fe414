"""A site's bundle: everything that learners outside of the cluster need to connect to a federation and enrol.

It is a YAML file in the form of a Kubernetes object. With TLS it contains a private key, the group's bootstrap key, so
only its owner may read the file. This key only allows the Enroll call, at most maxLearners times.
"""

import json
from collections.abc import Mapping
from pathlib import Path
from typing import Annotated, Any, Literal, Self

import yaml
from pydantic import BaseModel, ConfigDict, Field, StringConstraints, ValidationError
from pydantic.alias_generators import to_camel

from metisfl.formats import NewerFormatError, migrate_bundle
from metisfl.host.files import write_private
from metisfl.sites.language_models import has_language_model
from metisfl.spec.fields import Entrypoint, GroupName, ObjectName
from metisfl.spec.problems import SpecError, problems_of
from metisfl.spec.reading.documents import plain, read_documents
from metisfl.spec.reading.yaml_types import Dumper

KIND = "SiteBundle"

OF_SITE_AGGREGATOR = "learners behind the site's own aggregator"
"""The name of the bundle that `metisfl join --others` writes. No federation's bundle has it, because of the spaces."""

_Pem = Annotated[str, StringConstraints(pattern=r"^-----BEGIN ", max_length=65_536)]
Endpoint = Annotated[str, StringConstraints(pattern=r"^(\[[0-9A-Fa-f:.]+\]|[^\s:/\[\]]+):[0-9]{1,5}$", max_length=260)]


class BundleError(ValueError):
    """The file is not a usable bundle. `problems` has one line for each problem."""

    def __init__(self, problems: tuple[str, ...]) -> None:
        self.problems = problems
        super().__init__("; ".join(problems))


class _Model(BaseModel):
    model_config = ConfigDict(alias_generator=to_camel, populate_by_name=True, extra="forbid", frozen=True)


class BundleTls(_Model):
    """The federation's root certificate, and the group's bootstrap certificate with its key, all in PEM format."""

    ca: _Pem
    certificate: _Pem
    key: _Pem
    server_name: Annotated[str, StringConstraints(min_length=1, max_length=253)]
    """The name in the controller's certificate, whatever address the learner connects to."""


class HubModel(_Model):
    """A language model on Hugging Face."""

    name: Annotated[str, StringConstraints(pattern=r"^\w[\w.-]*(/\w[\w.-]*)?$", max_length=200)]
    revision: Annotated[str, StringConstraints(pattern=r"^\w[\w.-]*$", max_length=200)]

    @classmethod
    def of(cls, parameters: Mapping[str, str]) -> Self | None:
        """Return the base model that a learner's parameters name; None if they name a folder, or no model."""
        if not has_language_model(parameters):
            return None
        try:
            return cls(name=parameters["base"], revision=parameters.get("revision", "main"))
        except ValidationError:
            return None


class BundleSpec(_Model):
    """How a group joins. `endpoint` is the host:port to connect to. `tls` is None if the federation has no TLS."""

    federation: ObjectName
    group: GroupName
    max_learners: Annotated[int, Field(ge=1, le=10_000)]
    endpoint: Endpoint
    entrypoint: Entrypoint
    """The entrypoint in the federation's spec. A site may use a class of its own."""

    environment: ObjectName | None = None
    """The environment that the federation's spec names."""

    base_model: HubModel | None = None
    """The model that the group's learners fine-tune. A site fetches it before it confines them."""

    tls: BundleTls | None = None


class BundleMeta(_Model):
    name: Annotated[str, StringConstraints(min_length=1, max_length=63)]


class Bundle(BaseModel):
    """The content of a bundle file."""

    model_config = ConfigDict(extra="forbid", frozen=True, populate_by_name=True)

    api_version: Annotated[Literal["metisfl.dev/v1alpha1"], Field(alias="apiVersion")] = "metisfl.dev/v1alpha1"
    kind: Literal["SiteBundle"] = "SiteBundle"
    metadata: BundleMeta
    spec: BundleSpec


def make_bundle(spec: BundleSpec, name: str | None = None) -> Bundle:
    return Bundle(metadata=BundleMeta(name=name or f"{spec.federation}-{spec.group}"), spec=spec)


def read_bundle(path: Path) -> Bundle:
    """Read a bundle file. Raises BundleError if it is not a valid bundle, and OSError if it cannot be read."""
    try:
        documents = [content for content in read_documents(path) if content is not None]
        document = documents[0] if len(documents) == 1 else None
        if not isinstance(document, dict) or document.get("kind") != KIND:
            raise BundleError(
                (f"this is no bundle: it must hold one object of kind {KIND}, as `metisfl bundle` writes",)
            )
        return _parse_bundle(document)
    except NewerFormatError as error:
        raise BundleError((str(error),)) from error
    except SpecError as error:
        raise BundleError(error.problems) from error


def _parse_bundle(document: dict[str, Any]) -> Bundle:
    """Migrate a YAML document to the current format, and validate it. Raises BundleError and NewerFormatError."""
    migrated = plain(document)
    migrate_bundle(migrated)
    try:
        return Bundle.model_validate_json(json.dumps(migrated), strict=True, by_alias=True, by_name=False)
    except ValidationError as error:
        raise BundleError(tuple(problems_of(error, Bundle, document))) from error


def bundle_yaml(bundle: Bundle) -> str:
    document = bundle.model_dump(mode="json", by_alias=True, exclude_none=True)
    text: str = yaml.dump(document, Dumper=_Dumper, sort_keys=False)
    return text


def write_bundle(path: Path, bundle: Bundle) -> None:
    """Create or replace the file, which only its owner can read, as it may contain a key. Raises OSError."""
    write_private(path, bundle_yaml(bundle).encode())


class _Dumper(Dumper):
    """Writes PEM as block text, so that it is readable."""


def _represent_text(dumper: yaml.SafeDumper, value: str) -> yaml.ScalarNode:
    return dumper.represent_scalar("tag:yaml.org,2002:str", value, style="|" if "\n" in value else None)


_Dumper.add_representer(str, _represent_text)
