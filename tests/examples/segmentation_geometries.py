"""Writes scans and label maps of several geometries, and prints what examples/segmentation says about each pair."""

from pathlib import Path

import learner
import nibabel
import numpy as np

SHAPE = (32, 32, 24)
SCAN = nibabel.affines.from_matvec(np.diag([-0.781251, -0.781251, 2]), [101.23456, 87.65432, -40])


def answer(name, label_affine=SCAN, label_shape=SHAPE, image_shape=SHAPE):
    for kind, shape, affine in (("images", image_shape, SCAN), ("labels", label_shape, label_affine)):
        Path(name, kind).mkdir(parents=True)
        nibabel.save(nibabel.Nifti1Image(np.zeros(shape, np.uint8), affine), Path(name, kind, "case.nii.gz"))
    try:
        learner.find_cases(Path(name))
    except ValueError as error:
        print(f"{name}: {error}")
    else:
        print(f"{name}: accepted")


answer("rounded", SCAN.round(3))
answer("channels", image_shape=(*SHAPE, 2))
answer("identity", np.eye(4))
answer("shifted", SCAN @ nibabel.affines.from_matvec(np.eye(3), [0, 1, 0]))
answer("stretched", SCAN @ np.diag([1, 1, 1.05, 1]))
answer("cropped", label_shape=(32, 32, 20))
