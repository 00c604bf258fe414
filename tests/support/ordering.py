"""Orders tests so that the workers of pytest-xdist begin with the long ones, and end at about the same time."""

from collections.abc import Callable, Sequence
from itertools import islice

LONG = (
    # make processes
    "tests/integration/operator/",
    "tests/integration/offers/",
    "tests/integration/released/",
    "tests/integration/release/",
    "tests/integration/local/",
    "tests/faults/",
    "tests/integration/simulation/",
    "tests/integration/script/",
    "tests/combinations/",
    "tests/promises/",
    # make e2e
    "tests/cluster/federations/test_survival.py",
    "tests/cluster/federations/test_own_data.py",
    "tests/cluster/federations/test_privacy.py",
    "tests/cluster/federations/test_sites.py",
    "tests/cluster/federations/test_lost_volume.py",
    "tests/cluster/federations/test_upgrade.py",
    "tests/cluster/federations/test_submit.py",
)
"""Files and folders with long tests. Each stays together, because its tests may share expensive fixtures."""


def long_first[Test](tests: Sequence[Test], name_of: Callable[[Test], str], workers: int) -> list[Test]:
    """With `--dist worksteal`, each worker gets one contiguous share of the list, and idle workers take tests from the
    end of another's share. So the entries of LONG are dealt out to the beginnings of the shares."""
    entries: dict[str | None, list[Test]] = {entry: [] for entry in (*LONG, None)}
    for test in tests:
        entries[next((entry for entry in LONG if name_of(test).startswith(entry)), None)].append(test)
    short, long = iter(entries.pop(None)), [found for found in entries.values() if found]
    ordered: list[Test] = []
    end = 0
    for worker in range(workers):
        end += (len(tests) - end) // (workers - worker)
        ordered += [test for found in long[worker::workers] for test in found]
        ordered += islice(short, max(0, end - len(ordered)))
    return ordered
