"""`metisfl.simulate`: the command `metisfl simulate` as a function, for scripts and notebooks."""

import os
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

from rich.console import Console

from metisfl.host.disks import DiskError
from metisfl.host.extras import LOCAL, lacking
from metisfl.project.study import Study
from metisfl.variables import LearnerVariable
from metisfl_driver.local.definition import Definition, DefinitionError
from metisfl_driver.local.folder.run_folder import RunFolder, RunFolderError
from metisfl_driver.local.inputs.learner_code import LearnerCodeError, program_paths
from metisfl_driver.local.python_api import RunError, definition_of, earlier_outcome, result_of
from metisfl_driver.local.results.outcome import shown_path
from metisfl_driver.local.results.result import RunResult
from metisfl_simulation.errors import InputError
from metisfl_simulation.launch import ending_lines, has_same_clients, launch, scenario_of
from metisfl_simulation.messages import Ended
from metisfl_simulation.population.file import population_of
from metisfl_simulation.progress import SimulationProgress
from metisfl_simulation.scenario import Scenario
from metisfl_simulation.summary import SUMMARY_FILE, Summary


@dataclass(frozen=True, repr=False)
class SimulationResult(RunResult):
    """The result of a simulation. It has all attributes of `RunResult`, and adds the attribute `simulation`."""

    simulation: Summary = field(kw_only=True)
    """The simulation's counts of tasks, simulated time and bytes. This object has the content of `simulation.json`,
    with names in snake_case."""


def simulate(
    federation: str | os.PathLike[str] | Mapping[str, Any],
    learner: type | None = None,
    *,
    population: str | os.PathLike[str] | Mapping[str, Any] | None = None,
    workers: int | None = None,
    ray: str | None = None,
    training: bool = True,
    overrides: Mapping[str, object] | None = None,
    output: str | os.PathLike[str] | None = None,
    resume: bool = False,
    progress: bool = True,
) -> SimulationResult:
    """Simulate a federation and wait for its end.

    `population` is the path of a population file, which describes the simulated clients (see below), or the content of
    such a file as a dictionary. `workers` and `ray` correspond to the options `--workers` and `--ray` of
    `metisfl simulate`. With `training=False`, the clients do not train, and the result has neither metrics nor a model.
    For the other arguments and the exceptions, see `metisfl.run`.

    When a simulation is resumed, all clients connect again, so later rounds may have different participants than in an
    uninterrupted run.

    Unless a `FlowerLearner` sets `train_examples`, each client has a trial training before its first task, from which
    the simulation computes its training time. If the federation asks for a number of steps instead of epochs (with
    `training.steps` or the SemiSynchronous protocol), a simulated Flower client ignores that number and trains for one
    epoch.

    A population file describes the simulated clients. It has these fields, with their defaults in parentheses:

    - `seed` (0): the seed for the clients' speeds, availability and losses. With 0, `training.seed` is used.
    - `maxConnected` (10,000): the number of clients that are connected at once, at most 100,000. With protocol
      Asynchronous, this is also the number of clients that train at once.
    - `maxIdleRounds` (20): the number of rounds after which a client that was not selected disconnects, so that another
      client can connect.
    - `groups`: a list with an entry for each learner group whose clients you describe.

    Each entry of `groups` has these fields:

    - `name`: the name of a learner group of the Federation.
    - `clients` (the group's size): the number of clients in the group. This number replaces the group's `replicas` in
      the Federation, and each client gets its own partition of the data. All groups together can have at most
      10,000,000 clients.
    - `batchSeconds` (0.001): the simulated time, in seconds, that a client needs to train on one batch.
    - `bytesPerSecond` (unlimited): the speed of the network link, in both directions.
    - `availablePercent` (100): the percentage of each day during which a client can connect. This period begins at a
      random hour.
    - `lostPercent` (0): the probability, in percent, that a client disappears during a training task.
    - `examples` (the `train_examples` of the first learner that the simulation creates): the number of training
      examples of each client. This field applies only with `training=False`.
    - `trace`: the name of a CSV file in the population file's folder. Each row gives the values for one client. The
      file needs the columns `batchSeconds` and `bytesPerSecond`, and can have `lostPercent`, `availablePercent`,
      `availableFromHour` and `examples`. If the file has a column named `client`, that column is ignored.
      Reading a trace needs the extra `tables`.

    `batchSeconds`, `bytesPerSecond` and `examples` can each be a number, or a log-normal distribution such as `{median:
    2, sigma: 1}`, from which each client draws its own value once.

    If there are more clients than `maxConnected`, each client disconnects after one training task, and another client
    connects before the next round's participants are selected.

    If the federation uses secure aggregation with masks, the simulation enforces `minContributors`, the minimum number
    of updates in a sum. If the federation combines masks with compression of the updates, the simulation counts 16 bits
    per parameter for each upload. Real learners round the values of an update before masking them; simulated clients do
    not.

    With shared noise, each client adds a part of the noise for differential privacy. If a round with shared noise has
    to be repeated, a real run charges the repetition to the privacy budget of every participant of the round. A
    simulation charges only the clients that are asked to train again.
    """
    if problem := lacking("local", *LOCAL, "cloudpickle") or (ray is not None and lacking("ray", "ray")):
        raise RunError(f"metisfl.simulate() {problem}")
    if os.environ.get(LearnerVariable.CONTROLLER):
        raise RunError(
            "metisfl.simulate() was called by the module that holds your class, while the simulation imported it; put "
            'the call under `if __name__ == "__main__":`'
        )
    if workers is not None and workers < 1:
        raise RunError("workers must be at least 1")
    if resume and output is None:
        raise RunError("resume=True requires output, the folder of the simulation to continue")

    source = federation if isinstance(federation, Mapping) else Path(federation)
    try:
        definition = definition_of(source, learner, overrides or {})
        resumed = Path(output) if resume and output is not None else None
        scenario = scenario_of(definition, population_of(population), training=training, resumed=resumed)
        federation_file = source if isinstance(source, Path) else None
        folder = RunFolder(Path(output or definition.new_output()).absolute(), federation_file)
        display = SimulationProgress(Console(), quiet=not progress)
        study = definition.freeze(program_paths())
        earlier = _earlier_end(definition, study, scenario, folder) if resume else None
        ended = earlier or launch(study, scenario, folder, display, resume=resume, workers=workers, ray=ray)
    except (DefinitionError, InputError, LearnerCodeError, RunFolderError, DiskError) as error:
        raise RunError(str(error)) from error
    except OSError as error:
        raise RunError(f"the simulation cannot continue: {error}") from error

    resume_call = f"metisfl.simulate(…, output={shown_path(folder.root)!r}, resume=True)"
    # The summary is also read apart from the progress, so it has all warnings.
    ended = replace(ended, outcome=replace(ended.outcome, shown_warnings=()))
    text = "\n".join(ending_lines(ended, folder, resume_call))
    if ended.outcome.interrupted:
        raise KeyboardInterrupt(text)
    if not ended.outcome.complete or ended.summary is None:
        raise RunError(text)
    return SimulationResult(**vars(result_of(ended.outcome, folder, text)), simulation=ended.summary)


def _earlier_end(definition: Definition, study: Study, scenario: Scenario, folder: RunFolder) -> Ended | None:
    """Return the end of the simulation in a folder, if it is complete and the same as this one. Raises OSError."""
    if has_same_clients(scenario, folder) and (outcome := earlier_outcome(definition, study, folder)):
        return Ended(outcome, Summary.model_validate_json((folder.root / SUMMARY_FILE).read_bytes()))
    return None
