"""Finds the classes in folders of images. All functions raise click.ClickException."""

import math
import re
import shlex
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

import click

from metisfl.host.extras import lacking
from metisfl.text import listed, plural
from metisfl_cli.projects.image_persons import find_persons

_TRAINING_PART = re.compile(r"(?<![a-z])train", re.IGNORECASE)
_OTHER_PART = re.compile(r"(?<![a-z])(test(ing)?|val(id|idation)?)(set|data)?(?![a-z])", re.IGNORECASE)
_LARGE_PIXELS = 64
_TRIED_FILES = 10
_COMPARED_FILES = 2000
_NEIGHBOURS = 50


def folder_of_classes(folder: Path) -> Path:
    """Return the folder whose subfolders are the classes: `folder` itself, or one below it.

    Wrapping folders are skipped, and of folders such as train and test, the one for training is used.
    """
    subfolders = _subfolders(folder)
    if len(subfolders) == 1 and _subfolders(subfolders[0]):
        return folder_of_classes(subfolders[0])  # Archives often wrap their content in another folder.
    has_test_or_validation = any(_OTHER_PART.search(subfolder.name) for subfolder in subfolders)
    for subfolder in subfolders:
        # A folder named train can also be a class of vehicles, so further evidence is needed.
        if _TRAINING_PART.search(subfolder.name) and (has_test_or_validation or len(_subfolders(subfolder)) > 1):
            click.echo(f"Note: only {subfolder} is used, and a fifth of its images is held out", err=True)
            return folder_of_classes(subfolder)
    return folder


def pattern_of_persons(folders: Sequence[Path]) -> str | None:
    """Return and print the pattern that finds the persons, if the names of the images show that some have several."""
    if lacking("images", "PIL"):
        return None
    sites = [
        [file.relative_to(folder) for files in _images_in(folder, nested=True)[0].values() for file in files]
        for folder in folders
    ]
    if (found := find_persons(sites)) is None:
        return None
    option = f"--person {shlex.quote(found.pattern)}"
    if found.obstacle:
        raise click.ClickException(
            f"the names of the images show persons with several images, but {found.obstacle}. Use --person with a "
            f"pattern that finds the person of each image, as in {option}. To hold out single images instead, whose "
            "metrics are too good for new persons, use --no-person"
        )
    click.echo(f"persons: held out whole, as with {option}; if the names do not identify persons, use --no-person")
    return found.pattern


def _images_in(folder: Path, *, nested: bool) -> tuple[dict[str, list[Path]], list[Path]]:
    from metisfl_learner.images import images_by_class

    try:
        return images_by_class(folder, nested=nested)
    except ValueError as error:
        raise click.UsageError(f"{error}. You can repeat --data for each site") from error
    except OSError as error:
        raise click.UsageError(f"{error.filename} cannot be read: {error.strerror}") from error


def classes_in(folders: Sequence[Path], person: str | None) -> list[str]:
    """Return the sorted classes of all sites together, and print what each folder has and what is skipped."""
    classes: set[str] = set()
    for folder in folders:
        if not (site_classes := _classes_of_site(folder, person)):
            raise _no_classes_error(folder)
        classes.update(site_classes)
    if len(classes) < 2:
        raise _no_classes_error(folders[0])
    return sorted(classes)


