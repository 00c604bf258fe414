"""`metisfl.sweep`, which the command `metisfl sweep` calls too."""

import os
import shutil
from collections import defaultdict
from collections.abc import Mapping, Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import Any

from rich.console import Console

from metisfl.host.disks import DiskError, disk_errors
from metisfl.host.extras import LOCAL, lacking
from metisfl.host.files import make_private_folder
from metisfl.host.gpus import visible_gpus
from metisfl.host.locks import try_lock
from metisfl.host.platforms import usable_processors
from metisfl.launcher.interrupts import Interrupted, Interrupts
from metisfl.launcher.parent import Launcher
from metisfl.spec import FederationSpec
from metisfl.text import plural
from metisfl.time_limits import HANG_SECONDS
from metisfl.variables import LearnerVariable
from metisfl_driver.local.definition import RUNS, Definition, DefinitionError
from metisfl_driver.local.folder.run_folder import RunFolder, RunFolderError
from metisfl_driver.local.frozen_code import frozen_code
from metisfl_driver.local.inputs.learner_code import LearnerCodeError, program_paths
from metisfl_driver.local.python_api import RunError, definition_of
from metisfl_driver.local.results.result import as_data_frame
from metisfl_driver.local.results.rows import table_lines, table_of
from metisfl_reports.result_files.comparison import TABLE_FORMATS, write_figure, write_table
from metisfl_simulation.errors import InputError
from metisfl_simulation.launch import environment_of
from metisfl_simulation.population.file import Population, population_of
from metisfl_simulation.sweeps.folder import OUTDATED, Manifest, data_folders, digest_of, folder_digest, set_aside
from metisfl_simulation.sweeps.jobs import Check, Done, Train
from metisfl_simulation.sweeps.plan import Overrides, Run, plan_runs, read_methods, with_seed
from metisfl_simulation.sweeps.running import JOB_STOP_SECONDS, JobProcesses, train_all
from metisfl_simulation.sweeps.shared_imports import libraries_of, preload

_TABLES = [f"table{suffix}" for suffix in TABLE_FORMATS]
_FIGURE = "curves.svg"


@dataclass(frozen=True, repr=False)
class SweepResult:
    """The result of a sweep."""

    table: Any
    """The columns of table.csv, with a row for each method and setting. It is a pandas.DataFrame if pandas is
    installed, and a dictionary of columns otherwise."""

    runs: list[Path]
    """The output folders of all runs."""

    failed: dict[Path, str]
    """The folders of the runs that have failed, with the reasons. That a model has diverged is a finding, which the
    table notes, and is not listed here."""

    summary: str
    """What `metisfl sweep` prints at the end."""

    def __repr__(self) -> str:
        return self.summary


def sweep(
    federation: str | os.PathLike[str] | Mapping[str, Any],
    learner: type | None = None,
    *,
    methods: str | os.PathLike[str] | Mapping[str, Mapping[str, object]] | None = None,
    vary: Mapping[str, Sequence[object]] | None = None,
    seeds: int | Sequence[int] = 1,
    baselines: Sequence[str] = (),
    overrides: Mapping[str, object] | None = None,
    population: str | os.PathLike[str] | Mapping[str, Any] | None = None,
    output: str | os.PathLike[str] | None = None,
    jobs: int | None = None,
    ray: str | None = None,
    progress: bool = True,
) -> SweepResult:
    """Run each method with each combination of settings and each seed, and compare the results.

    `methods` maps names to overrides, or is a YAML file that does. `vary` maps paths to their values, as in
    `{"training.learningRate": [0.1, 0.3]}`. `seeds` is a number or a list of seeds. The other arguments correspond to
    those of `metisfl.simulate`, and to the options of `metisfl sweep`.

    Raises RunError if a variant is invalid or the folder cannot be written, but not if a run fails. After a full disk
    or a KeyboardInterrupt, the same call continues.
    """
    if problem := lacking("local", *LOCAL, "cloudpickle") or (ray is not None and lacking("ray", "ray")):
        raise RunError(f"a sweep {problem}")
    if os.environ.get(LearnerVariable.CONTROLLER):
        raise RunError('a learner has imported the call of metisfl.sweep(); put it under `if __name__ == "__main__":`')
    source = federation if isinstance(federation, Mapping) else Path(federation)

    def define(changes: Overrides) -> Definition:
        return definition_of(source, learner, with_seed({**(overrides or {}), **changes}))

    try:
        named = methods or {} if isinstance(methods, Mapping | None) else read_methods(Path(methods))
        clients = population_of(population)
        runs = plan_runs(define, named, vary or {}, seeds, baselines, clients)
        root = Path(output or RUNS / f"{runs[0].definition.federation.metadata.name}-sweep")
        with Interrupts(), disk_errors(root), ExitStack() as stack:
            return _Sweep(root, runs, clients, stack, quiet=not progress).run(jobs, ray)
    except DiskError as error:
        raise RunError(f"{error}; after fixing this, repeat the sweep to continue it") from error
    except (DefinitionError, InputError, LearnerCodeError, RunFolderError, OSError) as error:
        raise RunError(str(error)) from error
    except Interrupted as interrupt:
        raise KeyboardInterrupt(f"stopped by {interrupt}; repeat the sweep to continue it") from None


