"""Reads a site's table in a child process, which ends if it stops advancing, and returns its memory afterwards."""

from __future__ import annotations

import json
import logging
import subprocess
import sys
import threading
from collections.abc import Mapping
from typing import Any

from metisfl.time_limits import HANG_SECONDS
from metisfl_site.offers import OfferError

_log = logging.getLogger(__name__)

_IDLE_SECONDS = 120.0
_SLOW_SECONDS = 60.0


def read_in_child(module: str, question: Mapping[str, Any], failure: str) -> Any:
    """Run a module of `table_jobs` in a child process with `question` as its input, and return its parsed JSON output.

    Raises OfferError, whose message begins with `failure`, if the process fails or stops advancing.
    """
    command = [sys.executable, "-P", "-m", f"{__package__}.table_jobs", module, str(_IDLE_SECONDS)]
    notice = threading.Timer(_SLOW_SECONDS, _log.warning, ["still reading the site's table"])
    notice.start()
    try:
        answer = subprocess.run(
            command, input=json.dumps(question), capture_output=True, text=True, timeout=HANG_SECONDS, check=True
        )
    except subprocess.SubprocessError as error:
        last_error_line = str(getattr(error, "stderr", None) or error).strip().splitlines()[-1]
        raise OfferError(f"{failure}: {last_error_line}") from error
    finally:
        notice.cancel()
    return json.loads(answer.stdout)
