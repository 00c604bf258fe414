"""The events for the web page of a federation in a cluster: those of its controller, or the reason why there is
none."""

import json
import time
from collections.abc import Callable, Iterable, Iterator

from metisfl.api.changes import SILENCE_SECONDS, Action, ChangesDocument
from metisfl.federation.default_masks import as_running
from metisfl.spec import SpecError
from metisfl_driver.cluster.access import Cluster, ClusterError, Json
from metisfl_driver.cluster.controller import event_lines
from metisfl_driver.cluster.federations import federation, suspend
from metisfl_driver.cluster.formatting import holds, main_condition, needed_upgrade
from metisfl_driver.cluster.waking import request_controller
from metisfl_reports.page.content import settings_document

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
        self._actions = [_available_action(suspended)]

    def events(self, last_id: str = "") -> Iterator[str]:
        """Yield server-sent events in text form, without end. `last_id` is the id of the viewer's last event."""
        last_text = ""
        last_sent_at = 0.0
        while True:
            changes = self._read_state()
            if not changes.absent:
                has_received = False
                try:
                    for event in _parse_events(event_lines(self._cluster, self._name, last_id)):
                        last_id = event.get("id", last_id)
                        has_received = True
                        yield self._forwarded_text(event)
                except ClusterError as error:
                    changes = changes.model_copy(update={"absent": str(error)})
                if has_received:
                    # The connection has ended with the controller. The Federation object says why there is none.
                    last_text = ""
                    self._sleep(POLL_SECONDS)
                    continue

            text = _event_text({"data": changes.model_dump_json(by_alias=True, exclude_none=True)})
            # An unchanged state is repeated now and then, to show that the connection is alive.
            if text != last_text or time.monotonic() - last_sent_at > SILENCE_SECONDS:
                yield text
                last_text = text
                last_sent_at = time.monotonic()
            self._sleep(POLL_SECONDS)

    def _read_state(self) -> ChangesDocument:
        """Read the Federation object, and return the state and the actions that it implies for the page.

        The result's `absent` says why there is no controller, and is empty if there is one.
        """
        try:
            resource = federation(self._cluster, self._name)
            request_controller(self._cluster, self._name, resource)
        except ClusterError as error:
            return ChangesDocument(absent=str(error), actions=[])
        if step := needed_upgrade(resource):
            return ChangesDocument(absent=step, actions=[])
        ended = holds(resource, "Complete") or holds(resource, "Failed")
        self._actions = [] if ended else [_available_action(bool(resource["spec"].get("suspend")))]

        if holds(resource, "ControllerAvailable"):
            return ChangesDocument(absent="", actions=self._actions)
        try:
            settings = settings_document(as_running(resource))
        except SpecError:
            settings = None
        return ChangesDocument(absent=main_condition(resource), actions=self._actions, settings=settings)

    def _forwarded_text(self, event: dict[str, str]) -> str:
        """Return a controller's event as text, with its actions replaced by those that are possible in a cluster."""
        if "data" in event:
            changes: Json = json.loads(event["data"])
            event = {**event, "data": json.dumps({**changes, "absent": "", "actions": self._actions})}
        return _event_text(event)


def _available_action(suspended: bool) -> Action:
    return Action.RESUME if suspended else Action.PAUSE


def _parse_events(lines: Iterable[str]) -> Iterator[dict[str, str]]:
    """Parse server-sent events, and yield the fields of each complete one. Comments are fields without a name."""
    fields: dict[str, str] = {}
    for line in lines:
        if line:
            name, _, value = line.partition(":")
            fields[name] = value.removeprefix(" ")
        elif fields:
            yield fields
            fields = {}


def _event_text(event: dict[str, str]) -> str:
    """Format the fields of a server-sent event for sending."""
    return "".join(f"{name}: {value}\n" for name, value in event.items()) + "\n"
