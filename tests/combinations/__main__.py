"""Runs combinations of features and checks them against the oracle. The folder of a row that fails is kept.

python -m tests.combinations 1                       all rows of seed 1
python -m tests.combinations 1 7 20-29               some of them
python -m tests.combinations rule=FedRec,tied=yes    one combination; other factors have their first value

Which learners contribute to a version can depend on timing. The oracles therefore read the contributors from the
history and check them. They then compute each version from the stored previous one, and require the same result up to
the rounding of that one step.

The oracle checks participation, every version, the published file, all metrics, that masked uploads show nothing of the
model, ε, the sites' ledgers, and the learners' state after an interruption. The product must refuse the pairs of values
that `factors.py` lists as conflicts.

To add a factor, add its values to `FACTORS`, with the fields of the spec that they set, and its refused pairs to
`_CONFLICTS`. If it changes results, add its formula to the oracle. If a value is not a field of the spec, `learner.py`
or `run.py` reads it from `plan.row`.
"""

import os
import shutil
import sys
import tempfile
import time
from pathlib import Path

from tests.combinations.covering import covering_rows
from tests.combinations.factors import Row, describe, parse
from tests.combinations.oracle import Record, check
from tests.combinations.plan import Plan
from tests.combinations.run import run


def main(arguments: list[str]) -> int:
    try:
        rows = _chosen(arguments)
    except ValueError as error:
        print(f"{error}\n\n{__doc__}", file=sys.stderr)
        return 2
    failed = [str(number) for number, row in rows.items() if not _holds(number, row)]
    print(f"\n{len(rows) - len(failed)} of {len(rows)} rows hold; failed: {' '.join(failed) or 'none'}")
    return 1 if failed else 0


def _chosen(arguments: list[str]) -> dict[int, Row]:
    if not arguments:
        raise ValueError("give a seed or a combination")
    if not arguments[0].isdigit():
        return dict(enumerate(map(parse, arguments)))
    rows = dict(enumerate(covering_rows(int(arguments[0]))))
    ranges = [(int(first), int(last or first)) for first, _, last in (text.partition("-") for text in arguments[1:])]
    if any(first not in rows for first, _ in ranges):
        raise ValueError(f"this seed has the rows 0-{len(rows) - 1}")
    return {n: row for n, row in rows.items() if not ranges or any(first <= n <= last for first, last in ranges)}


def _holds(number: int, row: Row) -> bool:
    plan, folder, began = Plan(row), Path(tempfile.mkdtemp(prefix="metisfl-combination-")), time.monotonic()
    print(f"row {number}: {describe(row)}", flush=True)
    # As under pytest, sites keep the record of their data apart from other rows and from the user's own.
    os.environ["XDG_STATE_HOME"] = str(folder / "state-home")
    try:
        run(plan, folder)
        check(Record(plan, folder))
    except AssertionError as error:
        print(f"  FAILED: {error}\n  see {folder}", flush=True)
        return False
    shutil.rmtree(folder)
    print(f"  holds, {time.monotonic() - began:.1f} s", flush=True)
    return True


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
