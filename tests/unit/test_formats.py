"""Formats of what is stored: older ones become newer ones whole or not at all, and newer ones are refused by name."""

import io
import sqlite3
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
import yaml

from metisfl import __version__, formats
from metisfl.archive import ArchiveError, unpack, verify
from metisfl.federation.partitions import PartitionPlan
from metisfl.formats import migrate_state, newest_state
from metisfl_controller.state.export import export
from metisfl_controller.state.inspection import federation_of
from metisfl_controller.state.records import StateError
from metisfl_controller.state.store import Store
from metisfl_driver.bundle import BundleError, BundleSpec, bundle_yaml, make_bundle, read_bundle
from tests.integration.released.archives import STORED_0_1
from tests.integration.released.release import unpacked


@pytest.fixture
def state(tmp_path: Path) -> Path:
    """A state directory of release 0.1.0."""
    return unpacked(STORED_0_1, tmp_path / "state")


def opened(state: Path) -> Store:
    return Store(state, federation_of(state) or "", "lines")


NEWEST = newest_state()


def name_sites(database: sqlite3.Connection) -> None:
    database.execute("CREATE TABLE sites (learner TEXT PRIMARY KEY, name TEXT NOT NULL)")
    database.execute("INSERT INTO sites SELECT DISTINCT learner, 'site of ' || learner FROM participants")


def weigh_sites(database: sqlite3.Connection) -> None:
    database.execute("ALTER TABLE sites ADD COLUMN weight REAL NOT NULL DEFAULT 1")


@pytest.fixture
def newer(monkeypatch: pytest.MonkeyPatch) -> Iterator[pytest.MonkeyPatch]:
    """A later release, which knows two more formats, until it is undone."""
    with monkeypatch.context() as release:
        release.setattr(formats, "STATE", {**formats.STATE, NEWEST + 1: name_sites, NEWEST + 2: weigh_sites})
        release.setattr("metisfl.__version__", "7.1.0")
        yield release


def use(state: Path, wanted: int) -> None:
    """As a feature does that needs this format."""
    with closing(sqlite3.connect(state / "history.sqlite", isolation_level=None)) as database:
        database.execute("BEGIN IMMEDIATE")
        with database:
            migrate_state(database, wanted)


def sites(state: Path) -> list[tuple[Any, ...]]:
    with closing(sqlite3.connect(state / "history.sqlite")) as database:
        return database.execute("SELECT * FROM sites ORDER BY learner").fetchall()


@pytest.mark.usefixtures("newer")
def test_a_state_directory_is_migrated_once_its_feature_is_used(state: Path) -> None:
    with closing(opened(state)) as store:
        assert store.format == 1, "older releases can go on from it"
    use(state, NEWEST + 1)
    assert sites(state) == [("silo-0", "site of silo-0"), ("silo-1", "site of silo-1")]
    use(state, NEWEST + 2)
    use(state, NEWEST + 1)
    assert sites(state) == [("silo-0", "site of silo-0", 1.0), ("silo-1", "site of silo-1", 1.0)]
    with closing(opened(state)) as store:
        assert (store.format, len(store.history.rounds())) == (NEWEST + 2, 6)


def test_a_migration_that_fails_leaves_the_directory_as_it_was(state: Path, newer: pytest.MonkeyPatch) -> None:
    def fail(database: sqlite3.Connection) -> None:
        weigh_sites(database)
        raise sqlite3.OperationalError("disk I/O error")

    newer.setattr(formats, "STATE", {**formats.STATE, NEWEST + 2: fail})
    before = (state / "history.sqlite").read_bytes()
    with pytest.raises(sqlite3.OperationalError):
        use(state, NEWEST + 2)
    assert (state / "history.sqlite").read_bytes() == before


def test_a_newer_state_directory_is_refused_by_name(state: Path, newer: pytest.MonkeyPatch) -> None:
    opened(state).close()
    use(state, NEWEST + 2)
    newer.undo()
    before = (state / "history.sqlite").read_bytes()
    with pytest.raises(StateError) as error:
        opened(state)
    assert str(error.value) == (
        f"{state}/history.sqlite cannot be read: its format is {NEWEST + 2}, and this release, {__version__}, reads "
        f"formats up to {NEWEST}: use MetisFL 7.1.0, which wrote it"
    )
    assert (state / "history.sqlite").read_bytes() == before


def test_an_archive_has_the_format_of_its_state(state: Path, tmp_path: Path, newer: pytest.MonkeyPatch) -> None:
    use(state, NEWEST + 1)
    with closing(opened(state)) as store:
        made = export(store, "lines", "uid", PartitionPlan(count=2, offsets={"silo": 0}, sizes={"silo": 2}))
        (tmp_path / "lines.tar").write_bytes(b"".join(made.content()))
    assert verify(tmp_path / "lines.tar")[0].format == NEWEST + 1
    newer.undo()
    with pytest.raises(ArchiveError, match=rf"its format is {NEWEST + 1}, .* use MetisFL 7.1.0, which wrote it"):
        verify(tmp_path / "lines.tar")


@pytest.mark.usefixtures("newer")
def test_an_archive_of_release_0_1_0_is_migrated_like_a_state_directory(state: Path, tmp_path: Path) -> None:
    unpack(io.BytesIO((state / "archive.tar").read_bytes()), tmp_path / "restored")
    with closing(opened(tmp_path / "restored")) as store:
        assert (store.format, len(store.history.rounds())) == (1, 5)
    use(tmp_path / "restored", NEWEST + 2)
    assert len(sites(tmp_path / "restored")) == 2


def test_bundles_are_migrated_and_newer_ones_refused_by_name(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    spec = BundleSpec(federation="digits", group="b", max_learners=1, endpoint="a:1", entrypoint="m:C")
    document, file = yaml.safe_load(bundle_yaml(make_bundle(spec))), tmp_path / "bundle.yaml"
    # A later release calls the limit otherwise; here one that calls it as this one does reads what was before that.
    document["spec"]["most"] = document["spec"].pop("maxLearners")
    document["apiVersion"] = "metisfl.dev/v1alpha0"
    file.write_text(yaml.safe_dump(document))
    with pytest.raises(BundleError, match=r"its format is metisfl.dev/v1alpha0, .* formats up to metisfl.dev/v1alpha1"):
        read_bundle(file)

    def rename(document: formats.Document) -> None:
        document["spec"]["maxLearners"] = document["spec"].pop("most")

    monkeypatch.setattr(formats, "FIRST_BUNDLE", "metisfl.dev/v1alpha0")
    monkeypatch.setattr(formats, "BUNDLE", {"metisfl.dev/v1alpha1": rename})
    assert read_bundle(file) == make_bundle(spec)
