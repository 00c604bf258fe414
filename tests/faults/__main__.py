"""`python -m tests.faults 17`: plays these seeds; with `0-199`, those of a range. Prints a table of what was tried.

What a failed scenario has left stays in a folder that is named.

Seeds from 200 on also determine a selection policy, and whether one learner is an aggregator. In that case, faults also
affect the aggregator's group. `test_masks.py` causes each kind of fault at each step of a round with masks and with
CKKS. Seeds from 300 on are swarms, with a fault at the moment when a learner is asked to merge or has merged.

A seed determines a federation and up to three faults: a process is killed or stopped, a connection is cut or stalls, or
the controller's disk fails. Versions must have no gaps and never change. No update may count twice, and no accepted
update may be missing.
"""

import asyncio
import shutil
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

from tests.faults.run import play
from tests.faults.scenario import PROTOCOLS, Kind, scenario


def main() -> int:
    scenarios: Counter[tuple[str, str]] = Counter()
    versions: Counter[str] = Counter()
    failed = []
    for seed in _seeds(sys.argv[1:]):
        one, folder, began = scenario(seed), Path(tempfile.mkdtemp(prefix="metisfl-faults-")), time.monotonic()
        print(one, flush=True)
        try:
            made = asyncio.run(play(one, folder))
        except AssertionError as error:
            failed.append(seed)
            print(f"  FAILED: {error}\n  see {folder}", flush=True)
            continue
        shutil.rmtree(folder)
        print(f"  {made} versions are right, {time.monotonic() - began:.1f} s", flush=True)
        versions[one.protocol] += made
        scenarios.update((kind, one.protocol) for kind in {fault.kind for fault in one.faults})
    print("\n| fault |", " | ".join(PROTOCOLS), "|\n|---|" + "---|" * len(PROTOCOLS))
    for kind in Kind:
        print(f"| {kind} |", " | ".join(str(scenarios[kind, protocol]) for protocol in PROTOCOLS), "|")
    print("| versions recomputed |", " | ".join(str(versions[protocol]) for protocol in PROTOCOLS), "|")
    print(f"\nfailed: {' '.join(map(str, failed)) or 'none'}")
    return 1 if failed else 0


def _seeds(arguments: list[str]) -> Iterator[int]:
    for argument in arguments:
        first, _, last = argument.partition("-")
        yield from range(int(first), int(last or first) + 1)


if __name__ == "__main__":
    sys.exit(main())
