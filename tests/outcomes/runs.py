"""Trains a problem with the product, and reads the model that it has saved.

Each way to run takes a Federation and a folder, and returns the model's file and the final status.
"""

import asyncio
import json
from dataclasses import asdict
from functools import reduce
from operator import mul
from pathlib import Path
from pkgutil import resolve_name

from safetensors.numpy import load_file

from metisfl.encryption.files import decrypt_file
from metisfl_learner.user_code.worker import Worker
from tests.outcomes.plain import batches_in_epoch
from tests.outcomes.problems import BATCH_SIZE, Problem
from tests.support import commands
from tests.support.encrypted import KEY, get, site
from tests.support.in_process import controller, federation, learn

_ROOT = Path(__file__).parents[2]
_COMMAND_SECONDS = 300


def train(problem, fields, run, folder):
    """The saved model, and the reasons of the run's warnings. `fields`: values in the spec, by their paths."""
    document = federation(problem.sites, problem.rounds)
    defaults = {
        "learner.entrypoint": "tests.outcomes.learners.pytorch:Site",
        "learner.parameters.problem": json.dumps(asdict(problem)),
        "training.batchSize": BATCH_SIZE,
        "training.learningRate": str(problem.learning_rate),
    }
    for path, value in (defaults | fields).items():
        *parents, name = path.split(".")
        reduce(lambda parent, key: parent.setdefault(key, {}), parents, document["spec"])[name] = value
    file, status = run(document, folder)
    assert status["state"] == "Complete", status
    return load_file(file), {warning["reason"] for warning in status["warnings"]}


def in_process(document, folder):
    """The real controller and real sessions on loopback, without the time to start processes."""
    return asyncio.run(_serve(document, folder, learn))


def with_model_key(document, folder):
    """The same for encrypted models."""

    def learn_with_key(address, ordinal, learner_class, state, worker):
        return site(address, ordinal, state, learner_class, worker=worker)

    encrypted, status = asyncio.run(_serve(document, folder, learn_with_key))
    decrypt_file(encrypted, folder / "decrypted.safetensors", KEY)
    return folder / "decrypted.safetensors", status


def metisfl_run(document, folder):
    return _command(document, folder, "run")


def at_equal_time(document, folder):
    """Simulate for as long as synchronous rounds would take. The last site is four times as slow as the others."""
    spec = document["spec"]
    problem = Problem(**json.loads(spec["learner"]["parameters"]["problem"]))
    batch_seconds = [1] * (problem.sites - 1) + [4]
    batches = [batches_in_epoch(len(problem.examples_of(site)[1])) for site in range(problem.sites)]
    task_seconds = list(map(mul, batches, batch_seconds, strict=True))
    # Without the extra second, the limit would coincide with the last update of the site that takes longest.
    limit = problem.rounds * max(task_seconds) + 1
    if "bufferSize" in spec["protocol"].get("asynchronous", {}):
        # That update only counts once the fastest sites, which have waited for it, have filled its buffer.
        limit += min(task_seconds)
    spec["termination"] = {"maxRounds": 100_000, "maxDurationSeconds": limit}
    rows = [f"{seconds},1e12" for seconds in batch_seconds]
    (folder / "speeds.csv").write_text("\n".join(["batchSeconds,bytesPerSecond", *rows]))
    (folder / "population.yaml").write_text(json.dumps({"groups": [{"name": "site", "trace": "speeds.csv"}]}))
    return _command(document, folder, "simulate", "--workers", 1, "--population", "population.yaml")


async def _serve(document, folder, session):
    learner_class = resolve_name(document["spec"]["learner"]["entrypoint"])
    (group,) = document["spec"]["learnerGroups"]
    file = folder / "model.safetensors"
    # The sites take turns in one thread, because random generators and the filters of warnings belong to the process.
    worker = Worker()
    async with controller(folder, document) as addresses:
        async with asyncio.TaskGroup() as sessions:
            for ordinal in range(group["replicas"]):
                sessions.create_task(
                    session(addresses["grpc"], ordinal, learner_class, folder / "sites", worker=worker)
                )
        file.write_bytes((await get(addresses, "models/latest")).content)
        return file, (await get(addresses, "federation")).json()


def _command(document, folder, *words):
    (folder / "federation.yaml").write_text(json.dumps(document))
    log, output = folder / "command.log", folder / "out"
    arguments = [*words, "federation.yaml", "--output", output]
    command = commands.start(arguments, folder, log, environment={"PYTHONPATH": str(_ROOT)})
    try:
        assert command.wait(_COMMAND_SECONDS) == 0, log.read_text()
    finally:
        command.kill()
    return output / "model.safetensors", json.loads((output / "summary.json").read_text())["document"]
