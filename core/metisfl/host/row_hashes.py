"""Where a local run keeps the hashes of the rows that have trained its model.

The hashes are in the run's folder, and their key is not. A folder that is passed on therefore says nothing about rows,
and its hashes match none on another machine.
"""

import os
import secrets
import shutil
from contextlib import suppress
from pathlib import Path

from metisfl.host.files import PRIVATE_FOLDER, write_private
from metisfl.host.user_state import state_folder

FOLDER = "row-hashes"
"""The folder in that of a run."""

EARLIER = "earlier"
"""The subfolder with a copy of the hashes of the run whose model was the initial one."""

TREES = "trees"
"""The subfolder that has a folder of hashes for each analysis of boosted trees, under the name of the analysis."""

_KEY_FILE = "row-hashes.key"
_KEY_BYTES = 32


def read_key() -> bytes | None:
    """Return the user's key, or None if there is none."""
    with suppress(OSError):
        if (folder := state_folder(os.environ)) and len(key := (folder / _KEY_FILE).read_bytes()) == _KEY_BYTES:
            return key
    return None


def prepare_folder(folder: Path, initial_model: Path | None) -> None:
    """Create a run's folder for hashes, with those of its initial model's run, and the user's key. Raises OSError."""
    with suppress(OSError):  # Without a home, the run keeps no hashes.
        if read_key() is None and (state := state_folder(os.environ)):
            state.mkdir(mode=PRIVATE_FOLDER, parents=True, exist_ok=True)
            write_private(state / _KEY_FILE, secrets.token_bytes(_KEY_BYTES))

    folder.mkdir(mode=PRIVATE_FOLDER, exist_ok=True)
    # The deepest models of a run are in named-models/NAME.
    around = (initial_model, *initial_model.parents[:3]) if initial_model else ()
    earlier = next((root / FOLDER for root in around if (root / FOLDER).is_dir()), None)
    if earlier is not None and not earlier.samefile(folder) and not (folder / EARLIER).exists():
        shutil.copytree(earlier, folder / EARLIER)
