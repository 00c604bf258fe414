"""Finds images that look almost the same, such as the photographs of a burst or the frames of a video."""

from collections import defaultdict
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

import numpy as np
from PIL import Image, ImageOps

from metisfl_learner.images import read_image

PARAMETER = "nearDuplicates"
"""The learner parameter that keeps near-duplicates on one side of the split, if its value is "together"."""

# Changing one of these values changes the split of existing projects.
_THUMBNAIL_PIXELS = 32
_FREQUENCIES = 16
_MOST_DIFFERING_BITS = 56
_LEAST_PIXELS = 64
"""Smaller images, such as digits, often look the same although they are independent."""
_LEAST_CONTRAST = 1
"""The hash of a thumbnail with a smaller standard deviation, in grey levels, would describe only rounding errors."""
_SMALL_GROUP = 10
_LARGEST_SHARE = 0.25

_BLOCK_ROWS = 256
_COSINES = np.cos(np.outer(np.arange(_FREQUENCIES), np.arange(_THUMBNAIL_PIXELS) + 0.5) * np.pi / _THUMBNAIL_PIXELS)


class NearDuplicates(NamedTuple):
    """Groups of two or more images of one class, in which each image looks almost the same as another."""

    groups: list[list[Path]]
    oversized: list[list[Path]]
    """Further groups, which have more than ten images and a quarter of their class. Holding one out would take too
    much of the class from training."""


def perceptual_hash(file: Path) -> str:
    """Return an image's pHash in hexadecimal: whether each of its 256 lowest frequencies is above their median.

    The result is empty if the image is small or blank, or if Pillow cannot read it.
    """
    try:
        with Image.open(file) as opened:
            # A JPEG file is decoded several times faster at a reduced size.
            is_reduced = opened.draft("L", (2 * _LEAST_PIXELS, 2 * _LEAST_PIXELS))
            image = ImageOps.exif_transpose(opened) if is_reduced else read_image(file)
    except OSError, ValueError, SyntaxError, Image.DecompressionBombError:
        return ""  # The learner's own function may be able to load the file, and reports it otherwise.
    thumbnail = np.asarray(image.convert("L").resize((_THUMBNAIL_PIXELS, _THUMBNAIL_PIXELS), Image.Resampling.LANCZOS))
    if min(image.size) < _LEAST_PIXELS or thumbnail.std() < _LEAST_CONTRAST:
        return ""
    spectrum = (_COSINES @ thumbnail @ _COSINES.T).round(3)  # Rounding gives the same bits on every processor.
    return np.packbits(spectrum > np.median(spectrum)).tobytes().hex()


def find_near_duplicates(hashes: Mapping[Path, str], labels: Mapping[Path, object]) -> NearDuplicates:
    """Group the files of `hashes` by their perceptual hashes. Only files with the same label are compared."""
    classes = defaultdict(list)
    for file in hashes:
        classes[labels[file]].append(file)

    found = NearDuplicates([], [])
    for files in classes.values():
        hashed = [file for file in files if hashes[file]]
        groups = defaultdict(list)
        for file, number in zip(hashed, _group_numbers([hashes[file] for file in hashed]), strict=True):
            groups[number].append(file)
        for group in groups.values():
            if len(group) > max(_SMALL_GROUP, _LARGEST_SHARE * len(files)):
                found.oversized.append(group)
            elif len(group) > 1:
                found.groups.append(group)
    return found


def _group_numbers(hashes: Sequence[str]) -> list[int]:
    """Return a number for each hash. Hashes have the same number if a chain of close hashes connects them."""
    length = _FREQUENCIES**2
    bits = np.unpackbits(np.frombuffer(bytes.fromhex("".join(hashes)), np.uint8)).reshape(-1, length)
    # With bits as 1 and -1, a matrix product compares many pairs at once. Each differing bit lowers it by 2.
    signs = bits.astype(np.float32) * 2 - 1
    numbers = np.arange(len(hashes), dtype=np.int32)
    for start in range(0, len(hashes), _BLOCK_ROWS):
        end = start + _BLOCK_ROWS
        are_close = signs[start:end] @ signs[:end].T >= length - 2 * _MOST_DIFFERING_BITS
        for row, is_close in enumerate(are_close, start):
            earlier = numbers[:row]
            for number in np.unique(earlier[is_close[:row]]):
                earlier[earlier == number] = row
    return [int(number) for number in numbers]
