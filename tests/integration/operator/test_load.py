"""What federations cost the API server, by its own audit log."""

import copy
import time
from collections import Counter
from typing import Any

import pytest

from tests.integration.operator.world import FEDERATION
from tests.support.waiting import eventually

SECONDS = 10.0


@pytest.mark.parametrize("count", [5, pytest.param(100, marks=pytest.mark.slow)])
@pytest.mark.parametrize(
    ("module", "most"),
    [
        # A list of each kind a minute, whatever the number of federations.
        pytest.param("metisfl_operator.main", lambda _: 1.0, id="waiting"),
        # And each status every five seconds, as rounds go by.
        pytest.param(
            "tests.integration.operator.training_controllers",
            lambda count: 1.0 + count / 5,
            id="running",
            marks=pytest.mark.slow,
        ),
    ],
)
@pytest.mark.alone
def test_requests_a_second(
    operator: Any, control_plane: Any, namespace: Any, module: str, count: int, most: Any
) -> None:
    names = [f"f{index}" for index in range(count)]
    for name in names:
        namespace.create("federations", {**copy.deepcopy(FEDERATION), "metadata": {"name": name}})
    with operator(namespace.name, module=module):
        expected = 4 * count
        eventually(lambda: len(namespace.names("pods")) == expected, "all pods", pause=1)
        if module == "metisfl_operator.main":
            # There is no scheduler. Each federation warns of that once, which must not count.
            eventually(lambda: count_warnings(namespace) >= count, "a warning of each federation", pause=1)
        else:
            for name in names:
                for pod in ("a-0", "a-1", "b-0", "controller-0"):
                    namespace.pod_runs(f"{name}-{pod}")
            # The events of the start must not count.
            eventually(lambda: all(has_begun(namespace, name) for name in names), "all federations", pause=1)
        time.sleep(3 + count / 10)
        before = requests(control_plane)
        time.sleep(SECONDS)
        asked = requests(control_plane) - before
    a_second = asked.total() / SECONDS
    print(f"{count} federations: {a_second:.2f} requests a second: {dict(asked)}")
    assert a_second <= most(count), asked


def has_begun(namespace: Any, name: str) -> bool:
    return bool(namespace.get("federations", name).get("status", {}).get("currentRound"))


def count_warnings(namespace: Any) -> int:
    return sum(kind == "Warning" for kind, _, _ in namespace.events())


def requests(server: Any) -> Counter[str]:
    """Those of the operator so far, but for its watches."""
    return Counter(
        f"{line['verb']} {line.get('objectRef', {}).get('resource', 'discovery')}"
        for line in server.audited()
        if line["verb"] != "watch"
    )
