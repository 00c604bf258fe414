"""What Int4 and overlap cost in accuracy: `python -m benchmarks.experiments.slow_lines`

Three seeds each; what was run before is not run again. It needs Debian's package dataset-fashion-mnist and the
extra `transformers`, and downloads a model.
"""

from __future__ import annotations

import json
import tempfile
from dataclasses import dataclass
from pathlib import Path

import matplotlib as mpl
import numpy as np
from matplotlib.figure import Figure

from benchmarks.experiments.runs import ROOT, run

RESULTS = ROOT / "benchmarks/results/experiments/slow-lines.json"
PLOT = ROOT / "docs/measurements/images/slow-lines.svg"
SEEDS = ("0", "1", "2")

# The time axis is computed from these: 10 million parameters in float32, down and up at 100 Mbit/s.
TRAINING_SECONDS = 2.0
TRANSFER_SECONDS = 6.4

Curves = dict[str, list[float]]
"""For each seed, the metric of versions 1, 2, 3, …"""


@dataclass(frozen=True)
class Task:
    file: str
    metric: str
    rounds: int
    pretrained: bool = False


@dataclass(frozen=True)
class Variant:
    codec: str
    bytes_over_float32: float
    overlap: bool = False

    @property
    def round_seconds(self) -> float:
        transfers = TRANSFER_SECONDS * self.bytes_over_float32
        return max(TRAINING_SECONDS, transfers) if self.overlap else TRAINING_SECONDS + transfers


TASKS = {
    "Fashion-MNIST": Task("clothes.yaml", "accuracy", 40),
    "Pythia-14M": Task("texts.yaml", "loss", 16, pretrained=True),
}
VARIANTS = {
    "Float32": Variant("Float32", 1),
    "Int4": Variant("Int4", 0.14),
    "Int4 with overlap": Variant("Int4", 0.14, overlap=True),
}


def measure(task: Task, variant: Variant, seed: str, data: Path) -> list[float]:
    """The metric of each version of one run. Runs with overlap have half as many rounds more, to show when they reach
    the result of Float32."""
    settings = {
        "learner.parameters.seed": seed,
        "transport.codec": variant.codec,
        "protocol.synchronous.overlap": str(variant.overlap).lower(),
        "termination.maxRounds": str(task.rounds * 3 // 2 if variant.overlap else task.rounds),
    }
    if task.pretrained:
        from benchmarks.experiments.slow_lines.texts import prepare

        if not any(data.iterdir()):
            prepare(data)
        settings["learner.parameters.data"] = str(data)
    # A simulation gives the same bits sooner, unless it must load a pretrained model for each task. It refuses overlap.
    simulate = not (task.pretrained or variant.overlap)
    values = run(Path(__file__).with_name(task.file), settings, task.metric, simulate=simulate).values
    return [round(values[version], 5) for version in range(1, max(values) + 1)]


def rounds_to(target: float, curve: list[float], metric: str) -> int | None:
    for version, value in enumerate(curve, 1):
        is_reached = value <= target if metric == "loss" else value >= target
        if is_reached:
            return version
    return None


def report(name: str, found: dict[str, Curves]) -> None:
    task = TASKS[name]
    targets = {seed: curve[task.rounds - 1] for seed, curve in found["Float32"].items()}
    for variant, curves in found.items():
        ends = [curve[task.rounds - 1] for curve in curves.values()]
        rounds = [rounds_to(targets[seed], curve, task.metric) for seed, curve in curves.items()]
        print(
            f"{name}, {variant}: {task.metric} after {task.rounds} rounds {np.mean(ends):.4f} {ends}, "
            f"first round with the result of Float32 {rounds}"
        )


def plot(found: dict[str, dict[str, Curves]]) -> None:
    with mpl.rc_context({"svg.hashsalt": "metisfl", "svg.fonttype": "none", "font.size": 9}):
        figure = Figure(figsize=(8, 3.2), layout="constrained")
        for panel, (name, task) in zip(figure.subplots(1, len(TASKS)), TASKS.items(), strict=True):
            for variant, curves in found[name].items():
                values = np.array(list(curves.values()))
                seconds = np.arange(1, values.shape[1] + 1) * VARIANTS[variant].round_seconds
                panel.plot(seconds, values.mean(0), label=variant)
                panel.fill_between(seconds, values.min(0), values.max(0), alpha=0.2)
            panel.set(title=name, xlabel="seconds, computed from rounds", ylabel=f"{task.metric} on held-out examples")
            if task.metric == "accuracy":
                panel.set_ylim(0.6, 0.87)
            panel.grid(color="0.92")
            panel.legend(frameon=False)
        figure.savefig(PLOT, metadata={"Date": None})


def main() -> None:
    found = json.loads(RESULTS.read_text()) if RESULTS.exists() else {}
    with tempfile.TemporaryDirectory(prefix="metisfl-texts-") as data:
        for name, task in TASKS.items():
            for label, variant in VARIANTS.items():
                curves = found.setdefault(name, {}).setdefault(label, {})
                for seed in SEEDS:
                    if seed not in curves:
                        print(f"running {name}, {label}, seed {seed}", flush=True)
                        curves[seed] = measure(task, variant, seed, Path(data))
                        RESULTS.write_text(json.dumps(found) + "\n")
            report(name, found[name])
    plot(found)


if __name__ == "__main__":
    main()
