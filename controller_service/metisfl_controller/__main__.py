"""`python -m metisfl_controller`: reads settings from the environment and serves until SIGTERM or SIGINT.

`metisfl.exits` has its exit statuses.
"""

import asyncio
import gc
import os
import signal
import sys
from contextlib import ExitStack
from pathlib import Path

import uvloop

from metisfl.exits import ControllerExit
from metisfl.host.allocator import keep_chunk_memory
from metisfl.host.disks import disk_errors
from metisfl.host.library_defaults import set_library_defaults
from metisfl.logs import configure, logger
from metisfl.settings import SettingsError
from metisfl_controller import kernel_cache
from metisfl_controller.aggregation.compiler_process import CompilerProcess
from metisfl_controller.libraries import configure_libraries
from metisfl_controller.open_files import raise_limit
from metisfl_controller.settings import Settings


def main() -> int:
    try:
        settings = Settings.parse(os.environ)
    except SettingsError as error:
        print(f"metisfl_controller: {error}", file=sys.stderr)
        return ControllerExit.SETTINGS

    configure(settings.log_format, settings.log_level)
    # Imports hardly create garbage, and take a fifth longer with collections. The service enables them.
    gc.disable()
    keep_chunk_memory(one_arena=True)
    # Otherwise, the aggregation thread could wait for up to 5 ms before each of its steps while the event loop is busy.
    sys.setswitchinterval(0.001)
    raise_limit()
    configure_libraries(os.environ)
    set_library_defaults()

    with ExitStack() as stack:
        try:
            folder = kernel_cache.prepare(os.environ)
            # The compiler process is only started if the cache is empty. Otherwise, it would have nothing to compile.
            needs_compiler = not any(folder.iterdir()) and _has_rounds(settings.federation_file)
            compiler = stack.enter_context(CompilerProcess(settings.federation_file)) if needs_compiler else None
        except OSError as error:
            print(f"metisfl_controller: compiled kernels cannot be kept in NUMBA_CACHE_DIR: {error}", file=sys.stderr)
            return ControllerExit.UNEXPECTED
        return uvloop.run(_run(settings, compiler))


def _has_rounds(file: Path) -> bool:
    """Return whether the federation has rounds, and so needs kernels. False for an invalid file, which the service
    reports."""
    from metisfl.spec import FederationFile, SpecError

    try:
        return FederationFile.read(file).federation().spec.kind.facts.has_rounds
    except SpecError, OSError:
        return False


async def _run(settings: Settings, compiler: CompilerProcess | None) -> int:
    """Serve until SIGTERM or SIGINT, and return the exit status."""
    # Imported after the variables for Numba have been set.
    from metisfl.spec import SpecError
    from metisfl_controller.security.credentials import CredentialsError
    from metisfl_controller.service import serve
    from metisfl_controller.state.records import StateError

    log = logger("metisfl.controller")
    stop = asyncio.Event()
    for signum in (signal.SIGTERM, signal.SIGINT):
        asyncio.get_running_loop().add_signal_handler(signum, stop.set)
    try:
        with disk_errors(settings.state_dir, StateError):
            await serve(settings, log, stop, compiler)
    except (SettingsError, CredentialsError) as error:
        log.error("%s", error)
        return ControllerExit.SETTINGS
    except SpecError as error:
        for problem in error.problems:
            log.error("invalid federation: %s", problem)
        return ControllerExit.SETTINGS
    except StateError as error:
        log.error("%s", error)
        return ControllerExit.STATE
    except OSError as error:
        log.error("%s", error, exc_info=True)
        return ControllerExit.UNEXPECTED
    return ControllerExit.FINISHED


if __name__ == "__main__":
    sys.exit(main())