class _Sweep:
    """A sweep in its folder, which stays locked until `stack` is closed. Raises RunFolderError and OSError."""

    def __init__(
        self, root: Path, runs: Sequence[Run], population: Path | Population | None, stack: ExitStack, *, quiet: bool
    ) -> None:
        self._root = root
        self._runs = runs
        self._population = population
        self._console = Console(stderr=True, markup=False, highlight=False, emoji=False, soft_wrap=True)
        self._quiet = quiet
        self._stack = stack
        self._studies = {run.name: run.definition.freeze(program_paths()) for run in runs}
        make_private_folder(root)
        self._lock = os.open(root, os.O_RDONLY)
        stack.callback(os.close, self._lock)
        if not try_lock(self._lock):
            raise RunFolderError(f"another sweep is running in {root}; wait until it has ended")
        self._manifest = Manifest.read(root)
        self._manifest.save(root)

    def run(self, at_once: int | None, ray: str | None) -> SweepResult:
        """Do the runs that are not complete with their present code and settings, and compare all."""
        manifest = self._manifest
        digests = {run.name: self._digest(run) for run in self._runs}
        manifest.labels = {run.name: run.labels for run in self._runs}
        existing = [run for run in manifest.results(self._root) if (self._root / run.name).exists()]
        outdated = {run.name for run in existing if manifest.digests.get(run.name) != digests[run.name]}
        folders = self._data_folders()
        outdated |= {run.name for run in existing if manifest.data_folders.get(run.name, "") != folders[run.name]}
        # The cause of a failure, such as a missing package, may be gone. A run that has diverged would do so again.
        diverged = {run.name for run in existing if run.has_diverged}
        failed = {run.name for run in existing if run.failure and run.record and run.record.final} - diverged
        complete = {run.name for run in existing if not run.failure or run.name in diverged} - outdated
        pending = [run for run in self._runs if run.name not in complete]
        self._announce(pending, len(outdated))
        processes = self._checked_processes(pending) if pending else None

        for name in outdated | failed:
            set_aside(self._root, name)
        for name in (*_TABLES, _FIGURE):
            (self._root / name).unlink(missing_ok=True)
        manifest.digests |= digests
        manifest.data_folders |= folders
        manifest.save(self._root)
        if processes is not None:
            try:
                self._train(processes, pending, at_once, ray)
            finally:
                # Learners may have written to these folders, for example by downloading their data.
                manifest.data_folders |= self._data_folders()
                manifest.save(self._root)
        return self._compare()

    def _announce(self, pending: Sequence[Run], outdated: int) -> None:
        say = self._console.print
        if not self._quiet:
            say(f"{plural(len(self._runs), 'run')} in {self._root}, {len(pending)} to do")
        if outdated:
            earlier = plural(outdated, "earlier run")
            say(f"code, data, settings or the release of MetisFL have changed, so {OUTDATED}/ gets {earlier}")
        for obstacle in dict.fromkeys(run.obstacle for run in pending if run.obstacle):
            say(f"{obstacle}, so these runs use `metisfl run` on this machine")
        budgets = [run.definition.federation.spec.differential_privacy for run in self._runs]
        if epsilon := sum(float(budget.epsilon) for budget in budgets if budget):
            say(f"the ε of private runs on the same data adds up, here to as much as {epsilon:g}")

    def _checked_processes(self, runs: Sequence[Run]) -> JobProcesses:
        """Import the classes of all runs in child processes, and return what starts further ones. Raises InputError."""
        launcher = self._stack.enter_context(Launcher(JOB_STOP_SECONDS))
        scratch = RunFolder(launcher.temporary_folder("metisfl-sweep-"))
        code = self._stack.enter_context(frozen_code(self._studies[runs[0].name], scratch, notify=lambda _: None))
        by_learner: dict[str, dict[str, FederationSpec]] = defaultdict(dict)
        for run in runs:
            spec = run.definition.federation.spec
            by_learner[spec.learner.entrypoint.partition(":")[0]][", ".join(run.labels.values())] = spec

        environment = environment_of(runs[0].definition.federation, code)
        libraries = libraries_of(runs[0].definition.federation.spec) if len(by_learner) == 1 else []
        preload(launcher, [*libraries, f"{__package__}.jobs"], environment)
        processes = JobProcesses(launcher, environment, self._root / "sweep.log", self._lock)
        self._stack.callback(processes.close)
        for module, specs in by_learner.items():
            processes.start(module, Check(specs))
            for _, message in processes.receive(HANG_SECONDS):
                if isinstance(message, Done) and message.problem:
                    raise InputError(message.problem)
            if processes.running:
                raise InputError(f"importing {module} has not ended within {HANG_SECONDS:g} s")
        return processes

    def _train(self, processes: JobProcesses, runs: Sequence[Run], at_once: int | None, ray: str | None) -> None:
        # A real run uses all processors, and a simulation all GPUs.
        uses_machine = visible_gpus(os.environ) or any(run.obstacle for run in runs)
        at_once = min(len(runs), max(1, at_once or (1 if uses_machine else usable_processors())))
        local_workers = None if at_once == 1 or ray else max(1, usable_processors() // at_once)
        workers = {"workers": local_workers, "ray": ray, "ray_users": at_once}
        jobs = {}
        for run in runs:
            folder = RunFolder(self._root.absolute() / run.name)
            if not folder.has_model():
                shutil.rmtree(folder.root, ignore_errors=True)  # It has nothing to resume.
            study = self._studies[run.name]
            _ = study.kept, study.unlisted  # The job gets these with the study. It would check all files again.
            jobs[run.name] = Train(run, folder, self._population, dict(os.environ), study, workers)

        for name, problem in train_all(processes, list(jobs.values()), at_once, self._console, quiet=self._quiet):
            watched = jobs[name].study.watched.items()
            edited = [path for path, content in watched if not path.is_file() or path.read_bytes() != content]
            if edited or self._digest(jobs[name].run) != self._manifest.digests[name]:
                for unsure in (name, *processes.running.values()):
                    del self._manifest.digests[unsure]  # It may have read either version.
                self._manifest.save(self._root)
                raise InputError(
                    f"{edited[0] if edited else 'the data'} has changed while the sweep was running; repeat it"
                )
            self._manifest.problems[name] = problem
            self._manifest.save(self._root)
            if problem:
                self._console.print(f"{name} has failed: {problem}")

    def _compare(self) -> SweepResult:
        results = self._manifest.results(self._root)
        table = table_of(results)
        for name in _TABLES:
            write_table(table, self._root / name)
        lines = [*table_lines(table), "", f"table: {self._root / _TABLES[0]}, {', '.join(_TABLES[1:])}"]
        if problem := lacking("plots", "matplotlib"):
            lines.append(f"the figure {problem}")
        elif table.curve_names:
            write_figure(table, self._root / _FIGURE)
            lines.append(f"curves: {self._root / _FIGURE}")
        rows = table.as_dictionaries()
        return SweepResult(
            table=as_data_frame({column: [row[column] for row in rows] for column in rows[0]}),
            runs=[self._root / run.name for run in results],
            failed={self._root / run.name: run.failure for run in results if run.failure and not run.has_diverged},
            summary="\n".join(lines),
        )

    def _data_folders(self) -> dict[str, str]:
        """Return the digest of each run's data folders. Each folder is listed only once."""
        listed = cache(folder_digest)
        specs = {run.name: run.definition.federation.spec for run in self._runs}
        return {name: " ".join(map(listed, data_folders(spec, self._root))) for name, spec in specs.items()}

    def _digest(self, run: Run) -> str:
        return digest_of(self._studies[run.name], self._population)
