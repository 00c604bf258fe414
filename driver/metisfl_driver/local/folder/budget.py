"""Whether the run in a folder has privacy budget left for another round.

Learners enforce the budget. Reading it first lets a command refuse before it has changed the folder.
"""

import sqlite3
from contextlib import closing, suppress
from pathlib import Path

from metisfl.api import PrivacyDocument


def is_spent(history: Path, privacy: PrivacyDocument, max_rounds: int) -> bool:
    """Return whether too little is left for one of `max_rounds` rounds. A damaged history is left to the controller.

    The reported ε does not tell, because it includes the separate budget of private metrics.
    """
    # Only private runs need these modules, which import NumPy.
    from metisfl.differential_privacy.budget import MIN_SHARE, Budget
    from metisfl_controller.state.privacy import PrivacyTable

    uri = f"{history.absolute().as_uri()}?mode=ro"
    with suppress(sqlite3.Error, ValueError), closing(sqlite3.connect(uri, uri=True)) as database:
        spent = PrivacyTable(database).newest()
        return Budget(privacy.budget, privacy.delta, spent.divergences, spent.order).share_left * max_rounds < MIN_SHARE
    return False
