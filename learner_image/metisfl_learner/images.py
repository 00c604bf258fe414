"""This module finds and reads the images in a folder that has a subfolder for each class. It needs Pillow, which the
pip extra `images` installs. A file counts as an image if Pillow can read its format. Hidden files and folders are
ignored."""

import os
import unicodedata
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any

import numpy as np
from PIL import Image, ImageFile, ImageOps

from metisfl import logs
from metisfl.exits import DataError
from metisfl.faults import Fault
from metisfl.text import listed, plural
from metisfl_learner.prediction import NewExample

if TYPE_CHECKING:
    from metisfl_learner.learner import LearnerContext

__all__ = [
    "class_folders",
    "describe_files",
    "find_images",
    "find_other_files",
    "image_reader",
    "images_by_class",
    "read_image",
]

MOST_UNREADABLE = 0.05
"""The share of a site's images that may be left out because they cannot be read."""

_NOT_DECODED = {"BUFR", "EPS", "GRIB", "HDF5", "MPEG", "WMF"}
"""Pillow recognises these formats, but cannot decode them by itself."""

_OTHER_IMAGES = {".arw", ".avif", ".cr2", ".cr3", ".dcm", ".dng", ".heic", ".heif", ".jxl", ".nef", ".nii", ".svg"}
"""Images that Pillow only reads with a plug-in or in a newer release. It would take some raw photos for TIFF files."""

_TIFF_SUBFILE_TYPE = 254
_TIFF_PREVIEW_OR_MASK = 0b101
_TIFF_BITS_PER_SAMPLE = 258


def find_images(folder: Path) -> list[Path]:
    """Return the images in `folder` and its subfolders, in sorted order."""
    return [file for file in _visible_files(folder) if _is_image(file)]


def find_other_files(folder: Path) -> list[Path]:
    """Return the files in `folder` and its subfolders that `find_images` skips."""
    return [file for file in _visible_files(folder) if not _is_image(file)]


def describe_files(files: Sequence[Path]) -> str:
    """Return the number of files of each kind, such as "41 files (40 .heic, 1 .txt)"."""
    counts = Counter(file.suffix.lower() or "without a suffix" for file in files)
    kinds = [f"{count} {suffix}" for suffix, count in counts.most_common()]
    return f"{plural(len(files), 'file')} ({listed(kinds)})"


def images_by_class(folder: Path, *, nested: bool = False) -> tuple[dict[str, list[Path]], list[Path]]:
    """Return the images of each subfolder by its name, and all other files. Subfolders without images are left out.

    Raises ValueError if a subfolder has all its images in further folders, which are then more likely the classes.
    Pass `nested=True` to allow that, as for a folder of each person.
    """
    classes: dict[str, list[Path]] = {}
    skipped = []
    for file in _visible_files(folder):
        name, *path_in_subfolder = file.relative_to(folder).parts
        if path_in_subfolder and _is_image(file):
            # macOS writes accents as separate characters, and other systems do not.
            classes.setdefault(unicodedata.normalize("NFC", name), []).append(file)
        else:
            skipped.append(file)

    for name, images in classes.items():
        if not nested and all(file.parent.parent != folder for file in images):
            inner = sorted({file.relative_to(folder).parts[1] for file in images})
            raise DataError(
                f"{folder / name} cannot be a class, because its images are all in further folders: {listed(inner)}. "
                f"If those are the classes, name {folder / name} as the data of one site. If they are persons, use "
                "`metisfl new --person`. Otherwise, move the images into the folder of their class"
            )
    return classes, skipped


def class_folders(context: LearnerContext, folder: Path, classes: Sequence[str]) -> dict[Path, int]:
    """Check a site's folder, and return each subfolder that has images, with the index of its name in `classes`.
    Skipped files are counted in the log. If more than 5 % of the images are skipped, such as HEIC photos, the learner
    stops with the fault `RowsLost`.

    Raises ValueError as `images_by_class` does, if there are no images, or if a subfolder with images is not among
    `classes`.
    """
    # Take each folder's name from the path of an image, because the name of the class has been normalised.
    labels = labelled_images(context, folder, classes)
    return {folder / file.relative_to(folder).parts[0]: label for file, label in labels.items()}


def labelled_images(
    context: LearnerContext, folder: Path, classes: Sequence[str], *, nested: bool = False
) -> dict[Path, int]:
    """Check a site's folder as `class_folders` does, and return the label of each image."""
    if not folder.exists():
        raise DataError(f"{folder} does not exist; it must be a folder with a subfolder of images for each class")
    images_of_classes, skipped = images_by_class(folder, nested=nested)
    if skipped:
        context.logger.info("%s: skipped %s", folder, describe_files(skipped))
    unreadable_images = [file for file in skipped if file.suffix.lower() in _OTHER_IMAGES and file.parent != folder]
    image_count = sum(map(len, images_of_classes.values()))
    if len(unreadable_images) > MOST_UNREADABLE * (image_count + len(unreadable_images)):
        message = "more than 5 % of the images have a format that Pillow cannot read; convert them to JPEG or PNG"
        context.stop_unless_accepted(
            Fault.ROWS_LOST, message, private=f"{describe_files(unreadable_images)} in {folder}"
        )

    if not images_of_classes:
        raise DataError(f"{folder} must be a folder with a subfolder of images for each class")
    if unknown := sorted(images_of_classes.keys() - set(classes)):
        raise DataError(
            f"{folder} has the classes {listed(unknown)}, which are not among {listed(classes)}; add them to the "
            "classes in the learner's code, or rename their folders"
        )

    context.row_tally.add_images(folder, image_count)
    label_of = {name: classes.index(name) for name in images_of_classes}
    return {file: label_of[name] for name, images in images_of_classes.items() for file in images}


