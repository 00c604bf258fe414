"""A controller and learners in this process, on loopback: the real service and real sessions."""

import asyncio
import json
import os
from collections.abc import AsyncIterator, Collection, Mapping
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

from metisfl.logs import logger
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.secure_aggregation.identities import Identities
from metisfl.sites.settings import SiteSettings
from metisfl.variables import ControllerVariable
from metisfl.wire.limits import PROTOCOL_VERSION
from metisfl.wire.transport import supported_codecs, supported_compressions
from metisfl_learner import Learner
from metisfl_learner.connection.client import GrpcClient
from metisfl_learner.privacy.budgets import Budgets
from metisfl_learner.privacy.gate import Gate
from metisfl_learner.privacy.safeguards import Safeguards
from metisfl_learner.session.loop import Session
from metisfl_learner.tables.access import TableAccess
from metisfl_learner.tasks.execution import context_of, prepare
from metisfl_learner.user_code.worker import Worker
from tests.support.waiting import HANG_SECONDS

EARLIER = ControllerVariable.EARLIER_CONTROLLER


def federation(learners: int, rounds: int, **spec: Any) -> dict[str, Any]:
    """Learners site-0 to site-N, in clear text."""
    return {
        "apiVersion": "metisfl.dev/v1alpha1",
        "kind": "Federation",
        "metadata": {"name": "test"},
        "spec": {
            "learner": {"entrypoint": "any:Class"},
            "learnerGroups": [{"name": "site", "replicas": learners}],
            "termination": {"maxRounds": rounds},
            "security": {"tls": {"mode": "Disabled"}},
            **spec,
        },
    }


@asynccontextmanager
async def controller(folder: Path, document: Mapping[str, Any], **variables: str) -> AsyncIterator[dict[str, str]]:
    """A controller whose state is in `folder`/state; its addresses are those of "grpc" and "http"."""
    from metisfl_controller.service import serve
    from metisfl_controller.settings import Settings

    folder.mkdir(exist_ok=True)  # noqa: ASYNC240 - returns at once
    (folder / "federation.json").write_text(json.dumps(document))
    endpoints, stop = folder / "endpoints.json", asyncio.Event()
    endpoints.unlink(missing_ok=True)
    settings = Settings.parse(
        {
            "METISFL_FEDERATION_FILE": str(folder / "federation.json"),
            "METISFL_STATE_DIR": str(folder / "state"),
            "METISFL_GRPC_ADDRESS": "127.0.0.1:0",
            "METISFL_HTTP_ADDRESS": "127.0.0.1:0",
            "METISFL_ENDPOINT_FILE": str(endpoints),
            **({EARLIER: os.environ[EARLIER]} if EARLIER in os.environ else {}),
            **variables,
        }
    )
    service = asyncio.create_task(serve(settings, logger("controller"), stop))
    async with asyncio.timeout(HANG_SECONDS):
        while not endpoints.exists():
            assert not service.done(), service.result()
            await asyncio.sleep(0.01)
    try:
        yield json.loads(endpoints.read_text())
    finally:
        stop.set()
        await asyncio.wait_for(service, HANG_SECONDS)


async def learn(
    address: str,
    ordinal: int,
    learner_class: type[Learner],
    folder: Path,
    *,
    group: str = "site",
    capabilities: Collection[int] | None = None,
    identities: Identities | None = None,
    gate: Gate | None = None,
    share_errors: bool = False,
    worker: Worker | None = None,
    framework: str = "",
    **sharing: bool,
) -> None:
    """One learner until STOP. Its state is in `folder`/ORDINAL. `capabilities`: by default those of today."""
    log, worker = logger("learner"), worker or Worker()

    def make(terms: Any) -> Any:
        tables = TableAccess(terms.table, terms.statistics, terms.evaluator, preparation=terms.preparation)
        tables.leaves_out_subgroups = gate.allows_regression_details(masked=False)
        tables.reports_units = gate.rules.reports_units
        context = context_of(
            terms, log, tables, state_dir=folder / str(ordinal), fixed_seeds=True, parameters={}, fingerprint_key="key"
        )
        return prepare("test:Class", learner_class, context, terms.transport)

    site = SiteSettings(share_errors=share_errors, **sharing)
    gate = gate or Gate(site, safeguards=Safeguards(identities), budgets=Budgets(folder / str(ordinal)))
    async with GrpcClient(address, ledger=gate.ledger) as client:
        request = pb.JoinRequest(
            protocol_version=PROTOCOL_VERSION,
            group=group,
            ordinal=ordinal,
            framework=framework,
            codecs=supported_codecs(),
            compressions=supported_compressions(),
            capabilities=pb.Capability.values() if capabilities is None else capabilities,
        )
        session = Session(client, request, make, worker, HANG_SECONDS, log, gate=gate, share_errors=share_errors)
        await asyncio.wait_for(session.run(), HANG_SECONDS)
