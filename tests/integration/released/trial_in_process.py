"""Runs a stored `trial` in this process, with the settings that `metisfl run` and `metisfl join` would pass on."""

import asyncio
import json
import sys
from contextlib import AsyncExitStack, chdir
from dataclasses import dataclass
from pathlib import Path
from unittest.mock import patch

from metisfl.logs import logger
from metisfl.spec import load_federation
from metisfl_driver.local.folder.preparation import prepare_run
from metisfl_driver.local.folder.run_folder import RunFolder
from metisfl_driver.local.plan import Endpoints, HostSettings, controller_launch, learner_launches
from metisfl_learner.exits import FatalError
from metisfl_learner.process.run import run_learner
from metisfl_learner.process.settings import Settings as LearnerSettings
from metisfl_learner.user_code.worker import Worker
from tests.support.controller_rest import plain_client
from tests.support.waiting import HANG_SECONDS, until


@dataclass(frozen=True)
class Ending:
    """The exit status of site `c`, and what the controller shows when that site has ended."""

    status: int
    results: dict
    federation: dict


async def run_trial(home: Path, *, resume: bool = False, archive: Path | None = None) -> Ending:
    from metisfl_controller.service import serve
    from metisfl_controller.settings import Settings

    federation, folder = load_federation(home / "federation.yaml"), RunFolder(home / "run")
    host, stop = HostSettings({}, 1, [home]), asyncio.Event()
    async with AsyncExitStack() as stack:
        stack.enter_context(chdir(home))
        stack.enter_context(patch.object(sys, "path", [str(home), *sys.path]))
        stack.enter_context(patch.dict("os.environ", XDG_STATE_HOME=str(home / ".local/state")))
        stack.callback(sys.modules.pop, "spread", None)

        uid = prepare_run(folder, federation, resume, archive)
        settings = Settings.parse(controller_launch(federation, folder, host, uid, None).environment)
        service = asyncio.create_task(serve(settings, logger("controller"), stop))
        stack.push_async_callback(asyncio.wait_for, service, HANG_SECONDS)
        stack.callback(stop.set)
        await until(lambda: folder.endpoints.exists() or service.done())
        endpoints = Endpoints(**json.loads(folder.endpoints.read_text()))

        for launch in learner_launches(federation, folder, host, endpoints):
            learner = asyncio.create_task(_learn(launch.environment))
            stack.push_async_callback(asyncio.wait, [learner])
            stack.callback(learner.cancel)
        site = {
            "METISFL_CONTROLLER": endpoints.grpc,
            "METISFL_ENTRYPOINT": federation.spec.learner.entrypoint,
            "METISFL_LEARNER_GROUP": "c",
            "METISFL_STATE_DIR": str(home / "c"),
            "METISFL_TLS_DIR": str(folder.certificates.learners("c")),
            "METISFL_PARAMETERS": json.dumps({"data": "c.csv"}),
            "METISFL_POLICY": "policy.yaml",
            "XDG_STATE_HOME": str(home / ".local/state"),
        }
        status = await asyncio.wait_for(_learn(site), HANG_SECONDS)

        headers = {"Authorization": f"Bearer {folder.token.read_text().strip()}"}
        async with plain_client(base_url=f"http://{endpoints.http}/v1", headers=headers, timeout=HANG_SECONDS) as api:
            return Ending(status, (await api.get("analyses")).json(), (await api.get("federation")).json())


async def _learn(environment) -> int:
    settings = LearnerSettings.from_environment(environment)
    settings.state_dir.mkdir(parents=True, exist_ok=True)
    try:
        await run_learner(settings, Worker())
    except FatalError as error:
        return error.code
    return 0
