"""The code in an offer: a project's archive (`metisfl_driver.submission.objects`) that a steward can read in full."""

import io
import json
import shutil
import stat
import tokenize
import unicodedata
import zipfile
import zlib
from collections.abc import Mapping, Sequence
from pathlib import Path, PurePosixPath

from pydantic import TypeAdapter

from metisfl_site.offers import OfferError

MAX_FILES = 1000
MAX_BYTES = 10_000_000
"""The largest total size of the unpacked files."""

_COMPILED = {".pyc", ".pyo", ".pyd", ".so", ".dll", ".dylib"}
_MAX_NAME_BYTES = 200
_MAX_NOTED_NAMES = 100  # A comment has room for 64 kB.
_NAMES = TypeAdapter(list[str])
_RULE_NOTE = b"metisfl-rule-values "
_STEPS_NOTE = b"metisfl-gradient-steps"


def files_of(archive: bytes) -> dict[str, bytes]:
    """The files by their paths. Raises OfferError for anything but text files inside the archive's folder."""
    try:
        with zipfile.ZipFile(io.BytesIO(archive)) as opened:
            entries = opened.infolist()
            if len(entries) > MAX_FILES or sum(entry.file_size for entry in entries) > MAX_BYTES:
                raise OfferError(f"the code has more than {MAX_FILES} files or {MAX_BYTES // 1_000_000} MB")
            _check_names([entry.orig_filename for entry in entries])
            return {entry.filename: _read_checked_file(opened, entry) for entry in entries}
    except (zipfile.BadZipFile, zlib.error, EOFError, NotImplementedError, RuntimeError, ValueError) as error:
        raise OfferError("the archive of the code is damaged") from error


def with_rule_values(archive: bytes, names: Sequence[str]) -> bytes:
    """Return the archive with a note that the study's rule defines `instruct`, and gives these values in round 1."""
    return _with_note(archive, _RULE_NOTE + json.dumps(names[:_MAX_NOTED_NAMES]).encode())


def rule_values_of(archive: bytes) -> list[str] | None:
    """Return the names that `with_rule_values` has noted, or None without a valid note."""
    note = _note_of(archive)
    try:
        return _NAMES.validate_json(note.removeprefix(_RULE_NOTE)) if note.startswith(_RULE_NOTE) else None
    except ValueError:
        return None


def with_gradient_steps(archive: bytes) -> bytes:
    """Return the archive with a note that the site has to take gradient steps. Such a study has no rule of its own."""
    return _with_note(archive, _STEPS_NOTE)


def has_gradient_steps(archive: bytes) -> bool:
    return _note_of(archive) == _STEPS_NOTE


def _with_note(archive: bytes, note: bytes) -> bytes:
    """Return the archive with a note that lets a site foresee what its policy will refuse.

    The note is the archive's comment, because sites refuse an offer with an unknown field. It is not
    part of the digest and permits nothing: the learner checks each task against the site's policy.
    """
    noted = io.BytesIO(archive)
    with zipfile.ZipFile(noted, "a") as opened:
        opened.comment = note
    return noted.getvalue()


def _note_of(archive: bytes) -> bytes:
    try:
        with zipfile.ZipFile(io.BytesIO(archive)) as opened:
            return opened.comment
    except zipfile.BadZipFile, ValueError:
        return b""


def unpack(files: Mapping[str, bytes], folder: Path) -> None:
    """Replace `folder` by one with only these files, which `files_of` has returned. Raises OSError."""
    if folder.is_dir() and not folder.is_symlink():
        try:
            shutil.rmtree(folder)
        except RecursionError:
            raise OSError(f"the study has nested folders too deeply in {folder}; remove that folder") from None
    folder.unlink(missing_ok=True)
    folder.mkdir()
    for name, content in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_bytes(content)


def _check_names(names: list[str]) -> None:
    """Raise OfferError unless each name is a safe relative path that collides with no other file or folder."""
    for name in names:
        if {"", ".", ".."} & set(name.split("/")) or "\\" in name or ":" in name:
            raise OfferError(f"the code has the path {name[:80]!r}, which is not a file inside its folder")
        if not name.isprintable() or len(name.encode()) > _MAX_NAME_BYTES:
            raise OfferError(f"the code has the path {name[:80]!r}, which is too long or has control characters")

    # Some file systems do not tell these apart, and one file would replace another that the steward has read.
    paths = [PurePosixPath(unicodedata.normalize("NFC", name).casefold()) for name in names]
    taken = {folder for path in paths for folder in path.parents}
    for name, path in zip(names, paths, strict=True):
        if path in taken:
            raise OfferError(f"the code has the path {name!r} twice")
        taken.add(path)


def _read_checked_file(archive: zipfile.ZipFile, entry: zipfile.ZipInfo) -> bytes:
    """Return the content of a file in the archive.

    Raises OfferError unless it is a regular file with UTF-8 text, and BadZipFile if its compression or name is unusual.
    """
    name = entry.filename
    unix_mode = entry.external_attr >> 16
    if stat.S_IFMT(unix_mode) not in (0, stat.S_IFREG):
        raise OfferError(f"{name!r} is a link or a special file")
    # Accept only the compression methods that Python unpacks piece by piece, so that a false size cannot exhaust the
    # memory.
    if entry.compress_type not in (zipfile.ZIP_STORED, zipfile.ZIP_DEFLATED) or name != entry.orig_filename:
        raise zipfile.BadZipFile

    with archive.open(entry) as file:
        content = file.read(entry.file_size + 1)
    if PurePosixPath(name).suffix.lower() in _COMPILED or not _is_text(content):
        raise OfferError(f"{name!r} is compiled, binary or not UTF-8; an offer holds only text that a steward can read")
    if name.lower().endswith(".py") and not _is_read_as_utf8(content):
        raise OfferError(f"{name!r} declares another encoding than UTF-8, so Python would not read what is shown")
    return content


def _is_text(content: bytes) -> bool:
    try:
        return "\0" not in content.decode()
    except UnicodeDecodeError:
        return False


def _is_read_as_utf8(source: bytes) -> bool:
    lines = iter(source.splitlines(keepends=True))
    try:
        encoding, _ = tokenize.detect_encoding(lambda: next(lines, b""))
        return encoding in ("utf-8", "utf-8-sig", "utf8", "ascii")
    except SyntaxError:
        return False
