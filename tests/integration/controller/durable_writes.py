"""Writes everything that a controller promises to keep, below the folder that is its argument, and says when.

Run by `test_power_loss`, which watches its system calls.
"""

import asyncio
import os
import sys
from pathlib import Path

import numpy as np

from metisfl.host.files import write_private
from metisfl.wire.codecs import Codec, Encoding
from metisfl.wire.layout import Layout, TensorSpec, aligned_zeros
from metisfl_controller.aggregation.contributions import Contributions
from metisfl_controller.output.delivery import open_destination
from metisfl_controller.rounds.values.tasks import TaskId
from metisfl_controller.security.issued import Issued
from metisfl_controller.security.store import SecurityStore
from metisfl_controller.state.kept_updates import KeptUpdates
from metisfl_controller.state.records import Outcome, RoundRecord
from metisfl_controller.state.store import Store


def acknowledge(what: str) -> None:
    os.write(1, f"acknowledged: {what}\n".encode())


def main(root: Path) -> None:
    state = root / "new" / "state"
    layout = Layout((TensorSpec("w", "float32", (1000,)),))
    model = layout.pack({"w": np.ones(1000, np.float32)})

    store, security = Store(state, "uid", "demo"), SecurityStore(state)
    acknowledge("start")
    store.commit_initial(layout, model)
    acknowledge("first version")
    contributions = Contributions(state / "contributions", layout.nbytes)
    contributions.put("a-0", model, 1.0)
    kept = store.write_rule_state(1, {"contributions": contributions.sync()})
    version = store.write_model(1, layout, model)
    store.commit_round(version, RoundRecord(1, 1, 0.0, 1.0, 1, 0.5, 0.1, 0.1, 1, 1, {}), kept)
    acknowledge("round")
    store.record_outcome(Outcome("Complete", "MaxRoundsReached", "", 2.0, 1))
    acknowledge("outcome")
    security.keep([Issued("1f", "a", 0, "", "key", 0.0, 1.0)])
    acknowledge("certificate")
    updates = KeptUpdates(state / "updates", 1, aligned_zeros)
    updates.write(TaskId.parse("uid/1/train/0/a-0/1"), Encoding(layout, Codec.FLOAT32), model)
    acknowledge("update")
    write_private(state / "token", b"secret")
    acknowledge("private file")

    destination = open_destination(f"file://{root}/models/hospital", "demo")
    asyncio.run(destination.write(version.file, store.path(version)))
    acknowledge("delivered model")
    asyncio.run(destination.write("lineage.json", b"{}"))
    acknowledge("lineage file")


if __name__ == "__main__":
    main(Path(sys.argv[1]))
