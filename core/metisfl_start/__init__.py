"""Starts the command `metisfl`, unless the original MetisFL is installed in the same environment."""

import sys

from metisfl_start.original import MIXED, original_is_installed


def main() -> None:
    if original_is_installed():
        sys.exit(f"metisfl: {MIXED}")
    from metisfl.host.first_process import end_on_sigterm

    end_on_sigterm(143)

    from metisfl.host.windows import NEEDS_UNIX, UNIX_MODULES, on_windows
    from metisfl_cli.main import main as command

    try:
        command()
    except Exception as error:
        if isinstance(error, ImportError) and error.name in UNIX_MODULES and on_windows():
            sys.exit(f"metisfl: this command {NEEDS_UNIX}")
        if on_windows():
            error.add_note("metisfl is not tested on Windows; try this command in WSL")
        raise
