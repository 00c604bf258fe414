"""Settings and results of local runs that are continued."""

import json
from typing import Any

from tests.support.local_runs import Starter

DETERMINISTIC = ("--set", "aggregation.deterministic=true")


def result(start: Starter, *options: str, output: str = "out") -> dict[str, Any]:
    _, out, err = start("--no-progress", "--json", *DETERMINISTIC, *options, output=output).finish()
    assert out, err
    found: dict[str, Any] = json.loads(out.splitlines()[-1])
    return found
