"""How a run with `training.gradientSteps` trains. It is stored among the fixed fields.

Release 0.10.0 stored no method, and trained locally while a site could not take the steps. Such a run keeps its method
and its sites.
"""

import json
import sqlite3
from enum import StrEnum

from metisfl.federation.fixed_fields import FixedValues

_PATH = "training.method"


class Method(StrEnum):
    AS_SPECIFIED = "AsSpecified"
    """The spec alone decides which rounds are gradient steps."""

    LOCAL = "Local"
    """All rounds train locally, because the run began under release 0.10.0 with a site that cannot take steps."""

    UNDECIDED = "Undecided"
    """The run began under release 0.10.0. It becomes LOCAL if such a site returns before the first step."""


def read_method(database: sqlite3.Connection, stored: FixedValues) -> Method:
    """Return the method of the run whose fixed fields are `stored`. Raises ValueError if it is unknown."""
    if _PATH in stored:
        return Method(stored[_PATH])
    (newest,) = database.execute("SELECT max(version) FROM versions").fetchone()
    if newest is None or stored.get("training.gradientSteps") is None:
        return Method.AS_SPECIFIED

    # Release 0.10.0 renewed this warning in each round that a site kept from being a step.
    warning = database.execute(
        "SELECT 1 FROM warnings WHERE message LIKE '%training.gradientSteps%cannot take them%' AND last_round >= ?",
        (newest,),
    ).fetchone()
    return Method.LOCAL if warning else Method.UNDECIDED


def write_method(database: sqlite3.Connection, method: Method) -> None:
    database.execute("INSERT OR REPLACE INTO fixed_fields (path, value) VALUES (?, ?)", (_PATH, json.dumps(method)))
