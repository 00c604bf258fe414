"""The events for the web page of a federation in a cluster: those of its controller, or the reason why there is
none."""

from __future__ import annotations

import json
import time
from collections.abc import Callable, Iterable, Iterator

from metisfl.api.changes import SILENCE_SECONDS, Action, ChangesDocument
from metisfl.page.content import settings_document
from metisfl.spec import SpecError, parse_federation
from metisfl_driver.cluster.access import Cluster, ClusterError, Json
from metisfl_driver.cluster.controller import event_lines
from metisfl_driver.cluster.federations import federation, suspend
from metisfl_driver.cluster.formatting import holds, main_condition
from metisfl_driver.cluster.waking import request_controller

POLL_SECONDS = 2.0


class LiveView:
    """Follows one federation for any number of viewers. Tests replace `sleep`."""

    def __init__(self, cluster: Cluster, name: str, sleep: Callable[[float], None] = time.sleep) -> None:
        self._cluster = cluster
        self._name = name
        self._sleep = sleep
        self._actions: list[Action] = []

    def suspend(self, suspended: bool) -> None:
        """Set `spec.suspend`. Raises ClusterError."""
        suspend(self._cluster, self._name, suspended)
        self._actions = [_action(suspended)]

    def events(self, last_id: str = "") -> Iterator[str]:
        """Yield server-sent events in text form, without end. `last_id` is the id of the viewer's last event."""
        sent = ""
        sent_at = 0.0
        while True:
            changes = self._look()
            if not changes.absent:
                received = False
                try:
                    for event in _events(event_lines(self._cluster, self._name, last_id)):
                        last_id = event.get("id", last_id)
                        received = True
                        yield self._forwarded(event)
                except ClusterError as error:
                    changes = changes.model_copy(update={"absent": str(error)})
                if received:
                    # The connection has ended with the controller. The Federation object says why there is none.
                    sent = ""
                    self._sleep(POLL_SECONDS)
                    continue
            text = _text({"data": changes.model_dump_json(by_alias=True, exclude_none=True)})
            if text != sent or time.monotonic() - sent_at > SILENCE_SECONDS:
                yield text
                sent = text
                sent_at = time.monotonic()
            self._sleep(POLL_SECONDS)

    def _look(self) -> ChangesDocument:
        """Read the Federation object, and return the state and the actions that it implies for the page.

        The result's `absent` says why there is no controller, and is empty if there is one.
        """
        try:
            found = federation(self._cluster, self._name)
            request_controller(self._cluster, self._name, found)
        except ClusterError as error:
            return ChangesDocument(absent=str(error), actions=[])
        ended = holds(found, "Complete") or holds(found, "Failed")
        self._actions = [] if ended else [_action(bool(found["spec"].get("suspend")))]
        if holds(found, "ControllerAvailable"):
            return ChangesDocument(absent="", actions=self._actions)
        try:
            settings = settings_document(parse_federation(found))
        except SpecError:
            settings = None
        return ChangesDocument(absent=main_condition(found), actions=self._actions, settings=settings)

    def _forwarded(self, event: dict[str, str]) -> str:
        """Return a controller's event as text, with its actions replaced by those that are possible in a cluster."""
        if "data" in event:
            changes: Json = json.loads(event["data"])
            event = {**event, "data": json.dumps({**changes, "absent": "", "actions": self._actions})}
        return _text(event)


def _action(suspended: bool) -> Action:
    return Action.RESUME if suspended else Action.PAUSE


def _events(lines: Iterable[str]) -> Iterator[dict[str, str]]:
    """Parse server-sent events, and yield the fields of each complete one. Comments are fields without a name."""
    fields: dict[str, str] = {}
    for line in lines:
        if line:
            name, _, value = line.partition(":")
            fields[name] = value.removeprefix(" ")
        elif fields:
            yield fields
            fields = {}


def _text(event: dict[str, str]) -> str:
    return "".join(f"{name}: {value}\n" for name, value in event.items()) + "\n"
