"""`python -m metisfl_learner.aggregator.terms`: asks the controller for an aggregator's terms and prints them as JSON.

An aggregator at an external site must know them before its group can start (`metisfl.federation.group_terms`). The
settings are those of the aggregator, which then uses the certificate that this process enrolled for.

With a message as its argument, it reports instead that a learner of the group has refused these terms or a task.
"""

import asyncio
import json
import os
import sys
from collections.abc import Mapping
from typing import Any

import grpc
import grpc.aio

from metisfl.federation.group_terms import GroupTerms
from metisfl.federation.inheritance import DIFFERENTIAL_PRIVACY, MASKS
from metisfl.federation.terms import differential_privacy_of
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.settings import SettingsError
from metisfl.spec.aggregators import ParentSpec, PartitionSpec, SourcePartitionSpec
from metisfl.spec.derived import read_table
from metisfl.spec.privacy import DifferentialPrivacySpec
from metisfl.spec.studies import read_analyses
from metisfl.user_code.code_digest import Code
from metisfl.wire.rpc import AGGREGATOR
from metisfl.wire.sources import UNNAMED
from metisfl_learner.connection.certificates import OTHER_SERVER, explain_tls_error
from metisfl_learner.connection.client import GrpcClient
from metisfl_learner.connection.retry import LIMIT_ADVICE, REFUSALS, Retries
from metisfl_learner.exits import ExitCode, FatalError
from metisfl_learner.learner import Capability
from metisfl_learner.privacy.gate import Gate
from metisfl_learner.process.run import certificates, join_request, report
from metisfl_learner.process.settings import Settings
from metisfl_learner.process.site import site_gate
from metisfl_learner.terms import Terms, require_release

_UNUSABLE = "the federation's settings cannot be used for a group; use the controller's release"
_NOT_MASKED = (
    "the federation does not mask the sums of this site's aggregator, so the site's group uses no masks either, and "
    "each of its learners applies table.minCount to its own rows"
)


def main(refusal: str = "") -> int:
    """Print the group's terms as JSON, or report `refusal` to the controller if it is given.

    Returns the exit status.
    """
    try:
        settings = Settings.from_environment(os.environ)
        if refusal:
            asyncio.run(report_refusal(settings, refusal))
            return ExitCode.FINISHED
        terms = group_terms(asyncio.run(ask(settings)), settings.parameters)
    except SettingsError as error:
        print(error, file=sys.stderr)
        return ExitCode.SETTINGS
    except FatalError as error:
        print(error.message, file=sys.stderr)
        return error.code
    sys.stdout.buffer.write(terms.model_dump_json(by_alias=True).encode())
    return ExitCode.FINISHED


def group_terms(response: pb.JoinResponse, own_parameters: Mapping[str, str]) -> GroupTerms:
    """Return the terms of the aggregator's group. Raises FatalError if this release cannot run a group on them."""
    group, _, ordinal = response.learner_id.rpartition("-")
    try:
        partition = PartitionSpec(index=response.partition.index, count=response.partition.count)
        parameters = {**response.parameters, **own_parameters}
        parent = ParentSpec(
            federation=response.federation,
            group=group,
            ordinal=int(ordinal),
            partition=partition,
            # The site's files are its own, so only the learners of its group divide them.
            source_partitions=dict.fromkeys([*parameters, UNNAMED], SourcePartitionSpec(index=0, count=1)),
        )
        terms = GroupTerms(
            parent=parent,
            federation_uid=response.federation_uid,
            earlier_uids=list(response.earlier_uids),
            parameters=parameters,
            settings=json.loads(response.group_settings),
        )
        _check_budget(terms, response)
    except ValueError as error:
        raise FatalError(ExitCode.REFUSED, f"{_UNUSABLE}: {error}") from error

    only_group_has_masks = MASKS in terms.settings and not response.HasField("secure_aggregation")
    if response.analyses and only_group_has_masks:
        # With masks, the learners would leave table.minCount to totals over several sites, and there are none.
        settings = {path: value for path, value in terms.settings.items() if path != MASKS}
        return terms.model_copy(update={"settings": settings, "why_not_masked": _NOT_MASKED})
    return terms


def _check_budget(terms: GroupTerms, response: pb.JoinResponse) -> None:
    """Raise ValueError unless the group has the budget that the aggregator accepts."""
    group_privacy = terms.settings.get(DIFFERENTIAL_PRIVACY)
    group_budget = None
    if group_privacy is not None:
        group_budget = differential_privacy_of(DifferentialPrivacySpec.model_validate(group_privacy))
    if (group_budget or pb.DifferentialPrivacy()) != response.differential_privacy:
        raise ValueError(f"{DIFFERENTIAL_PRIVACY} differs between the aggregator's settings and its group's")


