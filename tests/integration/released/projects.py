"""The data of the stored projects, and the commands that train them and predict with them."""

from pathlib import Path

import numpy as np
import pandas as pd
from PIL import Image

from tests.integration.released.machine import Machine

PROJECTS = {
    "classification": ("rows.csv", "--target", "outcome"),
    "regression": ("rows.csv", "--target", "pressure"),
    "images": ("images",),
    "forecast": ("visits.csv", "--target", "pressure", "--time", "day", "--person", "patient"),
    "text": ("notes.csv", "--target", "outcome", "--text", "note", "--no-person"),
}
"""The value of `--data`, and the other options of `metisfl new`. The last two exist since 0.10.0."""

PROJECT_ROUNDS = 3


def run_project(machine: Machine, rounds: int, *options: str) -> None:
    machine.metisfl("run", ".", "--no-progress", "--set", f"termination.maxRounds={rounds}", *options)


def predict(machine: Machine, run: str) -> str:
    """What the project's predict.py prints for the project's own data."""
    data = PROJECTS[machine.folder.name][0]
    return machine.script("predict.py", f"{run}/model.safetensors", data)


def write_rows(file: Path, rows: int = 600, seed: int = 0) -> None:
    random = np.random.default_rng(seed)
    age = random.integers(30, 80, rows)
    ward = random.choice(["east", "north", "west"], len(age))
    pressure = 70 + age + 15 * (ward == "north") + random.normal(0, 4, len(age))
    outcome = np.where(pressure + random.normal(0, 4, len(age)) > 130, "ill", "well")
    table = pd.DataFrame({"age": age, "ward": ward, "pressure": pressure.round(1), "outcome": outcome})
    table.to_csv(file, index=False)


def write_visits(file: Path) -> None:
    """Write the rows with a date, and a patient who has four of them."""
    write_rows(file)
    table = pd.read_csv(file)
    table["day"] = pd.date_range("2024-01-01", periods=len(table))
    table["patient"] = [f"p{row % 150}" for row in table.index]
    table.to_csv(file, index=False)


def write_notes(file: Path) -> None:
    random = np.random.default_rng(0)
    words = {"ill": ["fever", "cough", "pain", "tired"], "well": ["rested", "walks", "eats", "tired"]}
    outcomes = random.choice(list(words), 300)
    notes = [
        f"The patient in bed {bed} says: {' '.join(random.choice(words[each], 4))}" for bed, each in enumerate(outcomes)
    ]
    pd.DataFrame({"note": notes, "outcome": outcomes}).to_csv(file, index=False)


def write_images(folder: Path) -> None:
    random = np.random.default_rng(0)
    for channel, colour in enumerate(("red", "green")):
        (folder / colour).mkdir(parents=True)
        for number in range(60):
            pixels = random.integers(0, 160, (4, 4, 3), np.uint8)
            pixels[..., channel] += 90
            Image.fromarray(pixels).save(folder / colour / f"{number}.png")
