"""Notices held-out rows that a continued run may have trained on.

A row with a corrected cell is a new row, and can be on the other side. So the learner keeps the names of its rows in
its state directory, and compares them at the next start.
"""

import os
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from zipfile import BadZipFile

import numpy as np

from metisfl.faults import Warn
from metisfl.host.files import PRIVATE, renaming
from metisfl.logs import ContextLogger
from metisfl_learner.tables.split import TableSplit
from metisfl_reader.digests import Digests


def watch_split(
    split: TableSplit, file: Path, uids: Sequence[str], log: ContextLogger, warn: Warn, *, both_ways: bool = False
) -> None:
    """Warn if rows that were trained on are now held out, and store the split in `file`.

    The split is compared only if `file` belongs to one of the federations `uids`. With `both_ways`, also warn of
    held-out rows that are now trained on, which are then charged to a second privacy account.
    """
    train = split.names[split.train]
    test = split.names[split.test]
    try:
        with file.open("rb") as opened, np.load(opened) as stored:
            uid = str(stored["uid"])
            earlier_train = stored["train"]
            earlier_test = stored["test"]

        if uid == uids[0] and np.array_equal(train, earlier_train) and np.array_equal(test, earlier_test):
            return
        if uid in uids and (count := _count_possibly_trained(train, test, earlier_train, earlier_test)):
            warn(
                "SplitChanged",
                "the model may have been trained on rows that are now held out, so metrics can be too good: rows, "
                "columns or the split's settings have changed; with table.person, rows keep their side when edited",
                private=f"up to {count} of {len(test)} in {split.rows.name}",
            )
        elif uid in uids and both_ways and (count := int(np.isin(train, earlier_test).sum())):
            warn(
                "SplitChanged",
                "rows that were held out are now trained on: the split's settings have changed",
                private=f"{count} of {len(train)} in {split.rows.name}",
            )
    except FileNotFoundError:
        pass
    except (OSError, ValueError, KeyError, EOFError, BadZipFile) as error:
        log.warning("%s cannot be read, so the split is not compared with the earlier one: %s", file, error)

    # Store the split for the next start.
    try:
        unfinished = file.with_suffix(".new")
        with renaming(unfinished, file), open(unfinished, "wb", opener=partial(os.open, mode=PRIVATE)) as output:
            np.savez(output, uid=uids[0], train=train, test=test)
    except OSError as error:
        log.warning("%s was not saved, so a later change of the split would not be noticed: %s", file, error)


def _count_possibly_trained(train: Digests, test: Digests, earlier_train: Digests, earlier_test: Digests) -> int:
    """Count the held-out rows that were training rows, and the new ones that may be edited training rows."""
    moved = np.isin(test, earlier_train)
    new = ~moved & ~np.isin(test, earlier_test)
    gone = ~np.isin(earlier_train, np.concatenate([train, test]))
    return int(moved.sum() + min(new.sum(), gone.sum()))