def read_image(file: Path) -> Image.Image:
    """Return the image as a viewer shows it: in RGB, upright, and with transparent parts on white. A white drawing gets
    a black background instead. Of an animation, only the first frame is read.

    Raises ValueError if the file cannot be read, is a TIFF file with several pages, or has more than 8 bits per
    channel. Such images often use a small part of their range, so that only you can know how to scale them.
    """
    try:
        with Image.open(file) as image:
            if _has_wide_channels(image):
                raise DataError(f"{file} has more than 8 bits per channel; convert it, or scale it in your own code")
            if image.format == "TIFF" and (pages := _count_pages(image)) > 1:
                raise DataError(f"{file} has {pages} pages; save each as an image, or read them in your own code")
            upright = ImageOps.exif_transpose(image)
    except DataError:
        raise
    # A broken PNG raises SyntaxError. Plug-ins, such as the one for HEIC, raise the last three.
    except (OSError, SyntaxError, Image.DecompressionBombError, ValueError, EOFError, RuntimeError) as error:
        raise DataError(f"{file} is damaged or cannot be read; replace or remove it: {error}") from None
    if upright.has_transparency_data:
        return _on_background(upright.convert("RGBA"))
    return upright.convert("RGB")


def image_reader(load: Callable[[Path], Any]) -> Callable[[Path], Iterator[NewExample]]:
    """Return a function for `Predictor.read` that reads an image, or all images in a folder. `load` turns a file into
    the model's input. The class of an image is the name of its subfolder. Skipped files are counted in a warning,
    and each image of a folder that `read_image` refuses is named in one."""

    def read(path: Path) -> Iterator[NewExample]:
        if not path.is_dir():
            yield NewExample(str(path), load(path))
            return
        if skipped := find_other_files(path):
            logs.logger(__name__).warning("%s: skipped %s", path, describe_files(skipped))
        for file in find_images(path):
            subfolder, *below = file.relative_to(path).parts
            try:
                image = load(file)
            except DataError as error:
                logs.logger(__name__).warning("skipped: %s", error)
                continue
            yield NewExample(str(file), image, unicodedata.normalize("NFC", subfolder) if below else None)

    return read


def _visible_files(folder: Path) -> list[Path]:
    """Return the files below a folder that are not hidden. Classes can be links to folders, which `rglob` alone would
    not follow. Raises DataError for a folder that may not be read, which `rglob` would skip."""
    _require_access(folder)
    files = []
    for entry in sorted(folder.glob("*")):
        for path in [entry, *sorted(entry.rglob("*"))]:
            if not any(map(_is_hidden, path.relative_to(folder).parts)):
                _require_access(path)
                if path.is_file():
                    files.append(path)
    return files


def _require_access(path: Path) -> None:
    if path.is_dir() and not os.access(path, os.R_OK | os.X_OK):
        raise DataError(f"the folder {path} cannot be read; give the learner's user permission to read it")


def _is_hidden(name: str) -> bool:
    return name.startswith(".") or name in ("__MACOSX", "lost+found")


def _is_image(file: Path) -> bool:
    """Return whether a file is an image that Pillow can decode.

    A file with the suffix of such an image is not opened, so that a damaged file is reported later instead of skipped.
    """
    suffix = file.suffix.lower()
    image_format = Image.registered_extensions().get(suffix)
    if image_format is None and suffix not in _OTHER_IMAGES:
        try:
            with Image.open(file) as image:
                image_format = image.format
        except (OSError, ValueError, Image.DecompressionBombError) as error:
            if isinstance(error, OSError) and error.errno is not None:
                raise  # The file itself cannot be read.
            # Some formats are recognised by two letters, so Pillow takes a text such as "BMI,age" for a damaged image.
            return False
    # Pillow can write these two formats, but not read them.
    return image_format is not None and image_format not in _NOT_DECODED and image_format not in ("PDF", "PALM")


def _count_pages(tiff: ImageFile.ImageFile) -> int:
    """Return the number of pages of a TIFF file. Smaller copies and masks that follow the first page do not count.

    Raises OSError.
    """
    pages = 1
    try:
        for frame in range(1, getattr(tiff, "n_frames", 1)):
            tiff.seek(frame)
            pages += not tiff.getexif().get(_TIFF_SUBFILE_TYPE, 0) & _TIFF_PREVIEW_OR_MASK
    except (EOFError, SyntaxError, TypeError, ValueError) as error:  # Pillow only converts these for the first page.
        raise OSError(f"one of its later pages is not valid: {error}") from None
    tiff.seek(0)
    return pages


def _has_wide_channels(image: ImageFile.ImageFile) -> bool:
    """Return whether an image has more than 8 bits per channel. Pillow reduces colour to 8 bits while it decodes, so
    the mode alone does not tell."""
    if image.mode.startswith(("I", "F")):
        return True
    if image.format == "TIFF":
        return bool(np.max(image.getexif().get(_TIFF_BITS_PER_SAMPLE, 1)) > 8)

    # For PPM, the decoder's last argument is the largest value of a channel. Other formats name a raw mode there, such
    # as "RGB;16B" for 16 bits.
    decoder_arguments = image.tile[0][3] if image.tile else None
    if image.format == "PPM" and isinstance(decoder_arguments, tuple) and isinstance(decoder_arguments[-1], int):
        return decoder_arguments[-1] > 255
    return ";16B" in str(decoder_arguments)


def _on_background(image: Image.Image) -> Image.Image:
    """Return an RGBA image in RGB on a white background, or on a black one if the result would be all white."""
    on_white = Image.alpha_composite(Image.new("RGBA", image.size, "white"), image).convert("RGB")
    if np.asarray(on_white).min() < 255:
        return on_white
    return Image.alpha_composite(Image.new("RGBA", image.size, "black"), image).convert("RGB")
