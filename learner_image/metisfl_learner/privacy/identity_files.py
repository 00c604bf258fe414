"""Reads identity keys from files in OpenSSH's formats, as `ssh-keygen -t ed25519` writes them."""

from pathlib import Path

from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey, Ed25519PublicKey
from cryptography.hazmat.primitives.serialization import load_ssh_private_key, load_ssh_public_key

from metisfl.secure_aggregation.graph import LARGEST_COMPLETE
from metisfl.secure_aggregation.identities import Identities
from metisfl.secure_aggregation.roster import MIN_CONTRIBUTORS
from metisfl_learner.exits import ExitCode, FatalError

_MAKE = "make one with `ssh-keygen -t ed25519 -N '' -f FILE`"


def read_identities(identity: Path, peers: Path) -> Identities:
    """Read this learner's private key from `identity`, and all learners' public keys from `peers`, one per line.

    Raises FatalError.
    """
    private_key = _private_key(identity)
    public_keys = _public_keys(peers)
    if private_key.public_key().public_bytes_raw() not in public_keys:
        raise _error(peers, f"your own public key is missing: add the line in {identity}.pub, also at the other sites")
    if not MIN_CONTRIBUTORS <= len(public_keys) <= LARGEST_COMPLETE:
        raise _error(peers, f"{len(public_keys)} keys; {MIN_CONTRIBUTORS} to {LARGEST_COMPLETE} are possible")
    return Identities(private_key, public_keys)


def _private_key(file: Path) -> Ed25519PrivateKey:
    try:
        key = load_ssh_private_key(file.read_bytes(), password=None)
    except OSError as error:
        raise _error(file, f"cannot be read: {error.strerror or error}") from error
    except TypeError:
        raise _error(file, f"the key needs a passphrase, which nobody can enter here; {_MAKE}") from None
    except ValueError, UnsupportedAlgorithm:
        raise _error(file, f"this is no private key in OpenSSH's format; {_MAKE}") from None
    if not isinstance(key, Ed25519PrivateKey):
        raise _error(file, f"the key is of another type than ed25519; {_MAKE}")
    return key


def _public_keys(file: Path) -> frozenset[bytes]:
    """Return the raw Ed25519 keys in a file, which has one per line and may have comments. Raises FatalError."""
    try:
        lines = file.read_text().splitlines()
    except (OSError, UnicodeDecodeError) as error:
        raise _error(file, f"cannot be read: {error}") from error
    keys = set()
    for number, line in enumerate(map(str.strip, lines), 1):
        if not line or line.startswith("#"):
            continue
        try:
            key = load_ssh_public_key(line.encode())
        except ValueError, UnsupportedAlgorithm:
            key = None
        if not isinstance(key, Ed25519PublicKey):
            raise _error(file, f"line {number} is no public key such as `ssh-ed25519 AAAA… hospital-a`")
        keys.add(key.public_bytes_raw())
    return frozenset(keys)


def _error(file: Path, problem: str) -> FatalError:
    return FatalError(ExitCode.SETTINGS, f"{file}: {problem}")
