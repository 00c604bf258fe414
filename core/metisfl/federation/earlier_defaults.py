"""Keeps the defaults of protocol Asynchronous for runs that began before release 0.6.0.

A stored spec only has the fields that its user has set, also in a cluster, because the CRD has no defaults for this
protocol. So the run's history decides: later releases add a mark to its fixed fields.
"""

import sqlite3
from contextlib import closing, suppress
from pathlib import Path

from metisfl.federation.fixed_fields import FixedValues, read_fixed_values
from metisfl.spec import Federation
from metisfl.spec.protocol import PUBLISHED_MIXING, ProtocolType

CURRENT_DEFAULTS: FixedValues = {"protocol.asynchronous.defaults": "0.6.0"}
"""The mark of an asynchronous run that has begun with the current defaults."""

_EARLIER_DEFAULTS = {"mixing": PUBLISHED_MIXING, "max_staleness": 20}


def has_earlier_defaults(history: sqlite3.Connection) -> bool:
    """Whether the run in this history has begun with the earlier defaults. Raises sqlite3.Error and ValueError."""
    stored = read_fixed_values(history)
    has_model = history.execute("SELECT 1 FROM versions").fetchone() is not None
    # The first releases recorded no fixed fields.
    may_be_asynchronous = stored.get("protocol.type") in (None, ProtocolType.ASYNCHRONOUS)
    is_marked_current = CURRENT_DEFAULTS.keys() <= stored.keys()
    return has_model and may_be_asynchronous and not is_marked_current


def began_with_earlier_defaults(history: Path) -> bool:
    """Whether the run in this history file has begun with the earlier defaults. False if there is no such file, or if
    it is damaged, which the controller reports."""
    uri = f"{history.absolute().as_uri()}?mode=ro"
    with suppress(sqlite3.Error, ValueError), closing(sqlite3.connect(uri, uri=True)) as database:
        return has_earlier_defaults(database)
    return False


def with_earlier_defaults(federation: Federation) -> Federation:
    """Return a copy of the federation in which the unset fields of protocol Asynchronous have the earlier defaults.

    A federation with another protocol is returned unchanged.
    """
    protocol = federation.spec.protocol
    if protocol.type is not ProtocolType.ASYNCHRONOUS:
        return federation
    settings = protocol.asynchronous_or_default
    unset = {name: value for name, value in _EARLIER_DEFAULTS.items() if getattr(settings, name) is None}
    protocol = protocol.model_copy(update={"asynchronous": settings.model_copy(update=unset)})
    return federation.model_copy(update={"spec": federation.spec.model_copy(update={"protocol": protocol})})
