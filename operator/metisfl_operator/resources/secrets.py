"""Builds the Secrets of a federation from certificates and tokens, and reads these back.

<federation>-ca                 the root: read by the operator alone, mounted nowhere
<federation>-client-issuer      what the controller signs learners' certificates with
<federation>-controller-tls     the controller's own certificate
<federation>-<group>-bootstrap  what a group's learners enrol with; a bundle is made of it
<federation>-api-token          what the controller's REST side asks for, and the key of the learners' fingerprints
"""

import base64
import binascii
from collections.abc import Iterable, Mapping

from metisfl.api.access import TOKEN_FILE
from metisfl.spec.security import TlsSpec
from metisfl.tls.certificate_set import CertificateSet, CompleteCertificateSet
from metisfl.tls.pem import CA_FILE, CERTIFICATE_FILE, KEY_FILE, SERVER_NAME_FILE, KeyPair
from metisfl_operator import names
from metisfl_operator.resources.metadata import Manifest, Owner, metadata

Children = Mapping[tuple[str, str], Manifest]
"""A federation's objects by kind and name."""


def secret(owner: Owner, name: str, content: Mapping[str, bytes], group: str | None = None) -> Manifest:
    """Return a Secret for the learners of `group`, or for the controller if that is None."""
    component = names.CONTROLLER if group is None else names.LEARNER
    return {
        "apiVersion": "v1",
        "kind": "Secret",
        "metadata": metadata(owner, name, names.labels(owner.name, component, group)),
        "type": "Opaque",
        "data": {key: base64.b64encode(value).decode() for key, value in content.items()},
    }


def certificate_secrets(owner: Owner, certificates: CompleteCertificateSet, server_name: str) -> list[Manifest]:
    """All Secrets of mode Auto."""
    name = owner.name
    root = certificates.root.certificate
    default_tls = TlsSpec()
    return [
        secret(owner, names.root_secret(name), _content(certificates.root, root)),
        secret(owner, names.issuer_secret(name, default_tls), _content(certificates.issuer, root)),
        secret(owner, names.server_secret(name, default_tls), _content(certificates.server, root)),
        *bootstrap_secrets(owner, certificates.bootstraps, root, server_name),
    ]


def bootstrap_secrets(owner: Owner, bootstraps: Mapping[str, KeyPair], root: bytes, server_name: str) -> list[Manifest]:
    """Return each group's bootstrap Secret, with the trusted `root` certificates as PEM and the controller's name."""
    server_name_entry = {SERVER_NAME_FILE: server_name.encode()}
    return [
        secret(owner, names.bootstrap_secret(owner.name, group), {**_content(pair, root), **server_name_entry}, group)
        for group, pair in bootstraps.items()
    ]


def existing_certificates(children: Children, federation: str, groups: Iterable[str]) -> CertificateSet:
    """The certificates in the Secrets among `children`. A Secret without the expected keys counts as damaged, not as
    missing."""
    default_tls = TlsSpec()
    return CertificateSet(
        _pair(children, names.root_secret(federation)),
        _pair(children, names.issuer_secret(federation, default_tls)),
        _pair(children, names.server_secret(federation, default_tls)),
        existing_bootstraps(children, federation, groups),
    )


def existing_bootstraps(children: Children, federation: str, groups: Iterable[str]) -> dict[str, KeyPair]:
    """Return the bootstrap certificate and key of each of the `groups` whose Secret is among `children`."""
    pairs = {group: _pair(children, names.bootstrap_secret(federation, group)) for group in groups}
    return {group: pair for group, pair in pairs.items() if pair is not None}


def pair_of(manifest: Manifest) -> KeyPair:
    return KeyPair(content_of(manifest, CERTIFICATE_FILE), content_of(manifest, KEY_FILE))


def content_of(manifest: Manifest, key: str) -> bytes:
    """Return the decoded value of a key in a Secret, or empty bytes if the key is missing or its value is not
    base64.
    """
    try:
        return base64.b64decode(manifest.get("data", {}).get(key, ""), validate=True)
    except binascii.Error, TypeError:
        return b""


def fingerprint_key_of(children: Children, federation: str) -> bytes:
    """The key of the learners' fingerprints, or empty bytes if it has not been created. No controller may get it."""
    return content_of(children.get(("Secret", names.token_secret(federation)), {}), names.FINGERPRINT_KEY)


def token_of(children: Children, federation: str) -> str | None:
    """The token of the controller's REST API, if it has been created."""
    manifest = children.get(("Secret", names.token_secret(federation)))
    if not manifest:
        return None
    return content_of(manifest, TOKEN_FILE).decode(errors="replace") or None


def _pair(children: Children, name: str) -> KeyPair | None:
    manifest = children.get(("Secret", name))
    return None if manifest is None else pair_of(manifest)


def _content(pair: KeyPair, root: bytes) -> dict[str, bytes]:
    return {CA_FILE: root, CERTIFICATE_FILE: pair.certificate, KEY_FILE: pair.key}
