"""Writes volumes of different sizes to data/train and data/new. Each has a bright ball, and most have a dark one."""

from pathlib import Path

import nibabel
import numpy as np

random = np.random.default_rng(0)
for number in range(48):
    shape = random.integers(28, 42, 3)
    positions = np.moveaxis(np.indices(shape), 0, -1)
    labels = np.zeros(shape, np.uint8)
    for label in (1, 2) if number % 4 else (1,):
        centre = random.uniform(8, shape - 8)
        labels[np.linalg.norm(positions - centre, axis=-1) < random.uniform(5, 8)] = label
    image = random.normal(np.array([300, 500, 100])[labels], 60).astype(np.int16)

    # Scanners differ in their origin, and in the directions of their axes.
    affine = np.diag([(-1.0) ** number, 1.0, 1.5, 1.0])
    affine[:3, 3] = random.integers(-50, 50, 3)
    for kind, volume in {"images": image, "labels": labels}.items():
        folder = Path(__file__).parent / "data" / ("train" if number < 45 else "new") / kind
        folder.mkdir(parents=True, exist_ok=True)
        nibabel.save(nibabel.Nifti1Image(volume, affine), folder / f"case_{number:02}.nii.gz")
