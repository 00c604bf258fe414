"""Chooses the folder for compiled kernels, so that they are only compiled once for each release.

Numba's own cache has three limitations, which are solved here before Numba is imported: it does not notice changes in
functions that a cached function calls, it needs a writable folder, and kernels compiled on one processor cannot be used
on another model of processor. See docs/internals/architecture.md.

For the default location, the parent folders and the group's permissions are checked, too. They are not checked for
`NUMBA_CACHE_DIR`, because a pod's volumes are writable for its group or for everyone.

If the processor has AVX2, FMA and F16C, kernels are compiled for x86-64-v3 instead of the exact processor. The
controller image can therefore include them, and a federation has the same results on different nodes. Wider vectors
would not help, because the fold waits for memory. On other processors, kernels are compiled at the first start and kept
on the volume.
"""

import gc
import hashlib
import os
import re
import shutil
import stat
import sys
import tempfile
import time
from collections.abc import Iterable, Mapping, MutableMapping, Sequence
from contextlib import suppress
from importlib.metadata import version
from pathlib import Path
from typing import TYPE_CHECKING

from metisfl.host.caches import UnsafeFolderError, require_own, temporary_cache, user_cache
from metisfl.logs import logger
from metisfl.variables import ControllerVariable as Variable
from metisfl_controller.libraries import configure_libraries

if TYPE_CHECKING:
    from metisfl_controller.aggregation.kernels.schedule import Kernel

BASELINE = "x86-64-v3"
"""The target for compilation if the processor supports it, as nearly all processors since 2013 do. The kernels are
limited by memory bandwidth, so AVX-512 would not make them faster."""

_FEATURES = {
    "avx": "avx",
    "avx2": "avx2",
    "bmi1": "bmi",
    "bmi2": "bmi2",
    "cx16": "cx16",
    "f16c": "f16c",
    "fma": "fma",
    "abm": "lzcnt",
    "movbe": "movbe",
    "popcnt": "popcnt",
    "sse4_1": "sse4.1",
    "sse4_2": "sse4.2",
    "ssse3": "ssse3",
}
"""The features of the baseline, with their names in Linux and LLVM."""

UNUSED_SECONDS = 30 * 86400.0
"""Kernels of other releases are removed if they have not been used for this time."""

_SOURCES = Path(__file__).parent / "aggregation" / "kernels"
_RELEASE = re.compile(r"[0-9a-f]{16}")


def prepare(environment: MutableMapping[str, str], processor: Path = Path("/proc/cpuinfo")) -> Path:
    """Choose the folder for this release's kernels below NUMBA_CACHE_DIR, by default in the user's cache folder, and
    the processor to compile for. Both are set in the environment, from which Numba reads them.

    A new folder starts as a copy of the one in METISFL_KERNEL_SEED, if there is one. Folders of other releases are
    removed if they have not been used for UNUSED_SECONDS. Raises OSError.
    """
    folder = _safe_folder(environment)
    _remove_unused(folder)
    environment[Variable.KERNEL_CACHE] = str(folder)
    if Variable.KERNEL_CPU not in environment and _has_baseline(processor):
        environment[Variable.KERNEL_CPU] = BASELINE
        environment[Variable.KERNEL_CPU_FEATURES] = ",".join(f"+{feature}" for feature in sorted(_FEATURES.values()))
    return folder


def _safe_folder(environment: Mapping[str, str]) -> Path:
    """Return the folder for this release's kernels. Numba unpickles what it finds in its cache, so a folder that
    another user may have made is never used."""
    seed = environment.get(Variable.KERNEL_SEED)
    configured_folder = environment.get(Variable.KERNEL_CACHE)
    try:
        return _release_folder(
            Path(configured_folder) if configured_folder else user_cache("kernels", environment), seed
        )
    except OSError as error:
        if configured_folder and not isinstance(error, UnsafeFolderError):
            raise
        logger("metisfl.controller").warning(
            "compiled kernels are not kept for the next start: %s. Set %s to a folder that only this user can write to",
            error,
            Variable.KERNEL_CACHE,
        )
        return _release_folder(temporary_cache("kernels"), seed)


