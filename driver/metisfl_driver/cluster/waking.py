"""Starts the controller of a federation again after `ttlSecondsAfterFinished` has removed it."""

import sys
import time
from datetime import UTC, datetime
from email.utils import parsedate_to_datetime

from metisfl.federation.controller_requests import new_request
from metisfl_driver.cluster.access import Cluster, ClusterError, Json, RefusedError
from metisfl_driver.cluster.federations import annotate, federation
from metisfl_driver.cluster.formatting import condition, holds, is_expired, needed_upgrade, state_loss

POLL_SECONDS = 0.5
OPERATOR_SECONDS = 60.0
"""How long the operator may take to react to a request."""
START_SECONDS = 600.0
"""How long the controller may take to start. Its node may have to pull the image and attach the volume."""


def with_controller(cluster: Cluster, name: str) -> Json:
    """Return the Federation `name`, and make sure that its controller runs even if the federation has ended.

    Raises ClusterError if there is no such federation, if its state is lost or its pods are too old, or if the
    controller does not start.
    """
    resource = federation(cluster, name)
    request_controller(cluster, name, resource)
    if _is_controller_restarting(resource) and not needed_upgrade(resource):
        print(f"waiting for the controller of '{name}' to start again", file=sys.stderr)
        resource = _wait_for_controller(cluster, name)
    if problem := _lasting_problem(resource):
        raise ClusterError(problem)
    return resource


def request_controller(cluster: Cluster, name: str, found: Json) -> None:
    """Ask the operator to run the controller of the Federation `found` for a while, if the federation has ended.

    A controller that still runs is requested too, so that it is not removed during a download. Raises ClusterError.
    """
    if not _has_ended(found):
        return
    request = new_request(found, _server_time(cluster))
    if not request:
        return
    try:
        annotate(cluster, name, request)
    except ClusterError as error:
        if is_expired(found):
            problem = "its controller was removed after ttlSecondsAfterFinished, and cannot be started again"
            raise ClusterError(f"{problem}: {error}") from error


def _lasting_problem(found: Json) -> str:
    """The operator's message if the controller is of no use until the user acts; otherwise empty."""
    return state_loss(found) or needed_upgrade(found)


def _has_ended(found: Json) -> bool:
    return holds(found, "Complete") or holds(found, "Failed")


def _is_controller_restarting(found: Json) -> bool:
    """Whether the federation has ended, and its controller has been removed or is starting."""
    reason = condition(found, "ControllerAvailable").get("reason")
    return _has_ended(found) and reason in ("Expired", "Starting")


def _wait_for_controller(cluster: Cluster, name: str) -> Json:
    """Wait until the controller is available, or the federation is suspended or has a lasting problem.

    Returns the Federation. Raises ClusterError if the controller does not start in time.
    """
    began = time.monotonic()
    while True:
        time.sleep(POLL_SECONDS)
        resource = federation(cluster, name)
        if holds(resource, "ControllerAvailable") or holds(resource, "Suspended") or _lasting_problem(resource):
            return resource
        waited_seconds = time.monotonic() - began
        if is_expired(resource) and waited_seconds > OPERATOR_SECONDS:
            raise ClusterError(f"the operator has not started the controller of '{name}' again; check that it runs")
        if waited_seconds > START_SECONDS:
            message = condition(resource, "ControllerAvailable").get("message")
            raise ClusterError(f"the controller of '{name}' has not started within {START_SECONDS:.0f} s: {message}")


def _server_time(cluster: Cluster) -> datetime:
    """Return the cluster's time, with which the operator compares a request. A laptop's clock can differ from it."""
    try:
        with cluster.stream("/version") as response:
            return parsedate_to_datetime(response.headers["Date"])
    except RefusedError, KeyError, ValueError:
        return datetime.now(UTC)
