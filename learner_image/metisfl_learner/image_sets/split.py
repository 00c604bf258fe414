"""Divides a folder of images into a learner's training set and held-out set."""

import os
import re
import time
import unicodedata
from collections.abc import Callable, Collection, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np
from xxhash import xxh3_64_intdigest

from metisfl.exits import ConfidentialError, DataError
from metisfl.faults import Fault
from metisfl.text import plural
from metisfl_learner.image_sets.files import CACHE_BYTES, ImageFiles
from metisfl_learner.image_sets.index import Entry, ImageIndex
from metisfl_learner.image_sets.near_duplicates import PARAMETER, find_near_duplicates
from metisfl_learner.images import MOST_UNREADABLE, labelled_images
from metisfl_learner.learner import LearnerContext, ParameterError, PartitionPlace

_PARTS = 5
"""One of this many parts is held out."""
_PROGRESS_SECONDS = 2


class ImageError(ConfidentialError, DataError):
    """An error that names one of the site's files. Such a name can identify a person."""


def split_images(
    context: LearnerContext,
    folder: str | Path,
    classes: Sequence[str],
    load: Callable[[Path], Any],
    *,
    person: str | None = None,
    augment: Callable[[Any], Any] | None = None,
) -> tuple[ImageFiles, ImageFiles]:
    """Return this learner's training images and held-out images, from a folder with a subfolder for each class.

    A file's content decides whether it is in the held-out fifth, and which of the learners that share the folder trains
    on it. Copies thus stay together, and no image changes sides when others are added. An evaluator with a folder of
    its own holds out all images.

    With the learner parameter `nearDuplicates: together`, images that look almost the same also stay together, unless
    `person` is given. An added image can then move those that it resembles (docs/learners/images.md).

    - `load`, `augment`: as for `ImageFiles`. Held-out images are not augmented. The learner parameter `cacheMiB` limits
      the caches of both sets together, and is 256 by default.
    - `person`: a regular expression that finds the person in a file's path below `folder`, such as "ill/p17_2.png". Its
      groups, or else its whole match, then decide instead of the content. Upper and lower case are the same person.

    Each new or changed file is loaded once. Those that cannot be read are named in the log and left out. More than 5 %
    of them are the fault `RowsLost`. Raises ValueError if that concerns most files, if `person` does not match a file,
    if there are no images for this learner, and as `class_folders` does.
    """
    folder = Path(folder)
    labels = labelled_images(context, folder, classes, nested=bool(person))
    index = ImageIndex(context.state_dir)
    persons = persons_of(labels, folder, person) if person else {}
    groups_near_duplicates = _groups_near_duplicates(context, has_persons=bool(persons))
    if persons:
        keys = {file: xxh3_64_intdigest(os.fsencode(name)) for file, name in persons.items()}
    elif groups_near_duplicates:
        keys = _keys_of_groups(context, _readable(context, "read", labels, index.with_perceptual_hash), labels)
    else:
        keys = {file: entry.crc32 for file, entry in _readable(context, "read", labels, index.entry).items()}

    train, test = _divide(keys, context.partition_of(folder), in_turn=not context.learners_add_noise)
    if context.evaluator:
        train = []
        test = test if context.is_trained_on(folder) else list(keys)
    decoded = partial(index.decoded, load=load)
    own = train + test
    entries = _readable(context, "checked", own, decoded)
    unreadable = len(labels) - len(keys) + len(own) - len(entries)
    if unreadable > MOST_UNREADABLE * len(own):
        # A small partition can have many such files by chance, so the whole folder decides.
        readable = entries if len(own) == len(keys) else _readable(context, "checked", keys, decoded)
        _stop_if_many_unreadable(context, len(labels) - len(readable), len(labels))
    train, test = ([file for file in files if file in entries] for files in (train, test))

    units = "persons" if persons else "images"
    if not (test if context.evaluator else train):
        raise DataError(f"{folder} has too few {units} for each learner to get some; add more, or use fewer learners")
    if not test:
        context.warn("SplitOneSided", f"this learner has so few {units} that none is held out, so it has no metrics")
    if persons:
        context.set_persons([persons[file] for file in train], [persons[file] for file in test])

    cache_bytes = context.integer("cacheMiB", CACHE_BYTES // 2**20) * 2**20

    def data_set(files: list[Path], augment: Callable[[Any], Any] | None) -> ImageFiles:
        share = cache_bytes * len(files) // len(entries)
        images = ImageFiles(files, [labels[file] for file in files], load, augment=augment, cache_bytes=share)
        images.content_hashes = np.array([entries[file].content_hash for file in files], np.uint64)
        return images

    return data_set(train, augment), data_set(test, None)


def persons_of(files: Collection[Path], folder: Path, pattern: str) -> dict[Path, str]:
    """Return the person that `pattern` finds in the path of each file below `folder`. Raises ValueError."""
    try:
        expression = re.compile(pattern)
    except re.error as error:
        raise ValueError(f"the pattern of persons, '{pattern}', is not a regular expression: {error}") from None
    persons = {}
    for file in files:
        path = unicodedata.normalize("NFC", file.relative_to(folder).as_posix())
        match = expression.search(path)
        name = match and "/".join(filter(None, match.groups() or [match[0]]))
        if not name:
            advice = "change the pattern, or rename the file"
            raise ImageError(
                f"the pattern '{pattern}' finds no person in {path} of {folder}; {advice}",
                shared=f"the pattern finds no person in a file that the learner's log names; {advice}",
            )
        persons[file] = name.strip().casefold()
    return persons


def _groups_near_duplicates(context: LearnerContext, *, has_persons: bool) -> bool:
    """Return whether near-duplicates stay together. Raises ParameterError."""
    value = context.parameters.get(PARAMETER, "ignored")
    if value not in ("together", "ignored"):
        raise ParameterError(f"parameter {PARAMETER} is '{value}'; it must be together or ignored")
    if value == "ignored" or has_persons:
        return False
    if context.learners_add_noise:
        # The noise covers a change of one example, but one image can move a whole group to the other side.
        context.ignored_settings[PARAMETER] = (
            f"the parameter {PARAMETER} has no effect with differential privacy, so the metrics may be too good; "
            "set the parameter person to keep related images together"
        )
        context.warn("SettingIgnored", "; ".join(context.ignored_settings.values()))
        return False
    return True


def _keys_of_groups(
    context: LearnerContext, entries: Mapping[Path, Entry], labels: Mapping[Path, int]
) -> dict[Path, int]:
    """Return the key of each file: the lowest checksum among it and its near-duplicates."""
    found = find_near_duplicates({file: entry.perceptual_hash or "" for file, entry in entries.items()}, labels)
    # The checksums are replaced, and not the keys of files, so that a copy in another class follows its original.
    replaced: dict[int, int] = {}
    for group in found.groups:
        checksums = [entries[file].crc32 for file in group]
        replaced |= dict.fromkeys(checksums, min(checksums))
    keys = {file: replaced.get(entry.crc32, entry.crc32) for file, entry in entries.items()}

    if context.evaluator:
        return keys  # The learners that train on these images report them.
    if found.groups:
        counts = f"{sum(map(len, found.groups))} of {len(keys)} images, in {plural(len(found.groups), 'group')}"
        context.logger.info("near-duplicates stay on one side of the split: %s", counts)
    divided = [group for group in found.oversized if len({keys[file] % _PARTS == 0 for file in group}) > 1]
    if divided:
        context.warn(
            "ExamplesRepeated",
            "so many images of a class look almost the same that they are on both sides of the split. If they show "
            f"the same thing, the metrics are too good; add other images. Otherwise, set {PARAMETER} to ignored",
            private=f"{sum(map(len, divided))} of {len(keys)}, such as {divided[0][0]}",
        )
    return keys


def _divide(keys: Mapping[Path, int], place: PartitionPlace, *, in_turn: bool) -> tuple[list[Path], list[Path]]:
    """Return the training files and the held-out files of one partition. Files with the same key stay together."""
    train = [file for file, key in keys.items() if key % _PARTS and key // _PARTS % place.count == place.index]
    # If the partitions take the held-out keys in turn, each gets some even if there are few. With noise they must not,
    # because one image would then move all later ones to other partitions.
    held_out = list(dict.fromkeys(key for key in keys.values() if key % _PARTS == 0))
    own = set(held_out[place.index :: place.count])
    if not in_turn:
        own = {key for key in held_out if key // _PARTS % place.count == place.index}
    return train, [file for file, key in keys.items() if key in own]


def _stop_if_many_unreadable(context: LearnerContext, unreadable: int, images: int) -> None:
    if unreadable > MOST_UNREADABLE * images:
        message = "more than 5 % of the images cannot be read; replace or remove those that the learner's log names"
        context.stop_unless_accepted(Fault.ROWS_LOST, message, private=f"{unreadable} of {images}")


def _readable(
    context: LearnerContext, done: str, files: Collection[Path], read: Callable[[Path], Entry]
) -> dict[Path, Entry]:
    """Return the entry of each file that can be read, and log the others. `done` names the step in the log."""
    entries = {}
    problems = []
    logged_at = time.monotonic()
    for number, file in enumerate(files, start=1):
        try:
            entries[file] = read(file)
        except (OSError, ValueError) as error:
            problems.append(str(error) if str(file) in str(error) else f"{file}: {error}")
        if time.monotonic() > logged_at + _PROGRESS_SECONDS:
            logged_at = time.monotonic()
            context.logger.info("%s %d of %d images", done, number, len(files))

    if len(problems) > len(entries):
        raise ImageError(
            f"{len(problems)} of {plural(len(files), 'image')} cannot be read. For example, {problems[0]}",
            shared="most images cannot be read; the learner's log says why",
        )
    for problem in problems:
        context.logger.warning("%s", problem)
    return entries
