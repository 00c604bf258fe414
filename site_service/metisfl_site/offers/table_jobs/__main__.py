"""Runs a job for as long as it advances. The arguments are its module, and the seconds for which it may be idle.

A large table takes long, but keeps the processor busy. A job whose file system does not answer uses no processor time.
"""

import os
import runpy
import sys
import threading
import time

_LEAST_PROCESSOR_SECONDS = 0.01
"""A job that uses less processor time between two checks is idle. The check itself uses much less."""


def _exit_when_idle(seconds: float) -> None:
    while True:
        used_before = time.process_time()
        time.sleep(seconds)
        if time.process_time() - used_before < _LEAST_PROCESSOR_SECONDS:
            print(f"no data has arrived for {seconds:g} s; check the table's file system", file=sys.stderr, flush=True)
            os._exit(1)


if __name__ == "__main__":
    module, idle_seconds = sys.argv[1:]
    threading.Thread(target=_exit_when_idle, args=(float(idle_seconds),), daemon=True).start()
    runpy.run_module(f"{__package__}.{module}", run_name="__main__", alter_sys=True)
