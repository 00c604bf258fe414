"""Python runs this at start when its folder is on PYTHONPATH: no call of `time.sleep` lasts longer than 0.1 s.

The processes of NVIDIA FLARE's simulator sleep for seconds between polls. Without these pauses, its rounds show what
the work takes. Even shorter pauses would be unfair to it, because the polls would take CPU time from the tasks.
"""

import time
from typing import SupportsIndex

LONGEST = 0.1

_sleep = time.sleep


def _short(seconds: SupportsIndex | float, /) -> None:
    _sleep(min(float(seconds), LONGEST))


time.sleep = _short