def _classes_of_site(folder: Path, person: str | None) -> list[str]:
    """Return the classes in one site's folder, and print how many images it has and what is skipped."""
    if lacking("images", "PIL"):  # The command says how to install it, and the learner checks the folder.
        return [child.name for child in _subfolders(folder)]
    from metisfl_learner.images import describe_files

    images_of_class, skipped = _images_in(folder, nested=bool(person))
    click.echo(f"{folder}: {plural(sum(map(len, images_of_class.values())), 'image')}")
    files = [file for images in images_of_class.values() for file in images]
    if person and files:
        _show_persons(files, folder, person)
    _show_unreadable(files[:: len(files) // _TRIED_FILES + 1])
    if skipped:
        reason = "Pillow cannot read them, or they are not in the folder of a class"
        click.echo(f"Note: skipped {describe_files(skipped)}: {reason}", err=True)

    with_images = {images[0].relative_to(folder).parts[0] for images in images_of_class.values()}
    empty = [subfolder.name for subfolder in _subfolders(folder) if subfolder.name not in with_images]
    if empty:
        click.echo(f"Note: these folders have no image that Pillow can read: {listed(empty)}", err=True)
    return list(images_of_class)


def _show_persons(files: Sequence[Path], folder: Path, pattern: str) -> None:
    """Print what the pattern finds, because a wrong one can match too."""
    from metisfl_learner.image_sets.split import persons_of

    try:
        persons = persons_of(files, folder, pattern)
    except ValueError as error:
        raise click.UsageError(str(error)) from error
    count = len(set(persons.values()))
    click.echo(f"  of {plural(count, 'person')}, such as '{persons[files[0]]}' in {files[0].relative_to(folder)}")
    if count == 1:
        raise click.UsageError(
            "--person finds the same person in all images, so they cannot be split. It takes a regular expression, "
            "such as 'patient[0-9]+', and not a pattern of the shell"
        )
    if count == len(files):
        click.echo("Note: no two images have the same person; check that --person matches only the person", err=True)


def _show_unreadable(files: Sequence[Path]) -> None:
    """Print a note if some of these files cannot be read. The project is still of use, with another `load_image`."""
    from metisfl_learner.images import read_image

    problems = []
    for file in files:
        try:
            read_image(file)
        except ValueError as error:
            problems.append(error)
    if problems:
        found = f"load_image in learner.py cannot read {len(problems)} of the {len(files)} images that were tried"
        click.echo(f"Note: {found}. For example, {problems[0]}", err=True)


def split_parameters(folders: Sequence[Path], person: str | None) -> dict[str, str]:
    """Return the learner parameters that decide which images stay together, and print how the images are split.

    No parameter is set without need, because a site's policy may refuse it.
    """
    if person:
        return {"person": person}
    if lacking("images", "PIL"):
        return {}
    from metisfl_learner.image_sets.near_duplicates import PARAMETER

    counts = [_show_near_duplicates(folder) for folder in folders]
    return {PARAMETER: "together"} if any(counts) else {}


def _show_near_duplicates(folder: Path) -> int:
    """Print and return how many of a site's images have a near-duplicate. Of a large folder, a sample is compared."""
    from metisfl_learner.image_sets.near_duplicates import find_near_duplicates, perceptual_hash
    from metisfl_learner.images import images_by_class

    labels = {file: name for name, files in images_by_class(folder)[0].items() for file in files}
    # The sample consists of runs of neighbours, because the files of a burst usually have consecutive names.
    step = math.ceil(len(labels) / _COMPARED_FILES)
    sample = [file for number, file in enumerate(labels) if number // _NEIGHBOURS % step == 0]
    found = find_near_duplicates({file: perceptual_hash(file) for file in sample}, labels)

    images = f"the {len(sample)} images that were compared" if step > 1 else f"{len(sample)} images"
    grouped, oversized = (sum(map(len, groups)) for groups in found)
    if grouped:
        example = " and ".join(str(file.relative_to(folder)) for file in found.groups[0][:2])
        click.echo(f"  {folder}: {grouped} of {images} have near-duplicates, such as {example}; these stay together")
    if oversized:
        click.echo(
            f"Note: {oversized} of {images} look almost the same as much of their class, such as "
            f"{found.oversized[0][0]}. If they show the same thing, the metrics will be too good",
            err=True,
        )
    return grouped + oversized


def has_large_images(folder: Path) -> bool:
    """Return whether the first readable image has much more detail than the small network sees."""
    if lacking("images", "PIL"):
        return False
    from metisfl_learner.images import read_image

    for file in (file for subfolder in _subfolders(folder) for file in subfolder.rglob("[!.]*")):
        with suppress(ValueError):
            return min(read_image(file).size) >= _LARGE_PIXELS
    return False


def _no_classes_error(folder: Path) -> click.UsageError:
    example = folder / "cat" / "1.jpg"
    return click.UsageError(f"{folder} must have one subfolder for each class, with images as in {example}")


def _subfolders(folder: Path) -> list[Path]:
    """Return the sorted subfolders, except for hidden ones and the __MACOSX folder of ZIP archives."""
    return sorted(child for child in folder.glob("[!.]*") if child.is_dir() and child.name != "__MACOSX")
