"""Carries a program's settings of Pillow and PyTorch to the child process that runs a model's code.

The program is only asked about libraries that it has imported, and the child never imports PyTorch for their sake.
"""

import os
import pickle
import sys
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from importlib.util import find_spec
from typing import Any


@dataclass(frozen=True)
class PillowSettings:
    """What Pillow needs to read images as it does in the program."""

    openers: Mapping[str, bytes]
    """The pickled entry of each format, in the order in which Pillow tries them."""

    decoders: Mapping[str, bytes]
    extensions: Mapping[str, str]
    max_pixels: int | None
    loads_truncated: bool

    @classmethod
    def of_program(cls) -> PillowSettings:
        from PIL import Image, ImageFile

        return cls(
            openers=_pickle_each(Image.OPEN),
            decoders=_pickle_each(Image.DECODERS),
            extensions=dict(Image.EXTENSION),
            max_pixels=Image.MAX_IMAGE_PIXELS,
            loads_truncated=ImageFile.LOAD_TRUNCATED_IMAGES,
        )

    def apply(self) -> None:
        from PIL import Image, ImageFile

        for name, (factory, accept) in _unpickle_each(self.openers).items():
            Image.register_open(name, factory, accept)
        # Pillow's own formats are registered when they are imported, so a later plug-in could be tried too late.
        Image.ID[:] = [name for name in dict.fromkeys([*self.openers, *Image.ID]) if name in Image.OPEN]
        Image.DECODERS.update(_unpickle_each(self.decoders))
        Image.EXTENSION.update(self.extensions)
        Image.MAX_IMAGE_PIXELS = self.max_pixels
        ImageFile.LOAD_TRUNCATED_IMAGES = self.loads_truncated


@dataclass(frozen=True)
class LibrarySettings:
    """The settings of a program. A field is None if the program has not imported its library."""

    pillow: PillowSettings | None = None
    torch_threads: int | None = None

    @classmethod
    def of_program(cls) -> LibrarySettings:
        torch = sys.modules.get("torch")
        return cls(
            pillow=PillowSettings.of_program() if sys.modules.get("PIL.Image") else None,
            torch_threads=torch.get_num_threads() if torch else None,
        )

    def apply(self) -> None:
        """Adopt the settings. The model's code is imported afterwards, so it can change them."""
        if self.torch_threads is not None:
            # PyTorch reads this when it starts, and prefers it to OMP_NUM_THREADS, which other libraries read too.
            os.environ["MKL_NUM_THREADS"] = str(self.torch_threads)
            if torch := sys.modules.get("torch"):
                torch.set_num_threads(self.torch_threads)
        if self.pillow is not None:
            self.pillow.apply()


def _pickle_each(entries: Mapping[str, Any]) -> dict[str, bytes]:
    """Pickle the entries that can be. A plug-in that cannot must not stop a model that does not need it."""
    dumps = pickle.dumps
    if find_spec("cloudpickle"):
        import cloudpickle

        dumps = cloudpickle.dumps  # It also takes a lambda, or a class of the main module or of a notebook.

    pickled = {}
    for name, entry in list(entries.items()):
        with suppress(Exception):
            pickled[name] = dumps(entry)
    return pickled


def _unpickle_each(pickled: Mapping[str, bytes]) -> dict[str, Any]:
    """Return the entries whose modules this process can import."""
    entries = {}
    for name, content in pickled.items():
        with suppress(Exception):
            entries[name] = pickle.loads(content)
    return entries
