"""Only the training of the rounds, in one process."""

import time

from benchmarks.experiments.simulators import work
from benchmarks.experiments.simulators.sizes import report
from benchmarks.experiments.simulators.work import SIZES

if __name__ == "__main__":
    model = work.model()
    ends = []
    for _ in range(SIZES.rounds):
        for client in range(SIZES.per_round):
            work.train(model, client)
        ends.append(time.time())
    report(ends)
