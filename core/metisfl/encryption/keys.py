"""The model key: a secret that all learners of a federation share, and that the controller never gets.

Its file is text, so that people can send it as they would send a password. The key is one word: a prefix, and the
secret with three check bytes in Base32. Case, white space, punctuation and the text around the word are ignored.
"""

import base64
import hashlib
import re
import secrets
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Self

from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.kdf.hkdf import HKDF

from metisfl.host.files import PRIVATE, TextError, read_text, write_private

SECRET_BYTES = 32
_CHECK_BYTES = 3
_CHARACTERS = (SECRET_BYTES + _CHECK_BYTES) * 8 // 5
_PREFIX = "METISFL-KEY-1-"
_WORD = re.compile(rf"{_PREFIX.replace('-', '')}(.{{0,{_CHARACTERS}}})")
# Base32 does not use these digits, so they can only be misread letters.
_LOOKALIKES = str.maketrans("018", "OIB")


class ModelKeyError(ValueError):
    """A model key is missing, damaged or not the right one. The message never contains a part of the key."""


@dataclass(frozen=True, repr=False)
class ModelKey:
    """The secret from which each scheme derives its own keys."""

    secret: bytes

    def __post_init__(self) -> None:
        if len(self.secret) != SECRET_BYTES:
            raise ModelKeyError(f"a model key has {SECRET_BYTES} bytes, not {len(self.secret)}")

    def __repr__(self) -> str:
        return f"ModelKey(fingerprint={self.fingerprint})"

    @classmethod
    def new(cls) -> Self:
        return cls(secrets.token_bytes(SECRET_BYTES))

    @property
    def fingerprint(self) -> str:
        """16 hexadecimal digits that identify the key and reveal nothing about it."""
        return self.derive("fingerprint", 8).hex()

    def derive(self, purpose: str, length: int = 32, *, salt: bytes = b"") -> bytes:
        """Derive `length` secret bytes, up to 8,160, which are independent for each purpose and salt (HKDF-SHA256,
        RFC 5869).
        """
        return HKDF(SHA256(), length, salt, f"metisfl model key: {purpose}".encode()).derive(self.secret)

    @property
    def text(self) -> str:
        """The content of the key's file."""
        word = base64.b32encode(self.secret + _check_bytes(self.secret)).decode()
        return f"# Model key {self.fingerprint}. Keep it secret, and keep a copy.\n{_PREFIX}{word}\n"

    @classmethod
    def parse(cls, text: str) -> Self:
        """Find the model key in a text.

        Raises ModelKeyError if there is none, if it is damaged, or if there are several.
        """
        words = _words_in(text)
        if not words:
            raise ModelKeyError(f"it contains no model key, which begins with {_PREFIX}; `metisfl key new` makes one")
        distinct_secrets = {_secret_in(word) for word in words}
        if len(distinct_secrets) > 1:
            raise ModelKeyError(
                f"it contains {len(distinct_secrets)} different model keys; keep only that of this federation"
            )
        return cls(distinct_secrets.pop())

    @classmethod
    def read(cls, path: Path) -> Self:
        """Read the key in a file. Raises ModelKeyError, also if the file cannot be read."""
        try:
            return cls.parse(read_text(path))
        except OSError as error:
            if _PREFIX in str(path).upper():
                raise ModelKeyError("a model key was given in place of a file's name; save it in a file") from None
            raise ModelKeyError(f"cannot read the model key in {path}: {error.strerror}") from error
        except (TextError, ModelKeyError) as error:
            # Without the cause, since an error of decoding holds the content of the file.
            raise ModelKeyError(f"cannot use {path} as model key: {error}") from None

    def write(self, path: Path) -> None:
        """Write the key to a new file that only its owner can read.

        Raises OSError, also if the file exists, because it may hold another key.
        """
        path.touch(PRIVATE, exist_ok=False)
        write_private(path, self.text.encode())


def contains_key(content: bytes) -> bool:
    """Whether a model key is somewhere in a file's content, in any encoding of text."""
    for word in _words_in(content.decode("ascii", errors="ignore")):
        with suppress(ModelKeyError):
            return bool(_secret_in(word))
    return False


def _words_in(text: str) -> set[str]:
    """Return the characters that follow each key prefix in a text, ignoring case, white space and punctuation."""
    return set(_WORD.findall(re.sub("[^A-Z0-9]", "", text.upper())))


def _check_bytes(secret: bytes) -> bytes:
    return hashlib.sha256(secret).digest()[:_CHECK_BYTES]


def _secret_in(word: str) -> bytes:
    """Decode the Base32 characters of a key to its secret. Raises ModelKeyError if they are incomplete or wrong."""
    if len(word) < _CHARACTERS:
        raise ModelKeyError(f"the key has only {len(word)} of its {_CHARACTERS} characters; copy it again")

    # 9 is the only digit that is neither part of Base32 nor read as a letter.
    if "9" not in word:
        content = base64.b32decode(word.translate(_LOOKALIKES))
        secret = content[:SECRET_BYTES]
        if content[SECRET_BYTES:] == _check_bytes(secret):
            return secret
    raise ModelKeyError("the key has a wrong, missing or additional character; copy it again")
