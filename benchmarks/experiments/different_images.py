"""Trains the image projects at sites that differ: python -m benchmarks.experiments.different_images FOLDER

FOLDER has the folders `train` and `test`, each with one subfolder of photographs for each class. The seed divides the
photographs among three sites, and is also that of the training.
"""

import argparse
from collections.abc import Sequence
from pathlib import Path
from statistics import mean
from tempfile import TemporaryDirectory

import numpy as np
from PIL import Image

import metisfl
from benchmarks.experiments.projects import create_project, train_project

_SITES = 3
_OWN_SHARE = 0.9
"""The share of a class's photographs that one site has, if the sites have different classes."""

_COLOUR_FACTORS = ((1.0, 1.0, 1.0), (0.65, 0.55, 0.4), (1.1, 1.3, 1.6))
"""The factors of red, green and blue at each site, if their cameras differ: neutral, dark and warm, bright and cold."""

DIVISIONS = ("one folder", "classes", "cameras", "cameras, one folder")


def copy_divided(source: Path, target: Path, division: str, seed: int, *, together: bool) -> list[Path]:
    """Copy the photographs to a folder for each site, or to a single one, and return these folders."""
    random = np.random.default_rng(seed)
    folders = [target / ("all" if together else f"site{site}") for site in range(_SITES)]
    for number, of_class in enumerate(sorted(source.iterdir())):
        for file in sorted(of_class.iterdir()):
            site = int(random.integers(_SITES))
            if division == "classes":
                site = (number + (0 if random.random() < _OWN_SHARE else 1 + site % 2)) % _SITES
            pixels = np.array(Image.open(file).convert("RGB"))
            if division.startswith("cameras"):
                pixels = np.clip(pixels * _COLOUR_FACTORS[site], 0, 255).astype(np.uint8)
            (folders[site] / of_class.name).mkdir(parents=True, exist_ok=True)
            Image.fromarray(pixels).save(folders[site] / of_class.name / f"{file.stem}.jpg", quality=95)
    return sorted(set(folders))


def accuracy(photographs: Path, division: str, seed: int, options: Sequence[str], settings: Sequence[str]) -> float:
    """Return the test accuracy of a new project. `options` are for `metisfl new`, and `settings` for `--set`."""
    with TemporaryDirectory(prefix="metisfl-experiment-") as name:
        folder = Path(name)
        together = division.endswith("one folder")
        sites = copy_divided(photographs / "train", folder / "train", division, seed, together=together)
        [test] = copy_divided(photographs / "test", folder / "test", division, seed, together=True)
        create_project(folder, *(f"--data={site}" for site in sites), *options)
        trained = train_project(folder, f"training.seed={seed}", *settings)
        return metisfl.evaluate(trained, test).metrics["accuracy"]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("photographs", type=Path)
    parser.add_argument("--pretrained", help="the network to fine-tune; by default, the small one is trained")
    parser.add_argument("--seeds", type=int, default=3)
    parser.add_argument("--set", action="append", default=[], help="a setting of the Federation, as for `metisfl run`")
    given = parser.parse_args()
    options = [f"--pretrained={given.pretrained}"] if given.pretrained else []
    for division in DIVISIONS:
        seeds = range(1, given.seeds + 1)
        percent = [100 * accuracy(given.photographs, division, seed, options, given.set) for seed in seeds]
        print(f"| {division} | {mean(percent):.1f} ({min(percent):.1f}–{max(percent):.1f}) |", flush=True)


if __name__ == "__main__":
    main()
