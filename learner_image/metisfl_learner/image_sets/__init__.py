"""This module provides data sets that read their images from disk (docs/learners/images.md). It needs the pip extra
`images`."""

from metisfl_learner.image_sets.files import ImageFiles
from metisfl_learner.image_sets.split import split_images

__all__ = ["ImageFiles", "split_images"]
