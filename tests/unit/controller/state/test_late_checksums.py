"""A version that is committed before it is hashed gets the checksums of its files, also after a crash."""

import hashlib
from contextlib import closing
from pathlib import Path

import pytest

from metisfl.wire.unsent import ALL_SENT, UnsentTensors
from metisfl_controller.state.store import Store
from tests.support.committed_versions import LAYOUT, model, record


@pytest.mark.parametrize("unsent", [ALL_SENT, UnsentTensors(ties={"tied": "w"})], ids=["plain", "tied"])
@pytest.mark.parametrize("crashes", [False, True], ids=["running", "after a crash"])
def test_checksums_are_those_of_the_files(tmp_path: Path, unsent: UnsentTensors, crashes: bool) -> None:
    store = Store(tmp_path, "uid", "name")
    store.commit_initial(LAYOUT, model(), unsent)
    store.commit_round(store.write_model(1, LAYOUT, model(1), hashes_later=True), record(1))
    if crashes:
        store.close()
        store = Store(tmp_path, "uid", "name")
    else:
        store.record_checksums()

    with closing(store):
        version = store.history.stored()[-1]
        assert (version.version, version.sha256) == (1, hashlib.sha256(store.path(version).read_bytes()).hexdigest())
        assert store.read(version, LAYOUT).tobytes() == model(1).tobytes()
        published = store.published(version)
        assert isinstance(published, Path) == (unsent is ALL_SENT)
        with published.open("rb") if isinstance(published, Path) else published as file:
            content = file.read()
        assert (version.published.sha256, version.published.bytes) == (
            hashlib.sha256(content).hexdigest(),
            len(content),
        )


def test_a_version_that_was_not_committed_gives_no_checksums_to_another(tmp_path: Path) -> None:
    with closing(Store(tmp_path, "uid", "name")) as store:
        initial = store.commit_initial(LAYOUT, model())
        store.write_model(1, LAYOUT, model(1), hashes_later=True)
        store.record_checksums()
        assert store.history.stored() == [initial]
