"""An offer: the terms, the code and the bundle of a study for one site, encrypted for it and signed.

    file = header | AES-256-GCM(JSON, authenticating the header) | Ed25519 signature of all that comes before
    header = format line | coordinator's key | site's key | an X25519 key for this file alone

The AES key is HKDF-SHA256 of the X25519 secret and the header. It is used once, so the nonce is constant.
"""

import hashlib
import json
from datetime import datetime, timedelta
from functools import cached_property
from typing import Annotated

from cryptography.exceptions import InvalidSignature, InvalidTag
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey, Ed25519PublicKey
from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey, X25519PublicKey
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.kdf.hkdf import HKDF
from pydantic import AwareDatetime, ConfigDict, Field, StringConstraints, ValidationError

from metisfl.sites.study_terms import StudyTerms
from metisfl.spec.fields import GroupName, SpecModel
from metisfl.spec.studies import ENTRYPOINT as BUILT_IN
from metisfl.text import plural
from metisfl.user_code.script_command import ENTRYPOINT as SCRIPT
from metisfl_driver.bundle import Bundle, HubModel
from metisfl_site.offers import OfferError
from metisfl_site.offers.format.code import files_of, has_gradient_steps, rule_values_of
from metisfl_site.offers.format.statement import Statement

MAX_BYTES = 4_000_000
TOO_LARGE = f"it is larger than {MAX_BYTES // 1_000_000} MB"
SHORT_DIGEST = 8
"""The number of hexadecimal digits that a steward types."""

_FORMAT = b"metisfl-offer 1\n"
_KEY_BYTES = 32
_SIGNATURE_BYTES = 64
_HEADER_BYTES = len(_FORMAT) + 3 * _KEY_BYTES
_NONCE = bytes(12)
_CLOCK_ERROR = timedelta(days=1)


def study_id(name: str, federation_uid: str) -> str:
    """Return a study's id, which tells apart the runs of federations with the same name."""
    return f"{name}.{hashlib.sha256(federation_uid.encode()).hexdigest()[:8]}"


class Withdrawal(SpecModel):
    """Takes the place of a study's offer in the inbox."""

    withdrawn: Annotated[str, StringConstraints(pattern=r"^[-a-z0-9]{1,63}\.[0-9a-f]{8}$")]
    """The id of the study."""

    site: GroupName
    issued: AwareDatetime

    @property
    def study_id(self) -> str:
        return self.withdrawn

    def check(self, site: str, study: str, now: datetime) -> None:
        """Check that this withdrawal is for this site and for `study`, a name or an ID.

        Raises OfferError if it is not.
        """
        if site != self.site or study not in (self.study_id, self.study_id.partition(".")[0]):
            raise OfferError(f"it withdraws the study {self.study_id} from the site {self.site}")
        _check_date(self.issued, now)


class Wait(SpecModel):
    """A study waits for other sites. Their names are left out, as they are from an offer."""

    sites: Annotated[int, Field(ge=1, le=1_000_000)]
    since: AwareDatetime

    def __str__(self) -> str:
        return f"it has waited for {plural(self.sites, 'other site')} since {self.since:%Y-%m-%d %H:%M} UTC"


class Waits(SpecModel):
    """The studies of one site that wait for others, by their ids. It is only shown, and changes nothing at the site."""

    studies: dict[str, Wait]


class Offer(SpecModel):
    model_config = ConfigDict(ser_json_bytes="base64", val_json_bytes="base64")

    site: GroupName
    issued: AwareDatetime
    expires: AwareDatetime
    """After this time, the study can neither be approved nor begin."""

    terms: StudyTerms
    requirements: Annotated[list[Annotated[str, StringConstraints(max_length=1000)]], Field(max_length=1000)]
    archive: bytes
    bundle: Bundle
    statement: Statement | None = None
    """What the study says about itself."""

    @property
    def study_id(self) -> str:
        return study_id(self.terms.study, self.terms.federation_uid)

    @cached_property
    def files(self) -> dict[str, bytes]:
        """The files of the code, by their paths. Raises OfferError."""
        return files_of(self.archive)

    @property
    def rule_values(self) -> list[str] | None:
        """The names of the values that the study's rule gives in round 1; None unless it is known to instruct sites."""
        return rule_values_of(self.archive)

    @property
    def has_gradient_steps(self) -> bool:
        """Whether the study says that this site has to take gradient steps."""
        return has_gradient_steps(self.archive)

    @property
    def is_built_in(self) -> bool:
        """Whether the study runs only MetisFL's own statistics and analyses. Raises OfferError."""
        has_custom_analysis = any(analysis.entrypoint for analysis in self.terms.analyses or ())
        return self.terms.entrypoint == BUILT_IN and not self.files and not has_custom_analysis

    @cached_property
    def digest(self) -> str:
        """The digest that a steward approves.

        It covers the code, the terms and the statement, but not dates or certificates, which change when an offer is
        renewed.
        """
        # Without defaults, so that it stays the same when a later release adds a field.
        terms = self.terms.model_dump(mode="json", by_alias=True, exclude_defaults=True)
        if terms.get("table", {}).get("text", {}).get("minTexts") == 1:  # Approvals from when that was the default.
            del terms["table"]["text"]["minTexts"]
        statements = [self.statement.model_dump(by_alias=True, exclude_none=True)] if self.statement else []
        return _digest([terms, self._file_digests, *statements])

    @property
    def code_digest(self) -> str:
        """The digest of the files, or of the class and the analyses if the study only uses installed code."""
        analyses = [analysis.model_dump(mode="json", exclude_defaults=True) for analysis in self.terms.analyses or ()]
        return _digest(self._file_digests or [self.terms.entrypoint, analyses])

    @property
    def _file_digests(self) -> dict[str, str]:
        return {name: hashlib.sha256(content).hexdigest() for name, content in self.files.items()}

    @property
    def short_digest(self) -> str:
        return self.digest[:SHORT_DIGEST]

    def check(self, site: str, study: str, now: datetime) -> None:
        """Check that this is a current offer of this study for this site, with acceptable code.

        Raises OfferError if not.
        """
        spec = self.bundle.spec
        if site != self.site or site != spec.group:
            raise OfferError(f"it is for the site {self.site}, and this is {site}")
        if study not in (self.terms.study, self.study_id) or self.terms.study != spec.federation:
            raise OfferError(f"it is the offer of another study, {self.terms.study}")
        if self.expires <= now:
            raise OfferError(f"it expired on {self.expires:%Y-%m-%d}; ask the coordinator to offer the study again")
        _check_date(self.issued, now)
        if spec.tls is None:
            raise OfferError("its federation does not use TLS, so anyone could act as its controller")
        if spec.base_model not in (None, HubModel.of(self.terms.parameters)):  # The digest does not cover the bundle.
            raise OfferError("its bundle names another base model than its parameters")
        files = files_of(self.archive)
        script = self.terms.script
        if script is not None and (script.file not in files or self.terms.entrypoint != SCRIPT):
            raise OfferError("its script is not one of its files, or it also names a class")


