"""`python -m metisfl_learner.aggregator.terms`: asks the controller for an aggregator's terms and prints them as JSON.

An aggregator at an external site must know the learners' parameters and its partition before its group can start. The
settings are those of the aggregator, which then uses the certificate that this process enrolled for.
"""

from __future__ import annotations

import asyncio
import json
import os
import sys

import grpc
import grpc.aio

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.settings import SettingsError
from metisfl.wire.rpc import AGGREGATOR
from metisfl_learner.connection.certificates import explain_tls_error
from metisfl_learner.connection.client import ControllerClient
from metisfl_learner.connection.retry import REFUSALS, Retries
from metisfl_learner.exits import ExitCode, FatalError
from metisfl_learner.learner import Capability
from metisfl_learner.process.run import certificates, join_request
from metisfl_learner.process.settings import Settings


def main() -> int:
    """Returns the exit status (`metisfl_learner.exits`)."""
    try:
        terms = asyncio.run(ask(Settings.from_environment(os.environ)))
    except SettingsError as error:
        print(error, file=sys.stderr)
        return ExitCode.SETTINGS
    except FatalError as error:
        print(error.message, file=sys.stderr)
        return error.code
    document = {
        "federation": terms.federation,
        "learner": terms.learner_id,
        "parameters": dict(terms.parameters),
        "partition": {"index": terms.partition.index, "count": terms.partition.count},
    }
    print(json.dumps(document))
    return ExitCode.FINISHED


async def ask(settings: Settings) -> pb.JoinResponse:
    """Join and leave. Raises FatalError if the controller refuses the aggregator or cannot be reached."""
    request = join_request(settings, AGGREGATOR, list(Capability))
    retries = Retries(give_up_after=settings.connect_deadline_seconds)
    async with ControllerClient(settings.controller, certificates(settings)) as client:
        while True:
            try:
                await client.certify()
                if client.identity is not None:
                    request.ordinal = client.identity.ordinal
                terms = await client.join(request)
                await client.leave(terms.lease.id, "")
                return terms
            except grpc.aio.AioRpcError as error:
                words = error.details() or ""
                if error.code() in REFUSALS or (reason := explain_tls_error(words)):
                    text = words if error.code() in REFUSALS else f"{reason} ({words})"
                    raise FatalError(ExitCode.REFUSED, f"the controller refused this aggregator: {text}") from error
                if (delay := retries.delay()) is None:
                    message = f"the controller could not be reached for {retries.silent_seconds:.0f} s: {words}"
                    raise FatalError(ExitCode.UNREACHABLE, message) from error
                print(f"not connected, next attempt in {delay:.1f} s: {words}", file=sys.stderr)
                await asyncio.sleep(delay)


if __name__ == "__main__":
    sys.exit(main())
