"""Starts a site against the scripted controller: a learner in this process, or `metisfl join`."""

import asyncio
import importlib
import json
import sys
from contextlib import chdir, suppress
from unittest.mock import patch

from metisfl.encryption.keys import ModelKey
from metisfl_driver.bundle import BundleSpec, make_bundle, write_bundle
from metisfl_learner.exits import ExitCode, FatalError
from metisfl_learner.process.run import run_learner
from metisfl_learner.process.settings import Settings
from metisfl_learner.user_code.worker import Worker
from metisfl_site.confinement.gaps import Gap
from metisfl_site.confinement.supervisor import Confinement
from tests.promises import data
from tests.promises.controller import controller
from tests.promises.draws import LISTED, UNLISTED
from tests.promises.transcript import Transcript
from tests.support import commands
from tests.support.waiting import HANG_SECONDS

_OWN_PARAMETERS = {"data": "data.csv", "journal": "journal.jsonl"}
_MODULES = [entrypoint.partition(":")[0] for entrypoint in (LISTED, UNLISTED)]
_MODULE = """from tests.promises.learner import {learner} as Hospital, Total, note
note("journal.jsonl", "imported", module=__name__)
"""


async def run(starts, folder, *, confined=False, reusable=False, csv=None):
    """The transcript of each start. All files of the site are in `folder`. An aggregator is never confined."""
    (folder / "data.csv").write_text(csv or data.as_csv())
    for module in _MODULES:
        (folder / f"{module}.py").write_text(_MODULE.format(learner="ReusableHospital" if reusable else "Hospital"))
    (key := ModelKey.new()).write(folder / "model.key")
    with chdir(folder), patch.object(sys, "path", [str(folder), *sys.path]):
        return [await _run_start(start, folder, key.fingerprint, confined) for start in starts]


async def _run_start(start, folder, key_fingerprint, confined):
    policy = {"apiVersion": "metisfl.dev/v1alpha1", "kind": "SitePolicy", "spec": start.policy}
    (folder / "policy.yaml").write_text(json.dumps(policy))
    files = [folder / "journal.jsonl", folder / start.state_dir / "ledger.jsonl"]
    known = [len(_entries(file)) for file in files]
    async with controller(start.offers, key_fingerprint) as scripted, asyncio.timeout(HANG_SECONDS):
        site = asyncio.create_task((_join if start.members or confined else _learner)(start, folder, scripted.address))
        finished = asyncio.create_task(scripted.finished.wait())
        try:
            await asyncio.wait([site, finished], return_when=asyncio.FIRST_COMPLETED)
            if not start.killed and scripted.error is None:
                scripted.may_stop.set()
                await site
        finally:
            site.cancel()
            finished.cancel()
            with suppress(asyncio.CancelledError):
                await site
    journal, ledger = (_entries(file)[before:] for file, before in zip(files, known, strict=True))
    return Transcript(start, scripted.sent, journal, ledger, None if site.cancelled() else site.result())


async def _learner(start, folder, address):
    for module in _MODULES:
        sys.modules.pop(module, None)
    importlib.invalidate_caches()
    (folder / start.state_dir).mkdir(exist_ok=True)
    environment = {
        "METISFL_CONTROLLER": address,
        "METISFL_ENTRYPOINT": start.entrypoint,
        "METISFL_LEARNER_GROUP": "site",
        "METISFL_LEARNER_ORDINAL": "0",
        "METISFL_STATE_DIR": str(folder / start.state_dir),
        "METISFL_PARAMETERS": json.dumps(_OWN_PARAMETERS | start.parameters),
        "METISFL_POLICY": "policy.yaml",
        "METISFL_BUDGET_DIR": str(folder / "records"),
        **({"METISFL_MODEL_KEY_FILE": "model.key"} if start.has_key else {}),
    }
    try:
        await run_learner(Settings.from_environment(environment), Worker())
    except FatalError as error:
        return error.code
    except Exception:  # noqa: BLE001 - as the learner's process does
        return ExitCode.UNEXPECTED
    return ExitCode.FINISHED


async def _join(start, folder, address):
    bundle = BundleSpec(federation="study", group="site", max_learners=1, endpoint=address, entrypoint=start.entrypoint)
    write_bundle(folder / "bundle.yaml", make_bundle(bundle))
    options = ["--policy", "policy.yaml", "--state-dir", start.state_dir, "--allow-plain-updates"]
    options += [f"-p{name}={value}" for name, value in (_OWN_PARAMETERS | start.parameters).items()]
    options += _as_aggregator(start) if start.members else _confined(start, folder)
    environment = {"METISFL_BUDGET_DIR": str(folder / "records")}
    process = commands.start(["join", "bundle.yaml", *options], folder, folder / "join.log", environment=environment)
    try:
        while process.poll() is None:  # noqa: ASYNC110 - it has nothing to await
            await asyncio.sleep(0.02)
        return process.returncode
    finally:
        process.kill()


def _as_aggregator(start):
    return ["--aggregate", str(start.members), *["--divide-rows"] * ("table" in start.offers[0].terms)]


def _confined(start, folder):
    (journal := folder / "journal.jsonl").touch()
    confinement = Confinement(writable=[journal], accepted_gaps=list(Gap))
    (folder / "confinement.json").write_text(confinement.model_dump_json(by_alias=True))
    return ["--confinement=confinement.json", *["--key=model.key"] * start.has_key]


def _entries(file):
    lines = file.read_text().splitlines(keepends=True) if file.exists() else []
    return [json.loads(line) for line in lines if line.endswith("\n")]
