"""The model key and its file."""

import hmac
import string
import textwrap
import traceback
from pathlib import Path

import pytest

from metisfl.encryption.keys import ModelKey, ModelKeyError, contains_key

KEY = ModelKey(bytes(range(32)))
WORD = KEY.text.split()[-1]


def test_derived_keys_are_those_of_rfc_5869() -> None:
    extracted = hmac.digest(b"salt", KEY.secret, "sha256")
    assert KEY.derive("one", salt=b"salt") == hmac.digest(extracted, b"metisfl model key: one\x01", "sha256")
    assert len({KEY.derive("one"), KEY.derive("two"), ModelKey.new().derive("one"), ModelKey.new().derive("one")}) == 4


def test_file_is_private_and_its_format_stays(tmp_path: Path) -> None:
    KEY.write(tmp_path / "key")
    assert (tmp_path / "key").stat().st_mode & 0o077 == 0
    assert ModelKey.read(tmp_path / "key") == KEY
    assert WORD == "METISFL-KEY-1-AAAQEAYEAUDAOCAJBIFQYDIOB4IBCEQTCQKRMFYYDENBWHA5DYPWGDON"


@pytest.mark.parametrize(
    "content",
    [
        WORD.encode(),
        KEY.text.replace("\n", "\r\n").encode("utf-8-sig"),
        KEY.text.encode("utf-16"),
        KEY.text.lower().encode(),
        WORD.replace("-", "–").replace("O", "0").encode(),
        f"Here it is:\n\n> {'>'.join(f'{line} ' for line in textwrap.wrap(KEY.text, 30))}\n\nRegards".encode(),
        (KEY.text * 2).encode(),
    ],
)
def test_key_survives_editors_and_mail(tmp_path: Path, content: bytes) -> None:
    (tmp_path / "key").write_bytes(content)
    assert ModelKey.read(tmp_path / "key") == KEY
    assert contains_key(content)


def test_every_typing_error_is_noticed() -> None:
    for at in range(len("METISFL-KEY-1-"), len(WORD)):
        for typed in {*string.ascii_uppercase, *"2345679", ""} - {WORD[at]}:
            with pytest.raises(ModelKeyError, match="copy it again"):
                ModelKey.parse(WORD[:at] + typed + WORD[at + 1 :])


@pytest.mark.parametrize(
    ("content", "message"),
    [
        (b"", "contains no model key"),
        (WORD[:-5].encode(), "only 51 of its 56 characters"),
        ((KEY.text + ModelKey(bytes(32)).text).encode(), "2 different model keys"),
        (KEY.text.encode() + b"\xff", "not UTF-8"),
    ],
)
def test_errors_name_the_cause_and_do_not_show_the_key(tmp_path: Path, content: bytes, message: str) -> None:
    (tmp_path / "key").write_bytes(content)
    with pytest.raises(ModelKeyError, match=message) as caught:
        ModelKey.read(tmp_path / "key")
    assert WORD[20:30] not in "".join(traceback.format_exception(caught.value))


def test_key_in_place_of_a_file_name_is_not_repeated() -> None:
    with pytest.raises(ModelKeyError, match="save it in a file") as caught:
        ModelKey.read(Path(WORD))
    assert WORD not in "".join(traceback.format_exception(caught.value))


def test_repr_has_only_the_fingerprint() -> None:
    assert repr(KEY) == str(KEY) == f"ModelKey(fingerprint={KEY.fingerprint})"


def test_a_key_is_never_overwritten(tmp_path: Path) -> None:
    KEY.write(tmp_path / "key")
    with pytest.raises(FileExistsError):
        ModelKey.new().write(tmp_path / "key")
    assert ModelKey.read(tmp_path / "key") == KEY


def test_text_about_keys_contains_none() -> None:
    assert not contains_key(b"Keys begin with METISFL-KEY-1- and are much longer than this sentence, which has no key.")
