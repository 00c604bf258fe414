"""Compares rules and server optimisers on sites with very different data: python -m benchmarks.experiments.drift"""

from benchmarks.experiments.clothes import Site
from benchmarks.experiments.runs import Settings, accuracy_cell, print_head, print_row, run

SITES = 10
STEPS = 50
VERSIONS = (10, 20)
COMMON: Settings = {
    "learner.parameters.examples": "20000",
    "learner.parameters.alpha": "0.1",
    "training.steps": STEPS,
    "training.learningRate": "0.1",
    "evaluation.everyRounds": 10,
}
METHODS: dict[str, Settings] = {
    "`FedAvg`": {},
    "FedProx, µ = 0.1": {"training.proximalMu": "0.1"},
    "`Scaffold`": {"aggregation.rule": "Scaffold"},
    "server optimiser `Momentum`": {"aggregation.serverOptimizer.type": "Momentum"},
    "server optimiser `Adam`": {"aggregation.serverOptimizer.type": "Adam"},
}


def main() -> None:
    print_head(["method", *(f"after {version} rounds" for version in VERSIONS)])
    for name, settings in METHODS.items():
        runs = run(Site, SITES, max(VERSIONS), {**COMMON, **settings})
        print_row([name, *(accuracy_cell(runs, version) for version in VERSIONS)])
    runs = run(Site, 1, max(VERSIONS), {**COMMON, "training.steps": SITES * STEPS})
    print_row(["all data and steps at one site", *(accuracy_cell(runs, version) for version in VERSIONS)])


if __name__ == "__main__":
    main()
