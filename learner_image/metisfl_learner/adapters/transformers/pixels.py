"""Finds out from a network's image processor how a project must prepare its images.

A project repeats these steps with Pillow and NumPy. Its pixels then stay the same when Transformers changes, and at
sites with and without torchvision. It resizes the whole image where a processor would crop, so that a finding at the
edge stays visible.
"""

from dataclasses import dataclass
from typing import Any

import numpy as np
from numpy.typing import NDArray
from PIL import Image

_PROBE_SIZE = 300
_TOLERANCE = 1e-4


@dataclass(frozen=True)
class Pixels:
    """The steps from an image in RGB to a network's input: `(pixels[..., channels] / 255 - mean) / std`."""

    size: int
    """The height and width in pixels of the images on which the network was pretrained."""
    resampling: str
    """The name of Pillow's filter."""
    channels: list[int]
    mean: list[float]
    std: list[float]
    is_assumed: bool = False


def assumed_pixels(config: Any) -> Pixels:
    """Return the usual steps of ImageNet, for a network that was saved without its processor."""
    size = getattr(getattr(config, "vision_config", config), "image_size", None) or 224
    size = size if isinstance(size, int) else min(size)
    return Pixels(size, "BICUBIC", [0, 1, 2], [0.485, 0.456, 0.406], [0.229, 0.224, 0.225], is_assumed=True)


def pixels_of(processor: Any) -> Pixels:
    """Return the steps that give the same values as an image processor. Raises ValueError if there are none."""

    def processed(image: Image.Image, **options: bool) -> NDArray[np.float64]:
        outputs = processor(image, return_tensors="pt", **options)
        if list(outputs) != ["pixel_values"] or outputs["pixel_values"].ndim != 4:
            raise ValueError(f"its image processor yields {', '.join(outputs)} in place of one image")
        return np.asarray(outputs["pixel_values"][0].permute(1, 2, 0).numpy(), np.float64)

    black, white, ascending = (
        processed(Image.new("RGB", (_PROBE_SIZE, _PROBE_SIZE), colour)) for colour in ("black", "white", (0, 100, 200))
    )
    size = min(black.shape[:2])
    centre = (size // 2, size // 2)
    std = 1 / (white[centre] - black[centre])
    mean = 0 - black[centre] * std
    channels = (ascending[centre] * std + mean).argsort().argsort()

    noise = np.random.default_rng(0).integers(256, size=(size, size, 3), dtype=np.uint8)
    theirs = processed(Image.fromarray(noise), do_resize=False, do_center_crop=False)
    if theirs.shape != noise.shape or not np.allclose(theirs * std + mean, noise[..., channels] / 255, 0, _TOLERANCE):
        raise ValueError("its image processor does more than resize an image and scale its channels")
    resampling = Image.Resampling(int(getattr(processor, "resample", Image.Resampling.BICUBIC)))
    return Pixels(size, resampling.name, channels.tolist(), mean.round(6).tolist(), std.round(6).tolist())
