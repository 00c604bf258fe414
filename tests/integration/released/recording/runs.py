"""Records runs, sweeps and projects on one machine."""

import shutil

from tests.integration.released.archives import ROUNDS, RUN, STORED_ROUNDS, SWEEP, VERSIONS
from tests.integration.released.machine import Machine, copy_code, write_document
from tests.integration.released.projects import (
    PROJECT_ROUNDS,
    PROJECTS,
    predict,
    run_project,
    write_images,
    write_notes,
    write_rows,
    write_visits,
)
from tests.integration.released.release import COMMITS, LAST, ROOT, output_of
from tests.support.waiting import eventually

_WRITERS = {"rows.csv": write_rows, "visits.csv": write_visits, "notes.csv": write_notes, "images": write_images}


def sweeps(finished: Machine, interrupted: Machine) -> None:
    spec = {"learner": {"entrypoint": "continued_learners:SweptLearner"}, "termination": {"maxRounds": ROUNDS}}
    for machine in (finished, interrupted):
        _write_run(machine, "continued_learners.py", spec)
    finished.metisfl(*SWEEP)
    _interrupt(interrupted, SWEEP, 1, STALLS_WITH_STRIDE="2", STALLS_IN_ROUND=str(STORED_ROUNDS + 1))


def gradient_steps(machine: Machine) -> None:
    spec = {
        "learner": {"entrypoint": "gradient_learner:GradientLearner"},
        "training": {"batchSize": 8, "learningRate": "0.05", "seed": 1, "gradientSteps": {"localRounds": 2}},
        "aggregation": {"deterministic": True},
        "termination": {"maxRounds": 12},
    }
    _write_run(machine, "gradient_learner.py", spec)
    machine.metisfl(*RUN)
    shutil.move(machine.folder / "run" / "model.safetensors", machine.folder / "uninterrupted.safetensors")
    shutil.rmtree(machine.folder / "run")
    _interrupt(machine, RUN, 3, STALLS_IN_ROUND="8")
    machine.metisfl("export", "./run", "-o", "archive.tar")


def script(machine: Machine) -> None:
    spec = {
        "learner": {"command": ["python", "kept_script.py"]},
        "learnerGroups": [{"name": "site"}],
        "termination": {"maxRounds": ROUNDS},
    }
    _write_run(machine, "kept_script.py", spec)
    _interrupt(machine, RUN, 1, STALLS_IN_ROUND=str(STORED_ROUNDS + 1))


def asynchronous(machine: Machine) -> None:
    spec = {
        "learner": {"entrypoint": "continued_learners:AsynchronousLearner"},
        "protocol": {"type": "Asynchronous"},
        "termination": {"maxRounds": VERSIONS},
    }
    _write_run(machine, "continued_learners.py", spec)
    _interrupt(machine, RUN, 3, STALLS_FROM_ROUND="6")


def fault(machine: Machine) -> None:
    spec = {"learner": {"entrypoint": "continued_learners:DivergingLearner"}, "termination": {"maxRounds": ROUNDS}}
    _write_run(machine, "continued_learners.py", spec)
    failed = machine.run(*RUN)
    assert "ModelDiverged" in failed.stdout + failed.stderr, failed
    machine.metisfl("export", "./run", "-o", "archive.tar")


def clusters(machine: Machine) -> None:
    for name in ("federation.yaml", "learner.py", "rule.py"):
        text = output_of(["git", "show", f"{COMMITS[LAST]}:examples/clusters/{name}"], ROOT)
        (machine.folder / name).write_text(text)
    machine.metisfl(*RUN, "--set", f"termination.maxRounds={STORED_ROUNDS}")
    machine.metisfl("export", "./run", "-o", "archive.tar")


def project(machine: Machine) -> None:
    folder = machine.folder
    data, *options = PROJECTS[folder.name]
    _WRITERS[data](folder / data)
    machine.metisfl("new", ".", "--data", data, *options)
    # `new` writes the absolute path of the data.
    file = folder / "federation.yaml"
    file.write_text(file.read_text().replace(f"{folder}/", ""))
    run_project(machine, PROJECT_ROUNDS, "--output", "trained")
    if (folder / "predict.py").exists():
        (folder / "predictions.txt").write_text(predict(machine, "trained"))
    machine.metisfl("predict", "trained", data, "-o", "predictions.csv")
    machine.metisfl("export", "./trained", "-o", "archive.tar")


def _write_run(machine: Machine, code: str, spec: dict[str, object]) -> None:
    copy_code(machine.folder, code)
    silos = {"learnerGroups": [{"name": "silo", "replicas": 3}]}
    write_document(machine.folder / "federation.yaml", "Federation", silos | spec, "steps")


def _interrupt(machine: Machine, command: tuple[str, ...], learners: int, **variables: str) -> None:
    """Run a command until this many learners have stalled, which each shows by a file."""
    with machine.running(*command, **variables) as process:
        eventually(lambda: len([*machine.folder.rglob("*stalled")]) >= learners, "the learners stall", needs=[process])
    for file in [*machine.folder.rglob("*stalled")]:
        file.unlink()
