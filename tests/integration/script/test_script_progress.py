"""A script's progress reaches its learner while the script works."""

import sys
from concurrent.futures import ThreadPoolExecutor

from tests.integration.script.started_scripts import ZEROS, task
from tests.support.waiting import eventually

SCRIPT = """
import os, time
import numpy as np
from metisfl_learner import script

def work(name):
    script.report(0.5)
    while not os.path.exists(name):
        time.sleep(0.01)
    return {"loss": 1}

model = {"mean": np.zeros(3, np.float32)}
for epoch in script.rounds(model, examples=10, test_examples=5, evaluate=lambda: work("evaluated")):
    model["mean"] += 1
    if epoch == 1:
        work("trained")
"""


def test_a_script_reports_its_evaluation_and_its_epochs(start, tmp_path):
    learner, training = start(sys.executable, "-c", SCRIPT), task(1, epochs=2)

    def check(method, file, expected):
        result = pool.submit(method, ZEROS, training)
        try:
            eventually(lambda: training.progress.fraction == expected, "the progress has arrived")
        finally:
            (tmp_path / file).touch()
        return result.result()

    with ThreadPoolExecutor() as pool, learner.context.reporter.to(training.progress, hides_fraction=False):
        assert check(learner.evaluate_before_training, "evaluated", 0.5).metrics == {"loss": 1}
        assert check(learner.train, "trained", 0.75).weights["mean"][0] == 2
