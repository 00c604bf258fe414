"""What the process of a model gets from the program that calls it."""

import os
import subprocess
import sys
from pathlib import Path

import pytest
import torch

import metisfl
from tests.support.waiting import HANG_SECONDS
from tests.unit.prediction.stored_runs import own_run

pytestmark = pytest.mark.extended

# A file of this format has the letters DOT, and the brightness of its only pixel. Its decoder inverts that.
PLUG_IN = """
from PIL import Image, ImageFile

class Dot(ImageFile.ImageFile):
    format = "DOT"

    def _open(self):
        self._size, self._mode = (1, 1), "L"
        self.tile = [ImageFile._Tile("dot", (0, 0, 1, 1), 3, None)]

class Decoder(ImageFile.PyDecoder):
    def decode(self, buffer):
        self.set_as_raw(bytes([255 - buffer[0]]))
        return -1, 0

def register():
    Image.register_open("DOT", Dot, lambda start: start.startswith(b"DOT"))
    Image.register_decoder("dot", Decoder)
    Image.register_extension("DOT", ".heic")
"""
LEARNER = """
from PIL import Image, ImageFile
from metisfl_learner import Learner, Predictor, images

class MyLearner(Learner):
    initial_weights = train = evaluate = None

    @classmethod
    def create_predictor(cls, trained):
        limit = Image.MAX_IMAGE_PIXELS * ImageFile.LOAD_TRUNCATED_IMAGES
        return Predictor(
            lambda pixels: [limit + pixel for pixel in pixels],
            lambda path: [(file, Image.open(file).getpixel((0, 0))) for file in images.find_images(path)],
        )
"""
PROGRAM = """
import threading
import metisfl
from PIL import Image, ImageFile

register()
Image.register_open("LOCKED", threading.Lock(), lambda start: False)  # This plug-in cannot be pickled.
Image.MAX_IMAGE_PIXELS, ImageFile.LOAD_TRUNCATED_IMAGES = 3000, True
with metisfl.load("run") as model:
    print(*model.predict("photos").columns["prediction"])
"""


@pytest.mark.parametrize(
    "plug_in",
    [PLUG_IN, pytest.param("from dots import register", marks=pytest.mark.slow)],
    ids=["in-the-program", "in-a-module"],
)
def test_the_model_reads_images_as_the_program_would(plug_in):
    own_run("", {"learner.py": LEARNER})
    Path("dots.py").write_text(PLUG_IN)
    Path("photos").mkdir()
    Path("photos/a.heic").write_bytes(b"DOT\x05")
    program = plug_in + PROGRAM
    output = subprocess.check_output([sys.executable, "-c", program], text=True, timeout=HANG_SECONDS)
    assert float(output) == 3250


@pytest.fixture
def set_threads():
    before = torch.get_num_threads()
    yield torch.set_num_threads
    torch.set_num_threads(before)


def test_each_call_has_as_many_threads_of_pytorch_as_the_program(set_threads, monkeypatch):
    monkeypatch.setenv("OMP_NUM_THREADS", "2")
    monkeypatch.setattr(sys, "path", [*sys.path, "new"])  # This starts a child that has not imported PyTorch.
    own_run("__import__('torch').get_num_threads()")
    for threads in (1, 3):
        set_threads(threads)
        assert metisfl.predict("run", "x.txt").columns["prediction"].item() == threads


def test_a_model_shares_a_gpu_unless_the_program_has_chosen_otherwise(monkeypatch):
    monkeypatch.delenv("XLA_PYTHON_CLIENT_PREALLOCATE", raising=False)
    monkeypatch.setenv("TF_FORCE_GPU_ALLOW_GROWTH", "false")
    own_run("float(os.environ['XLA_PYTHON_CLIENT_PREALLOCATE'] == os.environ['TF_FORCE_GPU_ALLOW_GROWTH'] == 'false')")
    with metisfl.load("run") as model:
        assert model.predict("x.txt").columns["prediction"].item() == 1
    assert "XLA_PYTHON_CLIENT_PREALLOCATE" not in os.environ
