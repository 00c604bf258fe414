"""States how a predictor prepares an image, for programs that serve its ONNX export.

A predictor's `read` is the user's code, so its settings are taken from what it returns: the size from the shape, and
the mean and the deviation from a black and a white image. A recipe is only stated if following it gives the same input
as `read` for each kind of image that it mentions.
"""

from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from itertools import product
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING, Any

import numpy as np
from numpy.typing import NDArray

if TYPE_CHECKING:
    from PIL.Image import Image

_METHODS = ("BICUBIC", "BILINEAR", "LANCZOS", "NEAREST", "BOX", "HAMMING")
_ORIENTATION_TAG = 274
_TURNED_RIGHT = 6
_TOLERANCE = 1e-4
"""The allowed difference between two inputs, in units of a pixel's whole range."""


@dataclass(frozen=True)
class ImageRecipe:
    """The steps from an image file to the input of a model."""

    turns_upright: bool
    fills_transparency: bool
    width: int
    height: int
    method: str
    channels: str
    mean: list[float]
    deviation: list[float]

    def as_json(self) -> dict[str, Any]:
        steps = ["turn it upright by its EXIF orientation" if self.turns_upright else "ignore its EXIF orientation"]
        if self.fills_transparency:
            steps.append("put its transparent parts on white (on black, if the whole image would then be white)")
        else:
            steps.append("drop its alpha channel")
        steps += [
            f"resize it in RGB to a width of {self.width} and a height of {self.height} with Pillow's {self.method}",
            *([] if self.channels == "RGB" else ["reverse its channels to BGR"]),
            "compute (pixel / 255 - mean) / deviation",
            "and put the channels first",
        ]
        return {
            "steps": ", ".join(steps),
            "mean": self.mean,
            "deviation": self.deviation,
            "turnsUpright": self.turns_upright,
            "fillsTransparency": self.fills_transparency,
            "width": self.width,
            "height": self.height,
            "resampling": self.method,
            "channels": self.channels,
        }

    def reproduces(self, file: Path, expected: NDArray[np.float64]) -> bool:
        """Return whether the steps turn the file into the input `expected`, of shape (3, height, width)."""
        from PIL import Image, ImageOps

        with Image.open(file) as opened:
            image = ImageOps.exif_transpose(opened) if self.turns_upright else opened.copy()
        if self.fills_transparency:
            filled = _on_colour(image, "white")
            image = filled if np.asarray(filled).min() < 255 else _on_colour(image, "black")
        pixels = np.asarray(image.convert("RGB").resize((self.width, self.height), Image.Resampling[self.method]))
        pixels = pixels[..., ["RGB".index(channel) for channel in self.channels]]
        return np.allclose(expected.transpose(1, 2, 0) * self.deviation + self.mean, pixels / 255, 0, _TOLERANCE)


def recipe_of(read: Callable[[Path], Any]) -> ImageRecipe | None:
    """Return the recipe that gives the same inputs as a predictor's `read`, or None if there is none."""
    # The user's code may raise anything, for example because it does not read images.
    with suppress(Exception), TemporaryDirectory(prefix=".metisfl-") as folder:
        files = _write_probes(Path(folder))
        inputs = {name: np.asarray(next(iter(read(file)))[1], np.float64) for name, file in files.items()}
        _, height, width = inputs["black"].shape
        black, white = inputs["black"][:, 0, 0], inputs["white"][:, 0, 0]
        deviation = (1 / (white - black)).round(6).tolist()
        mean = (black / (black - white) + 0).round(6).tolist()  # The addition removes a negative zero.
        for channels, turns, fills, method in product(("RGB", "BGR"), (True, False), (True, False), _METHODS):
            recipe = ImageRecipe(turns, fills, width, height, method, channels, mean, deviation)
            if all(recipe.reproduces(files[name], inputs[name]) for name in files):
                return recipe
    return None


def _write_probes(folder: Path) -> dict[str, Path]:
    """Write an image of each kind, and return their files."""
    from PIL import Image

    noise = Image.fromarray(np.random.default_rng(0).integers(256, size=(90, 120, 4), dtype=np.uint8))
    white_drawing = Image.new("RGBA", noise.size, "white")
    white_drawing.putalpha(noise.getchannel("A"))
    images = {
        "plain": noise.convert("RGB"),
        "transparent": noise,
        "drawing": white_drawing,
        "black": Image.new("RGB", noise.size, "black"),
        "white": Image.new("RGB", noise.size, "white"),
    }
    files = {name: folder / f"{name}.png" for name in images}
    for name, image in images.items():
        image.save(files[name])

    exif = Image.Exif()
    exif[_ORIENTATION_TAG] = _TURNED_RIGHT
    files["rotated"] = folder / "rotated.jpg"
    images["plain"].resize((1200, 900)).save(files["rotated"], exif=exif)
    return files


def _on_colour(image: Image, colour: str) -> Image:
    from PIL.Image import alpha_composite, new

    return alpha_composite(new("RGBA", image.size, colour), image.convert("RGBA")).convert("RGB")
