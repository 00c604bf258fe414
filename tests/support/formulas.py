"""The documented formulas of codecs, aggregation rules and server optimisers, in NumPy, for the oracles of whole runs.

Sources: docs/training/slow-lines.md, docs/training/aggregation.md, and `spec.aggregation` and `spec.protocol` in
docs/reference/api.md. Nothing of the product is imported. A model is one float64 vector of all trainable values, and
`spec` is that of a Federation, as in its file.
"""

import math
import sqlite3
from collections.abc import Collection, Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import ml_dtypes
import numpy as np

from tests.support import rule_oracles as robust


def rounded(values: np.ndarray, dtype: Any) -> np.ndarray:
    return values.astype(dtype).astype(np.float64)


def encoded(values: np.ndarray, codec: str, dtype: Any = np.float32) -> np.ndarray:
    """Values of a tensor after encoding and decoding. TopK changes only uploads: see `top_k`. Int4 is only
    for differences: see `held_models`."""
    if codec in ("Int8", "Int4"):
        blocks = np.pad(values.astype(np.float32), (0, -values.size % 64)).reshape(-1, 64)
        scales = np.abs(blocks).max(axis=1, keepdims=True) / np.float32(127 if codec == "Int8" else 7)
        codes = np.rint(blocks / np.where(scales > 0, scales, 1))
        return (codes * scales).reshape(-1)[: values.size].astype(np.float64)
    if codec in ("BFloat16", "Float16") and np.dtype(dtype).itemsize > 2:
        return rounded(values.astype(np.float32), ml_dtypes.bfloat16 if codec == "BFloat16" else np.float16)
    return rounded(values, dtype)


def held_models(versions: Mapping[int, np.ndarray], dtype: Any, starts: Collection[int]) -> dict[int, np.ndarray]:
    """What learners hold of consecutive versions with Int4. `starts`: versions at which a controller has resumed."""
    arithmetic = np.float64 if np.dtype(dtype) == np.float64 else np.float32
    held: dict[int, np.ndarray] = {}
    for version, model in versions.items():
        if version in starts or not held:
            held[version] = model.astype(np.float64)
            continue
        before = held[version - 1].astype(arithmetic)
        held[version] = rounded(before + encoded(model.astype(arithmetic) - before, "Int4").astype(arithmetic), dtype)
    return held


def top_k(values: np.ndarray, fraction: float) -> np.ndarray:
    """The values with the largest magnitudes, and zero for the others."""
    kept = np.argsort(-np.abs(values), kind="stable")[: round(fraction * values.size)]
    sent = np.zeros_like(values)
    sent[kept] = values[kept]
    return sent


def clipped(change: np.ndarray, spec: Mapping[str, Any]) -> np.ndarray:
    limit, norm = float(spec["aggregation"].get("clipNorm", "inf")), np.linalg.norm(change)
    return change * (limit / norm) if norm > limit else change


@dataclass(frozen=True)
class Update:
    """A learner has added `change` to the model `base`, which is `staleness` versions old."""

    learner: str
    base: np.ndarray
    change: np.ndarray
    examples: int
    batches: int
    staleness: int = 0
    scale: float | None = None
    """With balanced steps: the step size times the buffer's size. It depends on when learners connect, so it is taken
    from `recorded_scales`."""


def recorded_scales(history: Path) -> dict[str, float]:
    """The scale of each asynchronous update in a run's history, by the id of its task."""
    with closing(sqlite3.connect(history)) as database:
        return dict(database.execute("SELECT task, scale FROM task_weights"))


