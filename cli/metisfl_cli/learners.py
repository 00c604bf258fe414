"""Creates the learners of a federation in the current process instead of one process each."""

import json
import logging
import os
import sys
import traceback
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

import click

import metisfl_learner
import metisfl_reader
from metisfl.federation.partitions import PartitionPlan
from metisfl.host.search_path import put_standard_library_first
from metisfl.spec import API_GROUP, API_VERSION, KIND, Federation, FederationFile, SpecError
from metisfl.text import listed
from metisfl.user_code.script_command import Command
from metisfl_driver.local.definition import Definition, DefinitionError
from metisfl_driver.local.folder.run_folder import RunFolder
from metisfl_driver.local.frozen_code import unlisted_files
from metisfl_learner.checks.notes import log_once
from metisfl_learner.exits import FaultError, ReportedError
from metisfl_learner.tables.contribution import StatisticsNeeded
from metisfl_learner.tasks.local import LocalTerms
from metisfl_learner.terms import Terms
from metisfl_learner.user_code.loading import INTERMEDIARIES
from metisfl_reader.errors import TableError

_PACKAGES = (str(Path(__file__).parent), *metisfl_learner.__path__, *metisfl_reader.__path__)


def learners_of(federation: Federation, *, external: bool = True) -> list[Terms]:
    """Return the terms of every possible learner that trains, in the order of the groups.

    With `external`, those at other sites are included.
    """
    terms = LocalTerms(federation, PartitionPlan.of(federation.spec))
    groups = [group for group in federation.spec.training_groups if external or not group.external]
    return [terms.of(group.name, ordinal) for group in groups for ordinal in range(group.size)]


def chosen_learner(federation: Federation, name: str | None) -> Terms:
    """Return the terms of the learner that --learner names, by default the first that trains.

    Raises click.UsageError.
    """
    if federation.spec.evaluates_only:
        raise click.UsageError("this federation has only evaluators; give the file with which the model was trained")
    learners = learners_of(federation)
    for learner in learners:
        if name in (None, learner.learner_id):
            return learner
    names = listed(learner.learner_id for learner in learners)
    raise click.UsageError(f"--learner {name}: no learner of this name trains; there are {names}")


def read_federation(
    context: click.Context, file: Path, overrides: Iterable[str] = (), *, names_files: bool = False
) -> Federation:
    """Read the Federation in a file, and let this process import the learners' code as their own processes would.

    With `names_files`, the user is told which files a run would not keep. Raises click.UsageError.
    """
    try:
        definition = Definition.read(file, overrides)
        if names_files:
            study = definition.freeze()
            os.environ.update(unlisted_files(study))
            for note in study.file_notes():
                click.echo(note)
    except (DefinitionError, OSError) as error:
        raise click.UsageError(str(error)) from error
    folders = [definition.beside]
    if definition.source:
        folder = RunFolder(Path(context.with_resource(TemporaryDirectory())))
        folder.write_source(definition.source)
        folders.insert(0, folder.source)
    if arguments := definition.federation.spec.learner.command:
        os.environ.update(Command(arguments, folders[0].absolute()).local_variables(os.environ))
    _add_import_folders(folders, definition.federation.spec.learner.entrypoint)
    return definition.federation


def federation_of(entrypoint: str, overrides: Iterable[str] = ()) -> Federation:
    """Return a Federation with a single learner of this class, whose code is in the current folder.

    Raises click.UsageError.
    """
    document = {
        "apiVersion": f"{API_GROUP}/{API_VERSION}",
        "kind": KIND,
        "metadata": {"name": "check"},
        "spec": {"learner": {"entrypoint": entrypoint}, "learnerGroups": [{"name": "learner"}]},
    }
    try:
        federation = FederationFile(json.dumps(document)).federation(overrides)
    except SpecError as error:
        raise click.UsageError(str(error)) from error
    _add_import_folders([Path.cwd()], entrypoint)
    return federation


@contextmanager
def failures_shown() -> Iterator[None]:
    """Convert errors of the learner's code to click.ClickException, and print their tracebacks.

    A traceback starts at the user's code. Each warning that the learner logs in the block is printed once.
    """
    log = logging.getLogger(metisfl_learner.__name__)
    handler = _EachMessageOnce()
    log.addHandler(handler)
    logging.getLogger(log_once.__module__).setLevel(logging.INFO)
    # The user's code may add a handler to the root logger, which would repeat the messages.
    log.propagate = False
    try:
        yield
    except StatisticsNeeded:
        raise click.ClickException("the federation has analyses, and its learners have no model") from None
    except ReportedError as error:
        if isinstance(error.origin, KeyboardInterrupt):
            raise click.Abort from error
        # The advice belongs at the very end, and not also below the traceback.
        notes = vars(error.origin).pop("__notes__", ())
        click.echo(_user_traceback(error.origin), err=True, nl=False)
        raise click.ClickException("\n  ".join([str(error), *notes])) from error
    finally:
        log.removeHandler(handler)
        log.propagate = True


class _EachMessageOnce(logging.Handler):
    """Prints each message once. A check creates its learner several times, and each logs the same warnings."""

    def __init__(self) -> None:
        super().__init__()
        self._shown: set[str] = set()

    def emit(self, record: logging.LogRecord) -> None:
        line = f"{record.levelname.lower()}: {record.getMessage()}"
        if line not in self._shown:
            self._shown.add(line)
            click.echo(line, err=True)


def _user_traceback(error: BaseException) -> str:
    """Return the traceback from the user's code on. It is empty for a fault, an error in a table, or our own."""
    if isinstance(error, TableError | FaultError):
        return ""
    skipped_paths = (*_PACKAGES, *INTERMEDIARIES)
    start = error.__traceback__
    while start and start.tb_frame.f_code.co_filename.startswith(skipped_paths):
        start = start.tb_next
    return "".join(traceback.format_exception(type(error), error, start)) if start else ""


def _add_import_folders(folders: list[Path], entrypoint: str) -> None:
    """Let this process import from `folders`, ahead of installed packages."""
    sys.path[:0] = map(str, folders)
    put_standard_library_first(entrypoint)
