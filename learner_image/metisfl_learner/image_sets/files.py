"""A data set of image files, with a bounded cache."""

import copy
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

import numpy as np
from numpy.typing import NDArray

CACHE_BYTES = 256 * 2**20


class ImageFiles:
    """A map-style data set of pairs of an image and its label. An image is read when it is needed.

    - `load`: a function from a file to a tensor or an array. Its results are cached, so it must not be random.
    - `augment`: a function that changes a copy of the loaded image, each time that the image is used.
    - `cache_bytes`: the most memory for loaded images, 256 MiB by default. Each worker of a DataLoader has a cache.
    """

    def __init__(
        self,
        files: Sequence[Path],
        labels: Sequence[int],
        load: Callable[[Path], Any],
        *,
        augment: Callable[[Any], Any] | None = None,
        cache_bytes: int = CACHE_BYTES,
    ) -> None:
        if len(files) != len(labels):
            raise ValueError(f"there are {len(files)} files and {len(labels)} labels; each file needs one label")
        self.files = list(files)
        self.targets = list(labels)
        self.content_hashes: NDArray[np.uint64] | None = None
        """A hash of each file, with which the learner's checks recognise the examples. `split_images` sets it."""
        self._load = load
        self._augment = augment
        self._cache: dict[Path, Any] = {}
        self._free_bytes = cache_bytes

    def __len__(self) -> int:
        return len(self.files)

    def __getitem__(self, index: int) -> tuple[Any, int]:
        image = self._loaded(self.files[index])
        return self._augment(copy.deepcopy(image)) if self._augment else image, self.targets[index]

    def without_augmentation(self) -> ImageFiles:
        """Return the same images as `load` gives them. They are not added to the cache."""
        return ImageFiles(self.files, self.targets, self._load, cache_bytes=0)

    def _loaded(self, file: Path) -> Any:
        if file in self._cache:
            return self._cache[file]
        image = self._load(file)
        # Each epoch reads all images in a random order, so replacing cached ones would save no reading.
        size = image.nbytes if hasattr(image, "nbytes") else np.asarray(image).nbytes
        if size <= self._free_bytes:
            self._free_bytes -= size
            self._cache[file] = image
        return image
