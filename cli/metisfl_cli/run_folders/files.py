"""Saves a model or an archive from the state of a local run."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path
from typing import Literal

import click

from metisfl.api.client import Version
from metisfl.archive import Manifest, verify
from metisfl.encryption.keys import ModelKey
from metisfl.host.downloads import save
from metisfl_cli.run_folders.local_run import LocalRun
from metisfl_controller.state.export import export, plan_of
from metisfl_driver.local.results.stored_versions import NoSuchVersionError, save_version


def save_model(
    run: LocalRun, version: Version | Literal["result"] | None, target: Path, key: ModelKey | None
) -> tuple[int, int]:
    """Save a version, by default the final or else the newest one. Returns its number, and that of the run's result.

    Raises click.ClickException, DownloadError, EncryptionError and OSError.
    """
    with run.store() as store:
        if not store.history.stored():
            raise click.ClickException(f"the run in {run} has no model; see `metisfl describe {run}`")
        try:
            return save_version(store, version, target, key)
        except NoSuchVersionError as error:
            raise click.ClickException(str(error)) from error


def save_archive(run: LocalRun, target: Path) -> tuple[Manifest, str]:
    """Save an archive, and return its manifest and SHA-256. Raises click.ClickException, ArchiveError and OSError."""
    spec = run.federation.spec
    with run.store() as store:
        learners = {learner for record in store.history.rounds() for learner in (*record.contributed, *record.lost)}
        plan = plan_of(run.folder.partitions.current(spec), spec, learners)
        with closing(export(store, run.identity.federation, run.identity.uid, plan)) as archive:
            save(archive.content(), target, None)
    return verify(target)
