"""`python unprivileged.py FOLDER COMMAND…` runs a command without root, which owns FOLDER.

For root, it gives FOLDER to the user nobody and becomes that user. Python, the checkout or FOLDER may be below a folder
that nobody cannot enter. In a mount namespace of the command, an empty folder with only these takes its place.
"""

import ctypes
import os
import stat
import sys
from contextlib import suppress
from pathlib import Path

NOBODY = 65534
ROOT = Path(__file__).resolve().parents[3]

_NEW_MOUNTS, _BIND, _RECURSIVE, _PRIVATE = 0x20000, 0x1000, 0x4000, 0x40000


def prefix(folder):
    return [sys.executable, __file__, str(folder)]


def _call(function, *arguments):
    if getattr(ctypes.CDLL(None, use_errno=True), function)(*arguments) < 0:
        raise OSError(ctypes.get_errno(), f"{function}: {os.strerror(ctypes.get_errno())}")


def _reveal(needed):
    closed = {}
    for path in needed:
        for parent in [each for each in path.parents if not each.stat().st_mode & stat.S_IXOTH][-1:]:
            closed.setdefault(parent, []).append(path)
    if not closed:
        return
    _call("unshare", _NEW_MOUNTS)
    _call("mount", None, b"/", None, _RECURSIVE | _PRIVATE, None)
    for parent, paths in closed.items():
        opened = {path: os.open(path, os.O_PATH) for path in sorted(paths)}
        _call("mount", b"tmpfs", bytes(parent), b"tmpfs", 0, b"mode=755")
        for path, descriptor in opened.items():
            path.mkdir(parents=True, exist_ok=True)
            _call("mount", f"/proc/self/fd/{descriptor}".encode(), bytes(path), None, _BIND | _RECURSIVE, None)


def main(folder, command):
    if os.geteuid() == 0:
        for path in (folder, *folder.rglob("*")):
            with suppress(FileNotFoundError):  # A running service replaces its files.
                os.lchown(path, NOBODY, NOBODY)
        installation = [Path(each).absolute() for each in (sys.prefix, sys.base_prefix, *sys.path)]
        installation += [path.resolve() for path in installation]  # pyenv may link to its Python.
        _reveal({folder, ROOT, *filter(Path.is_dir, installation)})
        os.setgroups([])
        os.setgid(NOBODY)
        os.setuid(NOBODY)
    os.execvpe(command[0], command, {**os.environ, "HOME": str(folder), "PYTHONDONTWRITEBYTECODE": "1"})


if __name__ == "__main__":
    main(Path(sys.argv[1]).resolve(), sys.argv[2:])
