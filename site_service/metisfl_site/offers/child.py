"""Reads a site's table in a child process, which has a time limit and returns its memory afterwards."""

from __future__ import annotations

import json
import subprocess
import sys
from collections.abc import Mapping
from typing import Any

from metisfl_site.offers import OfferError

_SECONDS = 120


def read_in_child(module: str, question: Mapping[str, Any], failure: str, seconds: float = _SECONDS) -> Any:
    """Run a module of `table_jobs` in a child process with `question` as its input, and return its parsed JSON output.

    Raises OfferError, whose message begins with `failure`, if the process fails or takes more than `seconds`.
    """
    command = [sys.executable, "-P", "-m", f"{__package__}.table_jobs.{module}"]
    try:
        answer = subprocess.run(
            command, input=json.dumps(question), capture_output=True, text=True, timeout=seconds, check=True
        )
    except subprocess.SubprocessError as error:
        last_error_line = str(getattr(error, "stderr", None) or error).strip().splitlines()[-1]
        raise OfferError(f"{failure}: {last_error_line}") from error
    return json.loads(answer.stdout)
