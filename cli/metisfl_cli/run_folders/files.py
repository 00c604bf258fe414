"""Saves a model or an archive from the state of a local run."""

from __future__ import annotations

from contextlib import closing
from functools import partial
from pathlib import Path
from typing import Literal

import click

from metisfl.api.client import Version
from metisfl.archive import Manifest, verify
from metisfl.encryption.downloads import decrypting
from metisfl.encryption.keys import ModelKey
from metisfl.host.downloads import save
from metisfl.result import choose_result
from metisfl.wire.tensor_files import PIECE_BYTES
from metisfl_cli.run_folders.local_run import LocalRun
from metisfl_controller.state.export import export, plan_of


def save_model(
    run: LocalRun, version: Version | Literal["result"] | None, target: Path, key: ModelKey | None
) -> tuple[int, int]:
    """Save a version, by default the final or else the newest one. Returns its number, and that of the run's result.

    Raises click.ClickException, DownloadError, EncryptionError and OSError.
    """
    with run.store() as store:
        outcome = store.snapshot().outcome
        stored = {entry.version: entry for entry in store.history.stored()}
        if not stored:
            raise click.ClickException(f"the run in {run} has no model; see `metisfl describe {run}`")

        published_version = outcome.published_version if outcome is not None else None
        last = max(stored) if published_version is None else published_version
        best = store.best()
        result = choose_result(
            last=last, best=best.version if best else None, has_personal_tensors=store.history.has_personal_tensors()
        )
        if version == "best":
            if best is None:
                raise click.ClickException("there is no best version: spec.evaluation.best must name a reported metric")
            version = best.version
        elif version == "result":
            version = result
        elif version is None:
            version = last
        if version not in stored:
            raise click.ClickException(f"version {version} is not stored; there are {', '.join(map(str, stored))}")

        content = store.published(stored[version])
        with (
            content.open("rb") if isinstance(content, Path) else content as file,
            decrypting(target, key, version) as destination,
        ):
            pieces = iter(partial(file.read, PIECE_BYTES), b"")
            save(pieces, destination, stored[version].published.sha256)
    return version, result


def save_archive(run: LocalRun, target: Path) -> tuple[Manifest, str]:
    """Save an archive, and return its manifest and SHA-256. Raises click.ClickException, ArchiveError and OSError."""
    spec = run.federation.spec
    with run.store() as store:
        learners = {learner for record in store.history.rounds() for learner in (*record.contributed, *record.lost)}
        plan = plan_of(run.folder.partitions.current(spec), spec, learners)
        with closing(export(store, run.identity.federation, run.identity.uid, plan)) as archive:
            save(archive.content(), target, None)
    return verify(target)