def _check_analyses(settings: Mapping[str, Any], response: pb.JoinResponse) -> None:
    """Raise ValueError unless the group has the analyses and the table that the aggregator accepts."""
    problem = "the analyses or their table differ between the aggregator's settings and its group's"
    group_analyses = read_analyses(json.dumps(settings["analyses"]) if "analyses" in settings else "")
    if group_analyses != read_analyses(response.analyses):
        raise ValueError(problem)

    compares_tables = group_analyses or _expressions(settings) or _expressions(json.loads(response.table or "{}"))
    if compares_tables and read_table(_declaration(settings)) != read_table(response.table):
        raise ValueError(problem)


def _expressions(fields: Mapping[str, Any]) -> dict[str, Any]:
    """Return the entries `derived` and `where` of `fields`, if it has them."""
    return {name: fields[name] for name in ("derived", "where") if name in fields}


def _declaration(settings: Mapping[str, Any]) -> str:
    """Return the table declaration in the group's settings as JSON, in the form of `JoinResponse.table`."""
    if settings.get("table") is None:
        return ""
    return json.dumps({**settings["table"], **_expressions(settings)})


async def ask(settings: Settings) -> pb.JoinResponse:
    """Join the federation only to get its terms, leave again, and return them.

    Raises FatalError if the controller or the site's policy refuses, or if the controller cannot be reached.
    """
    gate = site_gate(settings)
    request = join_request(settings, AGGREGATOR, list(Capability))
    request.code_sha256 = gate.release_code(settings.entrypoint, Code(settings.code_sha256, {}))
    retries = Retries(give_up_after=settings.first_connect_seconds)
    async with GrpcClient(settings.controller, certificates(settings), gate.ledger) as client:
        while True:
            try:
                await client.certify()
                if client.identity is not None:
                    request.ordinal = client.identity.ordinal
                terms = await client.join(request)
                refusal = _refusal(gate, settings.entrypoint, terms)
                if refusal is not None:
                    await client.leave(terms.lease.id, refusal.message)
                    raise refusal
                await client.leave(terms.lease.id, reason=pb.LEAVE_REASON_PREPARING)
                return terms
            except grpc.aio.AioRpcError as error:
                await _wait_for_next_attempt(error, client, retries)


async def _wait_for_next_attempt(error: grpc.aio.AioRpcError, client: GrpcClient, retries: Retries) -> None:
    """Wait after a failed call. Raises FatalError if another attempt would not help, or if it is time to give up."""
    details = error.details() or ""
    if error.code() in REFUSALS:
        raise FatalError(ExitCode.REFUSED, f"the controller refused this aggregator: {details}") from error
    if (reason := explain_tls_error(details)) is not None:
        if not client.has_enrolled:
            message = f"not connected to {client.address}: {reason} ({details})"
            raise FatalError(ExitCode.REFUSED, message) from error
        details = f"{OTHER_SERVER}: {details}"

    delay = retries.delay()
    if delay is None:
        message = f"the controller could not be reached for {retries.silent_seconds:.0f} s: {details}; {LIMIT_ADVICE}"
        raise FatalError(ExitCode.UNREACHABLE, message) from error
    print(f"not connected, next attempt in {delay:.1f} s: {details}", file=sys.stderr)
    await asyncio.sleep(delay)


def _refusal(gate: Gate, entrypoint: str, response: pb.JoinResponse) -> FatalError | None:
    """Return the error with which the site refuses the terms, if it does. They are checked now, because the group's
    learners import `entrypoint` and get their settings before the aggregator itself joins."""
    try:
        require_release(response)
        settings = dict(json.loads(response.group_settings))
        _check_analyses(settings, response)
        gate.accept_entrypoint(entrypoint)
        gate.accept_for_group(Terms.of(response), _declaration(settings))
    except FatalError as error:
        return error
    except (TypeError, ValueError) as error:
        return FatalError(ExitCode.REFUSED, f"{_UNUSABLE}: {error}")
    return None


async def report_refusal(settings: Settings, message: str) -> None:
    """Tell the controller what a learner of the group has refused, if it can be reached. Raises FatalError."""
    async with GrpcClient(settings.controller, certificates(settings), site_gate(settings).ledger) as client:
        await report(client, join_request(settings, AGGREGATOR, list(Capability)), message)


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
