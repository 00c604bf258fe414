"""A learner that reads a settings file, which runs keep since 0.8.0."""

import json
from pathlib import Path

from step_learner import StepLearner

from metisfl_learner import Evaluation

SCALE = json.loads(Path(__file__).with_name("settings.json").read_text())["scale"]


class ConfiguredLearner(StepLearner):
    def evaluate(self, weights):
        return Evaluation(10, {"first": SCALE * float(weights["w"][0])})
