"""What a site keeps to compare the run's result with its local baseline on the same examples. It never leaves the site.

Only the end of the run shows which version is the result, and which round of the baseline is its best.
"""

import zipfile
from contextlib import suppress
from pathlib import Path
from typing import Any

import numpy as np

from metisfl.host.files import make_private_folder
from metisfl.metrics.intervals import Interval
from metisfl.metrics.paired import differences, pseudo_values
from metisfl.metrics.validation import Outcomes
from metisfl.sites.floors import MIN_COUNT

_FOLDER = "paired-metrics"


def keep_outcomes(state_dir: Path, version: int, together: Outcomes, alone: Outcomes) -> None:
    """Store the pseudo-values of a version and of the baseline. After an error, the gain only lacks an interval."""
    counts = np.bincount(together.targets, minlength=2) if together.classes == 2 else [len(together.targets)]
    if min(counts) < MIN_COUNT or not np.array_equal(together.targets, alone.targets):
        return
    with suppress(OSError):
        make_private_folder(state_dir / _FOLDER)
        for model, outcomes in (("together", together), ("alone", alone)):
            arrays: dict[str, Any] = {name: each.astype(np.float32) for name, each in pseudo_values(outcomes).items()}
            if outcomes.persons is not None:
                arrays["persons"] = np.unique(outcomes.persons, return_inverse=True)[1].astype(np.int32)
            np.savez(state_dir / _FOLDER / f"{model}-{version}.npz", **arrays)


def paired_gains(state_dir: Path, version: int, baseline_round: int) -> dict[str, Interval]:
    """Return the metrics of a version minus those of the baseline in its round, or nothing if they were not kept."""
    folder = state_dir / _FOLDER
    try:
        with (
            np.load(folder / f"together-{version}.npz") as one,
            np.load(folder / f"alone-{baseline_round}.npz") as other,
        ):
            together, alone = dict(one), dict(other)
    except OSError, ValueError, EOFError, zipfile.BadZipFile:
        return {}
    persons = together.pop("persons", None)
    return differences(together, alone, persons)