def _digest(content: object) -> str:
    return hashlib.sha256(json.dumps(content, sort_keys=True).encode()).hexdigest()


def _check_date(issued: datetime, now: datetime) -> None:
    if issued > now + _CLOCK_ERROR:
        raise OfferError(f"it is dated {issued:%Y-%m-%d}; check this machine's clock and the coordinator's")


def seal(offer: Offer | Withdrawal | Waits, coordinator: Ed25519PrivateKey, site: X25519PublicKey) -> bytes:
    """Encrypt a message for the site, and sign it. Return the content of its file."""
    ephemeral_key = X25519PrivateKey.generate()
    keys = (coordinator.public_key(), site, ephemeral_key.public_key())
    header = _FORMAT + b"".join(key.public_bytes_raw() for key in keys)
    content = offer.model_dump_json(by_alias=True, exclude_none=True).encode()
    signed = header + _cipher(ephemeral_key.exchange(site), header).encrypt(_NONCE, content, header)
    return signed + coordinator.sign(signed)


def unseal(sealed: bytes, coordinator: Ed25519PublicKey, site: X25519PrivateKey) -> Offer | Withdrawal:
    """Verify a file's signature, and only then decrypt and parse it. Raises OfferError."""
    content = _opened(sealed, coordinator, site)
    model = Withdrawal if content.startswith(b'{"withdrawn":') else Offer
    try:
        return model.model_validate_json(content)
    except ValidationError as error:
        field = ".".join(map(str, error.errors()[0]["loc"]))
        raise OfferError(f"this release does not understand its field {field[:80]!r}; upgrade this site") from error


def unseal_waits(sealed: bytes, coordinator: Ed25519PublicKey, site: X25519PrivateKey) -> Waits:
    """Like `unseal`, for the list of studies that wait."""
    try:
        return Waits.model_validate_json(_opened(sealed, coordinator, site))
    except ValidationError as error:
        raise OfferError("it is not a list of studies that wait") from error


def _opened(sealed: bytes, coordinator: Ed25519PublicKey, site: X25519PrivateKey) -> bytes:
    """Verify a file's signature, and return its decrypted content. Raises OfferError."""
    if len(sealed) > MAX_BYTES:
        raise OfferError(TOO_LARGE)
    if not sealed.startswith(_FORMAT) or len(sealed) < _HEADER_BYTES + _SIGNATURE_BYTES:
        raise OfferError("it is damaged, or has the format of a later release")

    # The header is the format's marker and three public keys. The signature is at the file's end.
    header = sealed[:_HEADER_BYTES]
    signed = sealed[:-_SIGNATURE_BYTES]
    signer, recipient, ephemeral_key = (
        header[start : start + _KEY_BYTES] for start in range(len(_FORMAT), _HEADER_BYTES, _KEY_BYTES)
    )
    if signer != coordinator.public_bytes_raw():
        raise OfferError("it is not signed with the key in spec.coordinator")
    try:
        coordinator.verify(sealed[-_SIGNATURE_BYTES:], signed)
        if recipient != site.public_key().public_bytes_raw():
            raise OfferError("it is encrypted for another site's key")
        cipher = _cipher(site.exchange(X25519PublicKey.from_public_bytes(ephemeral_key)), header)
        return cipher.decrypt(_NONCE, signed[_HEADER_BYTES:], header)
    except (InvalidSignature, InvalidTag, ValueError) as error:
        raise OfferError("it is damaged, or was changed after it was signed") from error


def _cipher(secret: bytes, header: bytes) -> AESGCM:
    return AESGCM(HKDF(hashes.SHA256(), length=32, salt=None, info=header).derive(secret))
