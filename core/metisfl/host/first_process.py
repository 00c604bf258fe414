"""Lets the first process of a container be stopped while it starts."""

import os
import signal


def end_on_sigterm(status: int = 0) -> None:
    """Exit with `status` on SIGTERM, until the program sets its own handler. Call this before slow imports.

    Linux drops a signal to process 1 if that has no handler, so the pod would stay until its grace period is over.
    """
    if os.getpid() == 1:
        signal.signal(signal.SIGTERM, lambda *_: os._exit(status))
