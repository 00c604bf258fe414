"""Writes invented data for each site, and the same examples pooled: python data.py KIND EXAMPLES FOLDER"""

import sys
from pathlib import Path

import numpy as np
import pandas as pd
from PIL import Image

SITES = 3


def write(kind: str, examples: int, folder: Path) -> None:
    """Create `folder` with the files or folders site0, site1, site2 and pooled."""
    folder.mkdir(parents=True)
    names = [*(f"site{number}" for number in range(SITES)), "pooled"]
    *sites, pooled = (folder / (name if kind == "images" else f"{name}.csv") for name in names)
    random = np.random.default_rng(0)
    if kind == "images":
        _write_images(examples, sites, pooled, random)
        return
    rows = _table(examples, random) if kind == "tables" else _texts(examples, random)
    rows.to_csv(pooled, index=False)
    for number, site in enumerate(sites):
        rows[number::SITES].to_csv(site, index=False)


def _table(size: int, random: np.random.Generator) -> pd.DataFrame:
    """Return an identifier, 16 numbers of which four have gaps, two categories and a label."""
    rows = pd.DataFrame(random.normal(size=(size, 16)).round(3)).add_prefix("x")
    labels = np.where(rows.x0 + rows.x1 * rows.x2 + random.normal(size=size) > 0, "yes", "no")
    for name in rows.columns[-4:]:
        rows[name] = rows[name].mask(random.random(size) < 0.1)
    rows.insert(0, "id", np.arange(size) + 1)
    return rows.assign(
        sex=random.choice(["female", "male"], size), stage=random.choice(["I", "II", "III", "IV"], size), label=labels
    )


def _texts(size: int, random: np.random.Generator) -> pd.DataFrame:
    """Return texts of 40 words from Zipf's distribution. A tenth of the words depend on the label."""
    words = np.array(["".join(letters) for letters in random.choice(list("abcdefghiklmnoprstu"), (20_000, 6))])
    labels = random.integers(2, size=size)
    ranks = random.zipf(1.2, (size, 40))
    ranks[:, :4] += 100 * labels[:, None]
    return pd.DataFrame(
        {"text": list(map(" ".join, words[ranks % len(words)])), "label": np.where(labels, "yes", "no")}
    )


def _write_images(size: int, sites: list[Path], pooled: Path, random: np.random.Generator) -> None:
    """Write JPEG files of 128 by 128 pixels. The class is the colour that is strongest."""
    for number in range(size):
        colour = random.integers(3)
        pixels = random.integers(200, size=(8, 8, 3), dtype=np.uint8)
        pixels[..., colour] += 50
        name = Path(("red", "green", "blue")[colour], f"{number}.jpg")
        files = [folder / name for folder in (pooled, sites[number % SITES])]
        for file in files:
            file.parent.mkdir(parents=True, exist_ok=True)
        Image.fromarray(pixels).resize((128, 128), Image.Resampling.BICUBIC).save(files[0])
        files[1].write_bytes(files[0].read_bytes())


if __name__ == "__main__":
    write(sys.argv[1], int(sys.argv[2]), Path(sys.argv[3]))
