"""Checks that the client of a call may act as a learner."""

import grpc

from metisfl_controller.conductor.learner_calls import LearnerCalls
from metisfl_controller.security.authorization import Authorizer, NotAdmittedError
from metisfl_controller.server.calls import Context, abort
from metisfl_controller.state.registry import Learner, UnknownLeaseError


async def holder(calls: LearnerCalls, authorizer: Authorizer, lease: str, context: Context) -> Learner:
    """Return the learner that holds this lease. Aborts the call if the lease is unknown or is another client's."""
    try:
        learner = calls.holder(lease)
    except UnknownLeaseError as error:
        await abort(context, grpc.StatusCode.UNAUTHENTICATED, str(error.args[0]))
    await admitted(authorizer, learner.id, context)
    return learner


async def admitted(authorizer: Authorizer, learner: str, context: Context) -> None:
    """Abort the call unless the client may act as this learner."""
    try:
        authorizer.admit(learner, context)
    except NotAdmittedError as error:
        await abort(context, error.code, str(error))
