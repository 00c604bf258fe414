"""Reads a site's table in a child process, which ends if it stops advancing, and returns its memory afterwards."""

import json
import logging
import threading
from collections.abc import Mapping
from typing import Any

from metisfl.launcher.parent import output_of, python_module
from metisfl.time_limits import HANG_SECONDS
from metisfl_site.offers import OfferError

_log = logging.getLogger(__name__)

_IDLE_SECONDS = 120.0
_SLOW_SECONDS = 60.0


def read_in_child(module: str, question: Mapping[str, Any], failure: str) -> Any:
    """Run a module of `table_jobs` in a child process with `question` as its input, and return its parsed JSON output.

    Raises OfferError, whose message begins with `failure`, if the process fails or stops advancing.
    """
    command = python_module(f"{__package__}.table_jobs", module, str(_IDLE_SECONDS))
    notice = threading.Timer(_SLOW_SECONDS, _log.warning, ["still reading the site's table"])
    notice.start()
    try:
        return json.loads(output_of(command, json.dumps(question).encode(), HANG_SECONDS))
    except ChildProcessError as error:
        raise OfferError(f"{failure}: {error}") from error
    finally:
        notice.cancel()
