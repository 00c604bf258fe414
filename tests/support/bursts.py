"""Generated photographs that come in bursts."""

import numpy as np
from PIL import Image


def add_burst(folder, scene, shots=4):
    """Write views of one random scene that differ in position, brightness, size and format, as `SCENE_SHOT`."""
    folder.mkdir(parents=True, exist_ok=True)
    pixels = np.random.default_rng(scene).integers(0, 200, (12, 12, 3), np.uint8)
    for shot in range(shots):
        shift, size = shot % 4, 64 + 8 * shot
        view = Image.fromarray(pixels + shot).resize((200, 200)).crop((shift, 0, 196 + shift, 196))
        view.resize((size, size)).save(folder / f"{scene}_{shot}.{'png' if shot % 2 else 'jpg'}")
