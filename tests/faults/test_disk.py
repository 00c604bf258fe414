"""A state directory on a disk that fails: what was committed is there when the disk is."""

import numpy as np

from metisfl.wire.layout import Layout
from metisfl_controller.state.records import RoundRecord
from metisfl_controller.state.store import Store
from tests.faults.disk import Disk


def test_a_committed_version_outlives_the_disks_failure(disk: Disk) -> None:
    """The last commit is followed by the failure at once, as by a loss of power."""
    model = {"w": np.arange(4, dtype=np.float32)}
    layout = Layout.of(model)
    store = Store(disk.root / "state", "uid", "test")
    store.commit_initial(layout, layout.pack(model))
    record = RoundRecord(1, 1, 0, 1, 1, 0, 0, 0, 0, 0, contributed={}, tasks=("a task",))
    store.commit_round(store.write_model(1, layout, layout.pack(model)), record)
    disk.turn_read_only()
    store.close()
    disk.mend()
    store = Store(disk.root / "state", "uid", "test")
    assert [version.version for version in store.history.versions()] == [0, 1]
    assert store.history.tasks_after(0) == ["a task"]
    store.close()