@dataclass
class Aggregation:
    """Computes one version after the other. Parameters that it does not read from `spec` have their defaults."""

    spec: Mapping[str, Any]
    last_models: dict[str, tuple[np.ndarray, float]] = field(default_factory=dict)
    """FedRec: the last model and weight of each learner."""
    _m: np.ndarray | float = 0.0
    _v: np.ndarray | None = None
    _rounds: int = 0

    def next_model(self, x: np.ndarray, updates: Sequence[Update]) -> np.ndarray:
        """`x`: the newest version, as it is stored."""
        return x + self._server_step(self._combined(x, sorted(updates, key=lambda update: update.learner)))

    def weight(self, update: Update) -> float:
        weights = {"TrainingExamples": update.examples, "CompletedBatches": update.batches, "Participants": 1}
        return weights[self.spec["aggregation"].get("weighting", "TrainingExamples")]

    @property
    def _asynchronous(self) -> Mapping[str, Any]:
        return self.spec["protocol"].get("asynchronous", {})

    @property
    def _is_balanced(self) -> bool:
        keeps_models = self.spec["aggregation"].get("rule") == "FedRec"
        return (
            self.spec["protocol"]["type"] == "Asynchronous" and not keeps_models and "mixing" not in self._asynchronous
        )

    def _difference(self, x: np.ndarray, update: Update) -> np.ndarray:
        """The update relative to x, clipped, and scaled by its staleness."""
        sends_change = self._is_balanced or self._asynchronous.get("bufferSize", 1) > 1
        difference = clipped(update.change if sends_change else update.change + (update.base - x), self.spec)
        if "mixing" not in self._asynchronous:
            return difference
        return float(self._asynchronous["mixing"]) * (1 + update.staleness) ** -0.5 * difference

    def _combined(self, x: np.ndarray, updates: Sequence[Update]) -> np.ndarray:
        u = np.array([self._difference(x, update) for update in updates])
        p = np.array([self.weight(update) for update in updates], np.float64)
        if self._is_balanced:
            scales = np.array([update.scale for update in updates], np.float64)
            assert ((scales > 0) & (scales <= len(updates))).all(), f"the step sizes are {scales / len(updates)}"
            u *= scales[:, None] / max(1, scales.mean())
            p = np.ones(len(updates))
        match rule := self.spec["aggregation"].get("rule", "FedAvg"):
            case "FedAvg" | "FedStride" | "Scaffold":
                return np.average(u, axis=0, weights=p)
            case "FedNova":
                steps = np.array([update.batches for update in updates])
                return np.average(steps, weights=p) * np.average(u / steps[:, None], axis=0, weights=p)
            case "FedRec":
                self.last_models |= {update.learner: (x + u[k], p[k]) for k, update in enumerate(updates)}
                models, weights = zip(*self.last_models.values(), strict=True)
                return np.average(models, axis=0, weights=weights) - x
            case "Custom":  # tests/combinations/custom.py
                self._rounds += 1
                p *= [update.batches + update.examples for update in updates]
                self._m = self._m / self._rounds + np.average(u, axis=0, weights=p)
                return self._m
        return ROBUST_RULES[rule](u, p)

    def _server_step(self, delta: np.ndarray) -> np.ndarray:
        settings = self.spec["aggregation"].get("serverOptimizer", {"type": "None"})
        if settings["type"] == "None":
            return delta
        if settings["type"] == "Momentum":
            beta = float(settings.get("momentum", 0.9))
            self._m = beta * self._m + delta
            step = beta * self._m + delta if settings.get("nesterov") else self._m
            return float(settings.get("learningRate", 1)) * step
        tau, beta2 = float(settings.get("tau", 0.001)), float(settings.get("beta2", 0.99))
        v = tau**2 if self._v is None else self._v
        self._m = 0.9 * self._m + 0.1 * delta
        self._v = {
            "Adagrad": v + delta**2,
            "Adam": beta2 * v + (1 - beta2) * delta**2,
            "Yogi": v - (1 - beta2) * delta**2 * np.sign(v - delta**2),
        }[settings["type"]]
        return float(settings.get("learningRate", 0.1)) * self._m / (np.sqrt(self._v) + tau)


ROBUST_RULES = {
    "Median": lambda u, p: np.median(u, axis=0),
    "TrimmedMean": lambda u, p: robust.trimmed_mean(u, min(math.ceil(len(u) / 5), (len(u) - 1) // 2)),
    "Krum": lambda u, p: u[robust.krum_order(u, byzantine=1)[0]],
    "MultiKrum": lambda u, p: u[robust.krum_order(u, byzantine=1)[:-1]].mean(axis=0),
    "Bulyan": lambda u, p: robust.bulyan(u, byzantine=1),
    "GeometricMedian": lambda u, p: robust.geometric_median(u, p, iterations=32, smoothing=1e-6),
    "CenteredClip": lambda u, p: robust.centered_clip(u, radius=None, iterations=10),
}
