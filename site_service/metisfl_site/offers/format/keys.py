"""The coordinator's signing key, in the formats of `ssh-keygen -t ed25519`, and a site's key and public file."""

import base64
import hashlib
from pathlib import Path
from typing import Annotated, Literal

from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey, Ed25519PublicKey
from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey, X25519PublicKey
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat, PublicFormat
from pydantic import Field, StringConstraints

from metisfl.host.files import TextError, read_text, write_private, write_text
from metisfl.spec.fields import GroupName, ObjectName, SpecModel
from metisfl_site.offers import OfferError


class SiteName(SpecModel):
    name: GroupName
    """The site's name, which is also the name of its learner group in each federation."""


class CardSpec(SpecModel):
    key: Annotated[str, StringConstraints(pattern=r"^[0-9a-f]{64}$")]
    datasets: Annotated[list[ObjectName], Field(max_length=1000)]


class SiteCard(SpecModel):
    """The public file that a site gives to the coordinator."""

    api_version: Literal["metisfl.dev/v1alpha1"]
    kind: Literal["SiteCard"]
    metadata: SiteName
    spec: CardSpec

    @property
    def key(self) -> X25519PublicKey:
        return X25519PublicKey.from_public_bytes(bytes.fromhex(self.spec.key))


def fingerprint(key: Ed25519PublicKey | X25519PublicKey) -> str:
    """Return a short digest of a key, for people to compare."""
    digits = base64.b32encode(hashlib.sha256(key.public_bytes_raw()).digest()).decode()
    return "-".join(digits[start : start + 4] for start in range(0, 24, 4))


def new_signing_key(file: Path, key: Ed25519PrivateKey | None = None) -> Ed25519PublicKey:
    """Write `key` or a new key to `file` and `file`.pub. Raises OfferError if one of them exists, and OSError."""
    public_file = file.with_name(f"{file.name}.pub")
    if file.exists() or public_file.exists():
        raise OfferError(f"{file} or {public_file} exists, and sites may trust it; choose another name")
    key = key or Ed25519PrivateKey.generate()
    write_private(file, key.private_bytes(Encoding.PEM, PrivateFormat.OpenSSH, NoEncryption()))
    write_text(public_file, f"{public_line(key.public_key())}\n")
    return key.public_key()


def read_signing_key(file: Path) -> Ed25519PrivateKey:
    """Read the coordinator's private key. Raises OfferError and OSError."""
    problem = f"{file} is not a private Ed25519 key without a passphrase; create one with `metisfl offer --new-key`"
    try:
        key = serialization.load_ssh_private_key(read_text(file).encode(), None)
    except (TypeError, ValueError, UnsupportedAlgorithm) as error:
        raise OfferError(problem) from error
    if not isinstance(key, Ed25519PrivateKey):
        raise OfferError(problem)
    return key


def public_line(key: Ed25519PublicKey) -> str:
    return key.public_bytes(Encoding.OpenSSH, PublicFormat.OpenSSH).decode()


def coordinator_key(line: str) -> Ed25519PublicKey:
    """Parse the line of the coordinator's public file. Raises ValueError."""
    try:
        key = serialization.load_ssh_public_key(line.strip().encode())
    except ValueError, UnsupportedAlgorithm:
        key = None
    if not isinstance(key, Ed25519PublicKey):
        raise ValueError("must be the line of the coordinator's .pub file, which begins with ssh-ed25519")
    return key


def site_key(file: Path, *, create: bool = False) -> X25519PrivateKey:
    """Read the site's private key. With `create`, a missing one is generated. Raises OfferError and OSError."""
    if create and not file.exists():
        new_key = X25519PrivateKey.generate()
        write_private(file, new_key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()))
    try:
        key = serialization.load_pem_private_key(read_text(file).encode(), None)
    except TextError, TypeError, ValueError, UnsupportedAlgorithm:
        key = None
    if not isinstance(key, X25519PrivateKey):
        raise OfferError(f"{file} is damaged; restore it, or remove it and send the coordinator the new public file")
    return key