def _release_folder(base: Path, seed: str | None) -> Path:
    """Create this release's folder in `base`. Raises UnsafeFolderError and OSError.

    The group may write, and the permissions of `base` are not checked: in a pod, fsGroup makes all files writable for
    the group, and a volume is often writable for all.
    """
    release = _release()
    # A child process inherits the folder of its parent.
    folder = base if base.name == release else base / release
    folder.parent.mkdir(parents=True, exist_ok=True)
    require_own(folder.parent)
    if not folder.exists() and seed and (Path(seed) / release).is_dir():
        _copy(Path(seed) / release, folder)
    # Readable for all, because root builds the seed of an image.
    folder.mkdir(mode=0o755, exist_ok=True)
    require_own(folder, forbidden=stat.S_IWOTH)
    return folder


def _release() -> str:
    """Return the name of the cache folder: a digest of everything on which compiled kernels depend.

    These are the kernels' sources, the compiler's version, and the path of the sources, by which Numba finds its cached
    kernels.
    """
    digest = hashlib.sha256(f"numba {version('numba')} llvmlite {version('llvmlite')} {_SOURCES}".encode())
    for source in sorted(_SOURCES.glob("*.py")):
        digest.update(source.name.encode() + b"\0" + source.read_bytes())
    return digest.hexdigest()[:16]


def _copy(seed: Path, folder: Path) -> None:
    """Copy the folder completely or not at all, even if two processes start at the same time."""
    unfinished = Path(tempfile.mkdtemp(dir=folder.parent))
    try:
        copy = shutil.copytree(seed, unfinished / seed.name)
        copy.chmod(0o700)
        copy.rename(folder)
    except OSError:
        # Another process was faster.
        if not folder.exists():
            raise
    finally:
        shutil.rmtree(unfinished, ignore_errors=True)


def _remove_unused(folder: Path) -> None:
    """Mark this folder as used now, and remove outdated ones next to it. Another controller may be using them, but it
    has its kernels in memory, and Numba creates the folder again if necessary."""
    with suppress(OSError):
        os.utime(folder)
        cutoff_time = time.time() - UNUSED_SECONDS
        for other in folder.parent.iterdir():
            is_other_release = _RELEASE.fullmatch(other.name) is not None and other != folder
            if is_other_release and other.stat().st_mtime < cutoff_time:
                shutil.rmtree(other, ignore_errors=True)


def _has_baseline(processor: Path) -> bool:
    """Return whether the processor has all features of BASELINE. `processor` is the path of /proc/cpuinfo."""
    try:
        lines = processor.read_text().splitlines()
    except OSError:
        return False
    flags = next((line.partition(":")[2].split() for line in lines if line.startswith("flags")), [])
    return set(flags) >= set(_FEATURES)


def _compile(federations: Sequence[str]) -> None:
    """Compile kernels into the cache, for `python -m metisfl_controller.kernel_cache [FILE]`.

    With a Federation file, compile the kernels that it usually needs, and print a line after each. Without one, compile
    all kernels, as the build of the controller image does.
    """
    prepare(os.environ)
    configure_libraries(os.environ)
    # Imported after the variables for Numba have been set.
    from metisfl.spec import FederationFile
    from metisfl_controller.aggregation.kernels import runtime
    from metisfl_controller.aggregation.registry import every_kernel, usual_kernels

    if federations:
        _compile_in_two_processes(usual_kernels(FederationFile.read(Path(federations[0])).federation().spec))
    else:
        runtime.configure(2)
        runtime.compile_all(every_kernel())


def _compile_in_two_processes(kernels: Iterable[Kernel]) -> None:
    """Compile the kernels in this process and a forked one, and print an empty line after each."""
    gc.disable()
    first, *others = dict.fromkeys(kernels)
    # This also initialises the compiler, for both processes.
    first.compile()
    print(flush=True)

    # The pipe holds the index of each remaining kernel as one byte. Both processes read from it until it is empty.
    read_end, write_end = os.pipe()
    os.write(write_end, bytes(range(len(others))))
    os.close(write_end)

    child_pid = os.fork()
    while index_byte := os.read(read_end, 1):
        others[index_byte[0]].compile()
        print(flush=True)
    if child_pid:
        os.waitpid(child_pid, 0)


if __name__ == "__main__":
    _compile(sys.argv[1:])
