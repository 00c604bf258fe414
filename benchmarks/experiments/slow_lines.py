"""Measures what codecs and overlap cost in accuracy: python -m benchmarks.experiments.slow_lines"""

from benchmarks.experiments.clothes import Site
from benchmarks.experiments.runs import Settings, accuracy_cell, print_head, print_row, run

SITES = 4
VERSIONS = (10, 30)
# The steps are small, so that a codec that loses small changes falls behind.
COMMON: Settings = {"training.steps": 30, "training.learningRate": "0.05", "evaluation.everyRounds": 10}
INT4: Settings = {"transport.codec": "Int4"}
TRANSPORTS: dict[str, Settings] = {
    "`Float32`": {},
    "`BFloat16`": {"transport.codec": "BFloat16"},
    "`Int8`": {"transport.codec": "Int8"},
    "`Int4`": INT4,
    "`Int4` with masks": {**INT4, "privacy.secureAggregation.type": "Masks"},
    "`Int4` with overlap": {**INT4, "protocol.synchronous.overlap": True},
    "`TopK`, fraction 0.1": {"transport.codec": "TopK", "transport.topK.fraction": "0.1"},
    "`TopK`, fraction 0.01": {"transport.codec": "TopK", "transport.topK.fraction": "0.01"},
}


def main() -> None:
    print_head(["transport", *(f"after {version} rounds" for version in VERSIONS)])
    for name, settings in TRANSPORTS.items():
        runs = run(Site, SITES, max(VERSIONS), {**COMMON, **settings})
        print_row([name, *(accuracy_cell(runs, version) for version in VERSIONS)])


if __name__ == "__main__":
    main()
