"""Reads the weights that a controller has committed."""

import numpy as np


def weights(value: float) -> dict[str, np.ndarray]:
    return {"w": np.full((3, 4), value, np.float32), "steps": np.array(0), "none": np.zeros((0, 2))}
