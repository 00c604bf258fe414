"""Reports the fault UnitsDiffer and the warning ValuesDiffer, for training and for analyses."""

import json
from collections.abc import Mapping, Sequence
from pathlib import Path

from metisfl.faults import Fault, Warn
from metisfl.host.files import write_private
from metisfl.tables.rescaled import Comparison, rescaled_input
from metisfl.text import listed

_CONVERTED = 5.0
"""The factor by which a column's magnitude must change to count as converted."""


def report_other_unit(
    inputs: Mapping[str, Comparison], outcomes: Sequence[Comparison], warn: Warn, *, names_column: bool
) -> bool:
    """Report UnitsDiffer if one input has another unit, and return whether it has.

    Without `names_column`, only the site's log names the input.
    """
    name = rescaled_input(inputs, outcomes)
    if name is None:
        return False
    column = repr(name) if names_column else "one input"
    warn(
        Fault.UNITS_DIFFER,
        # A site cannot tell who is right if one other site has nearly all the other rows.
        f"{column} seems to have another unit at this site than in most rows of the other sites, whose other columns "
        "agree with its own. Check which unit the study expects, because either side may be right. The site that has "
        "another one converts it with its parameters table.factor.COLUMN and table.offset.COLUMN",
        private=f"{name!r} is {inputs[name].own} here, and {inputs[name].others} at the other sites",
    )
    return True


def warn_of_suspects(columns: Sequence[str], warn: Warn) -> None:
    """Warn of the columns that may have another unit. The message has each of these texts as it is."""
    if columns:
        warn(
            "ValuesDiffer",
            f"this site's values of {listed(columns)} lie far from those of the other sites. If the site is larger or "
            "smaller, or has other cases, nothing is wrong. If it or another site has another unit, set that site's "
            "parameters table.factor.COLUMN and table.offset.COLUMN, and start a new run",
        )


def record_magnitudes(file: Path, uid: str, magnitudes: Mapping[str, float]) -> None:
    """Store the magnitudes of the columns with which a site contributes to the statistics of federation `uid`."""
    file.parent.mkdir(parents=True, exist_ok=True)
    write_private(file, json.dumps({"uid": uid, "magnitudes": magnitudes}).encode())


def report_conversion(file: Path, uids: Sequence[str], magnitudes: Mapping[str, float], warn: Warn) -> bool:
    """Report UnitsDiffer if the statistics of one of the federations `uids` have a column in the site's former unit.

    They are collected only once, and would scale that column wrongly at all sites. Returns whether that is so.
    """
    if not file.exists():
        return False
    record = json.loads(file.read_bytes())
    if record["uid"] not in uids:
        return False
    for name, before in record["magnitudes"].items():
        smaller, larger = sorted((before, magnitudes.get(name, 0.0)))
        if 0 < _CONVERTED * smaller < larger:
            message = (
                "this site has converted a column, but the run's statistics still have its former values, and would "
                "scale it wrongly at all sites"
            )
            warn(Fault.UNITS_DIFFER, message, private=repr(name))
            return True
    return False
