"""Creates the learners of a federation in the current process instead of one process each."""

from __future__ import annotations

import sys
import traceback
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory

import click

from metisfl import logs
from metisfl.federation.partitions import PartitionPlan
from metisfl.federation.terms import table_of
from metisfl.host.search_path import put_standard_library_first
from metisfl.local.definition import Definition, DefinitionError
from metisfl.local.folder.run_folder import RunFolder
from metisfl.spec import API_GROUP, API_VERSION, KIND, Federation, SpecError, parse_federation
from metisfl_learner.exits import ReportedError
from metisfl_learner.learner import LearnerContext, PartitionPlace
from metisfl_learner.tables.access import TableAccess
from metisfl_learner.user_code.loading import IMPORTING

_PACKAGE = str(Path(__file__).parent.parent)


@dataclass(frozen=True)
class LocalLearner:
    """The information that a controller sends to a learner when it joins."""

    name: str
    federation: str
    parameters: Mapping[str, str]
    partition: PartitionPlace
    evaluator: bool
    external: bool
    table: str = ""
    """`spec.table` as JSON."""

    def context(self, parameters: Mapping[str, str] | None = None) -> LearnerContext:
        """`parameters`: override those of the federation."""
        return LearnerContext(
            learner_id=self.name,
            federation=self.federation,
            parameters={**self.parameters, **(parameters or {})},
            partition=self.partition,
            state_dir=None,
            logger=logs.logger("metisfl_learner", learner=self.name),
            evaluator=self.evaluator,
            fixed_seeds=True,
            tables=TableAccess(self.table, evaluator=self.evaluator, alone=True),
        )


def learners_of(federation: Federation) -> list[LocalLearner]:
    """All possible learners of a federation, in the order of its groups."""
    spec = federation.spec
    plan = PartitionPlan.of(spec)
    found = []
    for group in spec.learner_groups:
        for ordinal in range(group.size):
            share = 0 if group.evaluates_only else plan.index(group.name, ordinal)
            found.append(
                LocalLearner(
                    name=f"{group.name}-{ordinal}",
                    federation=federation.metadata.name,
                    parameters={**spec.learner.parameters, **group.parameters},
                    partition=PartitionPlace(share, 1 if group.evaluates_only else plan.count),
                    evaluator=group.evaluates_only,
                    external=group.external,
                    table=table_of(spec),
                )
            )
    return found


def chosen_learner(federation: Federation, name: str | None) -> LocalLearner:
    """The learner of the option --learner, by default the first that trains. Raises click.UsageError."""
    learners = [learner for learner in learners_of(federation) if not learner.evaluator]
    for learner in learners:
        if name in (None, learner.name):
            return learner
    names = ", ".join(learner.name for learner in learners[:10])
    raise click.UsageError(f"--learner {name}: no learner of this name trains; there are {names}")


def read_federation(context: click.Context, file: Path) -> Federation:
    """The Federation in a file. After this, the current process finds the learners' code like learner processes do.

    Raises click.UsageError.
    """
    try:
        definition = Definition.read(file)
    except DefinitionError as error:
        raise click.UsageError(str(error)) from error
    folders = [definition.beside]
    if definition.source:
        folder = RunFolder(Path(context.with_resource(TemporaryDirectory())))
        folder.write_source(definition.source)
        folders.insert(0, folder.source)
    _import_from(folders, definition.federation.spec.learner.entrypoint)
    return definition.federation


def federation_of(entrypoint: str) -> Federation:
    """A Federation with a single learner whose code is in the current folder. Raises click.UsageError."""
    document = {
        "apiVersion": f"{API_GROUP}/{API_VERSION}",
        "kind": KIND,
        "metadata": {"name": "check"},
        "spec": {"learner": {"entrypoint": entrypoint}, "learnerGroups": [{"name": "learner"}]},
    }
    try:
        federation = parse_federation(document)
    except SpecError as error:
        raise click.UsageError(str(error)) from error
    _import_from([Path.cwd()], entrypoint)
    return federation


@contextmanager
def failures_shown() -> Iterator[None]:
    """Convert errors of the learner's code to click.ClickException, and print their traceback, starting with that
    code."""
    try:
        yield
    except ReportedError as error:
        if isinstance(error.origin, KeyboardInterrupt):
            raise click.Abort from error
        click.echo(_traceback(error.origin), err=True, nl=False)
        raise click.ClickException(str(error)) from error


def _traceback(error: BaseException) -> str:
    """Empty if the error was only raised in this package."""
    start = error.__traceback__
    while start and start.tb_frame.f_code.co_filename.startswith((_PACKAGE, *IMPORTING)):
        start = start.tb_next
    return "".join(traceback.format_exception(type(error), error, start)) if start else ""


def _import_from(folders: list[Path], entrypoint: str) -> None:
    sys.path[:0] = map(str, folders)
    put_standard_library_first(entrypoint)
