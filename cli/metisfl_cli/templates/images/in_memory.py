"""Keeps all images in memory. learner.py falls back on this at a site that lacks `metisfl_learner.image_sets`."""

import zlib
from pathlib import Path

from metisfl_learner.images import class_folders, find_images


def split_images(context, folder, classes, load, person=None, augment=None):
    if person or augment:
        raise ValueError("persons and augmentation need metisfl_learner.image_sets; upgrade MetisFL at this site")
    partition = context.partition_of(folder)
    holds_out_all = context.evaluator and not context.is_trained_on(folder)
    train = []
    test = []
    for subfolder, label in class_folders(context, Path(folder), classes).items():
        for file in find_images(subfolder):
            checksum = zlib.crc32(file.read_bytes())
            if holds_out_all or checksum % 5 == 0:
                test.append((file, label))
            elif checksum // 5 % partition.count == partition.index:
                train.append((file, label))
    if not holds_out_all:
        test = test[partition.index :: partition.count]
    return [[(load(file), label) for file, label in part] for part in (train, test)]
