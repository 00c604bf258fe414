"""The keys of a session: X25519 for key agreement, HKDF to derive a key for each purpose, and AES-GCM to encrypt
shares."""

import secrets

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey, X25519PublicKey
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.hashes import SHA256, Hash
from cryptography.hazmat.primitives.kdf.hkdf import HKDF

from metisfl.secure_aggregation.errors import SecureAggregationError

KEY_BYTES = 32
MASK_KEY_BYTES = 16
SIGNATURE_BYTES = 64
_NONCE_BYTES = 12


def pair_mask_key(own: X25519PrivateKey, peer: bytes, session: str, one: int, other: int) -> bytes:
    """The key of the mask that two learners share. Both compute the same key."""
    low, high = sorted((one, other))
    return _derive(agree(own, peer), f"pair mask/{low}/{high}/{session}", MASK_KEY_BYTES)


def own_mask_key(seed: bytes, session: str, position: int) -> bytes:
    """The key of a learner's own mask."""
    return _derive(seed, f"own mask/{position}/{session}", MASK_KEY_BYTES)


def encrypt(content: bytes, secret: bytes, session: str, sender: int, addressee: int) -> bytes:
    """Encrypt shares for one learner. `secret` comes from `agree`. Each direction has its own key."""
    key = _derive(secret, f"shares/{sender}/{addressee}/{session}")
    nonce = secrets.token_bytes(_NONCE_BYTES)
    return nonce + AESGCM(key).encrypt(nonce, content, None)


def decrypt(message: bytes, secret: bytes, session: str, sender: int, addressee: int) -> bytes:
    """Decrypt shares. Raises SecureAggregationError unless they were encrypted for these learners and this session."""
    key = _derive(secret, f"shares/{sender}/{addressee}/{session}")
    try:
        return AESGCM(key).decrypt(message[:_NONCE_BYTES], message[_NONCE_BYTES:], None)
    except InvalidTag, ValueError:
        raise SecureAggregationError(f"the shares from position {sender} to {addressee} cannot be decrypted") from None


def public_key(private_key: bytes) -> bytes:
    return X25519PrivateKey.from_private_bytes(private_key).public_key().public_bytes_raw()


def digest(seed: bytes) -> bytes:
    """The SHA-256 of a seed. It reveals nothing about a random seed, but shows whether it was restored correctly."""
    hashed = Hash(SHA256())
    hashed.update(seed)
    return hashed.finalize()


def agree(own: X25519PrivateKey, peer: bytes) -> bytes:
    """The secret that two learners have in common. Raises SecureAggregationError."""
    try:
        return own.exchange(X25519PublicKey.from_public_bytes(peer))
    except ValueError:
        raise SecureAggregationError("a public key of another learner is not usable") from None


def _derive(secret: bytes, purpose: str, length: int = KEY_BYTES) -> bytes:
    return HKDF(SHA256(), length, salt=None, info=f"metisfl/{purpose}".encode()).derive(secret)
