"""Lists how the behaviour of a later release, or of today's code, differs from that of a release since 0.7.0.

    python -m tests.integration.released.behaviour 0.9.0 0.10.0
    python -m tests.integration.released.behaviour 0.10.0

The list includes what `intended_changes.yaml` accepts. The exit status is 1 unless it is empty.
"""

import os
import sys
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.integration.released.behaviour.differences import differences_between
from tests.integration.released.behaviour.observing import example_policies, observe
from tests.integration.released.release import release_in


def main(earlier: str, later: str | None = None) -> int:
    policies = example_policies(earlier)
    seen = []
    for version in (earlier, later):
        with TemporaryDirectory() as folder:
            environment = release_in(Path(folder, "code"), version).environment if version else os.environ
            seen.append(observe(Path(folder, "jobs"), environment, policies))
    found = differences_between(*seen)
    print(*found, sep="\n")
    return int(bool(found))


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
