"""Writes the tables in data/: an invented trial at three hospitals. No row describes a real person."""

from pathlib import Path

import numpy as np
import pandas as pd

HOSPITALS = {"a": (600, 58, 1.0), "b": (400, 66, 1.4), "c": (300, 62, 0.8)}
"""The number of patients, their mean age, and the factor of the hospital's baseline hazard."""


def patients(count: int, mean_age: float, baseline: float, random: np.random.Generator) -> pd.DataFrame:
    """Treatment has an odds ratio of 0.55 for relapse, and a hazard ratio of 0.67."""
    treated = random.integers(2, size=count)
    stage = random.choice(3, count, p=[0.4, 0.35, 0.25])
    age = random.normal(mean_age, 9, count).round().clip(18, 99)
    marker = random.lognormal(1, 0.5, count).round(1)
    odds = np.exp(-0.8 - 0.6 * treated + 0.03 * (age - 60) + 0.5 * stage + 0.9 * (marker > 4))
    death = random.exponential(1500 / baseline / np.exp(-0.4 * treated + 0.02 * (age - 60) + 0.4 * stage))
    days = np.ceil(np.minimum(death, random.uniform(400, 1825, count)))
    return pd.DataFrame(
        {
            "arm": np.array(["control", "treated"])[treated],
            "age": age.astype(int),
            "stage": np.array(["I", "II", "III"])[stage],
            "marker": marker,
            "relapse": (random.random(count) < odds / (1 + odds)).astype(int),
            "admissions": random.poisson(days / 500 * np.exp(-0.3 * treated)),
            "days": days.astype(int),
            "died": (death <= days).astype(int),
        }
    )


if __name__ == "__main__":
    generator = np.random.default_rng(0)
    for name, hospital in HOSPITALS.items():
        patients(*hospital, generator).to_csv(Path(__file__).parent / "data" / f"hospital-{name}.csv", index=False)
