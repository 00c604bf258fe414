"""Compares the robust rules with and without attackers: python -m benchmarks.experiments.robust"""

from dataclasses import replace

from benchmarks.experiments.clothes import Site
from benchmarks.experiments.runs import Settings, accuracy_cell, print_head, print_row, run
from metisfl_learner import TrainingResult, TrainingTask
from metisfl_learner.learner import Weights

ATTACKERS = 2
SITES = 11
"""The smallest number of sites with which Bulyan withstands two attackers."""

ROUNDS = 10
COMMON: Settings = {
    "learner.parameters.examples": "20000",
    "training.steps": 30,
    "training.learningRate": "0.2",
    "evaluation.everyRounds": ROUNDS,
}
RULES: dict[str, Settings] = {
    "FedAvg": {},
    "Median": {},
    "TrimmedMean": {"aggregation.trimmedMean.fraction": "0.18"},
    "Krum": {"aggregation.krum.byzantine": ATTACKERS},
    "MultiKrum": {"aggregation.multiKrum.byzantine": ATTACKERS},
    "Bulyan": {"aggregation.bulyan.byzantine": ATTACKERS},
    "GeometricMedian": {"aggregation.weighting": "Participants"},
    "CenteredClip": {},
}


class AttackedSite(Site):
    """The first sites reverse their updates, and multiply them by ten."""

    def train(self, weights: Weights, task: TrainingTask) -> TrainingResult:
        result = super().train(weights, task)
        if self.context.partition.index >= ATTACKERS:
            return result
        forged = {name: weights[name] - 10 * (trained - weights[name]) for name, trained in result.weights.items()}
        return replace(result, weights=forged)


def main() -> None:
    print_head(["rule", "no attack", "two attackers"])
    for rule, of_rule in RULES.items():
        settings = {**COMMON, **of_rule, "aggregation.rule": rule}
        columns = [run(learner, SITES, ROUNDS, settings, seeds=[1]) for learner in (Site, AttackedSite)]
        print_row([f"`{rule}`", *(accuracy_cell(runs, ROUNDS) for runs in columns)])


if __name__ == "__main__":
    main()
