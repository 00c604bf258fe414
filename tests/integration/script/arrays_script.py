"""A script without a framework: `python arrays_script.py [FAULT]`. The fault occurs in round 2."""

import os
import signal
import subprocess
import sys
import time
from pathlib import Path

import numpy as np

from metisfl_learner import script

fault, rank = "".join(sys.argv[1:2]), int(os.environ.get("RANK", 0))
if fault.startswith("ranks") and "RANK" not in os.environ:
    # A launcher that, like torchrun, gives each rank a session of its own, and fails with its first rank.
    for each in "01":
        subprocess.Popen(sys.orig_argv, env=os.environ | {"RANK": each, "WORLD_SIZE": "2"}, start_new_session=True)
    sys.exit(any(os.wait()[1] for _ in range(2)))
with Path("pids").open("a") as file:
    print(os.getpid(), file=file)
assert [name for name in os.environ if name.startswith("METISFL_")] in ([], ["METISFL_EXCHANGE_DIR"])

site = 1 + script.context().partition.index
model = {"mean": np.zeros(3, np.float32)}
if fault == "frozen":
    model["base"] = np.zeros(2, np.float32)
    model["base"].flags.writeable = False
size = int(script.context().parameters.get("batch", 0)) or None
evaluate = lambda: {"first": model["mean"][0]}  # noqa: E731
options = {"batch_size": size, **({"version": "final"} if fault == "final" else {})}
for epoch in script.rounds(model, examples=10 * site, test_examples=20, evaluate=evaluate, alone=3, **options):
    model["mean"] += site
    epoch.report({"index": epoch}, steps=-(-10 * site // (size or 10)))
    if epoch.number == 2:
        if fault == "crash":
            raise RuntimeError("patient 17")
        if fault == "break":
            break
        if fault == "hang":
            signal.signal(signal.SIGTERM, lambda *_: sys.exit())
            Path("hanging").touch()
            time.sleep(600)
        if fault == "ranks-killed" and rank == 1:
            os.kill(os.getpid(), signal.SIGKILL)
        if fault == "ranks-differ":
            model["mean"] += rank
if rank == 0:
    np.save("final.npy", np.concatenate(list(model.values())))
