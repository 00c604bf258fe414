"""The recipe in an ONNX export's description has the steps of the predictor, or is left out."""

import numpy as np
import pytest
from PIL import Image, ImageOps

from metisfl_driver.prediction.image_recipe import recipe_of
from metisfl_learner.images import image_reader, read_image

MEAN, DEVIATION = [0.485, 0.456, 0.406], [0.229, 0.224, 0.225]


def reader(open_image, resize=lambda image: image.resize((24, 16), Image.Resampling.BILINEAR)):
    def load(file):
        pixels = np.asarray(resize(open_image(file))) / 255
        return ((pixels - MEAN) / DEVIATION).transpose(2, 0, 1).astype(np.float32)

    return image_reader(load)


def upright(file):
    return ImageOps.exif_transpose(Image.open(file)).convert("RGB")


@pytest.mark.parametrize(
    ("open_image", "turns", "fills"),
    [(read_image, True, True), (upright, True, False), (lambda file: Image.open(file).convert("RGB"), False, False)],
)
def test_the_recipe_says_whether_images_are_turned_and_filled(open_image, turns, fills):
    recipe = recipe_of(reader(open_image)).as_json()
    steps = recipe.pop("steps")
    assert ("turn it upright" in steps, "transparent parts on white" in steps) == (turns, fills)
    assert recipe == {
        "turnsUpright": turns,
        "fillsTransparency": fills,
        "width": 24,
        "height": 16,
        "resampling": "BILINEAR",
        "channels": "RGB",
        "mean": MEAN,
        "deviation": DEVIATION,
    }


@pytest.mark.parametrize(
    "read",
    [
        reader(read_image, lambda image: ImageOps.fit(image, (16, 16))),
        reader(lambda file: Image.composite(upright(file), Image.new("RGB", upright(file).size, "red"), mask(file))),
        lambda path: [("text", float(path.read_text()))],
    ],
    ids=["cropped", "on red", "no image"],
)
def test_there_is_no_recipe_for_other_steps(read):
    assert recipe_of(read) is None


def test_the_recipe_has_the_order_of_the_channels():
    recipe = recipe_of(reader(lambda file: Image.merge("RGB", read_image(file).split()[::-1]))).as_json()
    assert (recipe["channels"], "reverse its channels to BGR" in recipe["steps"]) == ("BGR", True)


def mask(file):
    return ImageOps.exif_transpose(Image.open(file)).convert("RGBA").getchannel("A")
